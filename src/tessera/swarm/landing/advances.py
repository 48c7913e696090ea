"""What the merge queue knows just before it moves the target. It is saved in each landing's checkpoint.

The target's history shows that work has landed, but not whether Tessera made that commit or checked it.
"""

from __future__ import annotations

from contextlib import suppress
from typing import Final

import msgspec
from msgspec import Struct

from tessera.core.errors import StaleLease
from tessera.swarm.landing import checkpoint
from tessera.worker import Context

_KEY: Final = "advance"


class Advance(Struct, frozen=True, omit_defaults=True):
    """A branch's place in a batch. It has happened if the target contains `commit`."""

    base: str  # the commit to which the branch was added; equal to `commit` if that changed nothing
    commit: str
    tip: str  # the batch's last commit
    check: str | None = None  # the command that has passed on `tip`
    only_ticks: bool = False


def save(context: Context, advance: Advance) -> None:
    """Save an advance, unless the lease has ended."""
    with suppress(StaleLease):
        checkpoint.save(context, _KEY, advance)


def read(context: Context) -> Advance | None:
    """Return the last advance that this or an earlier lease has saved."""
    return msgspec.convert(checkpoint.read(context, _KEY), Advance | None)
