"""Save a record of each update of the target branch, just before the merge queue makes it.

After a crash, git history shows that work was merged, but not whether Tessera made that commit or checked it.
The saved record, an `Advance`, supplies both facts.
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
    """A record that the merge queue is about to merge one agent's branch as `commit`.

    The update has happened if the target branch contains `commit`.
    """

    base: str  # the commit to which the branch was added; equal to `commit` if that changed nothing
    commit: str
    tip: str  # the batch's last commit
    check: str | None = None  # the command that has passed on `tip`
    only_ticks: bool = False


def save(context: Context, advance: Advance) -> None:
    """Save `advance` with the current merge task. Do nothing if the task's lease is lost."""
    with suppress(StaleLease):
        checkpoint.save(context, _KEY, advance)


def read(context: Context) -> Advance | None:
    """Return the `Advance` that was last saved with the current merge task, or None."""
    return msgspec.convert(checkpoint.read(context, _KEY), Advance | None)
