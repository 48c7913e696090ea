"""Checkpoint each update of the target branch (an advance) just before the merge queue makes it.

After a crash, git history shows that work was merged, but not whether Tessera made that commit or checked it.
The saved record supplies both facts.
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
    """A planned update of the target branch that adds one agent's branch.

    The update has happened if the target branch contains `commit`.
    """

    base: str  # the commit to which the branch was added; equal to `commit` if that changed nothing
    commit: str
    tip: str  # the batch's last commit
    check: str | None = None  # the command that has passed on `tip`
    only_ticks: bool = False


def save(context: Context, advance: Advance) -> None:
    """Save a planned target branch update in the task's checkpoint. Do nothing if the lease is lost."""
    with suppress(StaleLease):
        checkpoint.save(context, _KEY, advance)


def read(context: Context) -> Advance | None:
    """Return the planned target branch update that was last saved in the task's checkpoint, if any."""
    return msgspec.convert(checkpoint.read(context, _KEY), Advance | None)
