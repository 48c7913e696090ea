"""Record each merge just before the merge queue moves ("advances") the target branch.

After a crash, git history cannot show whether Tessera made a merge commit, or which check command passed. The
saved record supplies both facts.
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

    The record is saved before the target branch moves, so it can describe a merge that never happened. To be
    sure, check that the target branch contains `commit`.
    """

    base: str  # the commit to which the branch was added; equal to `commit` if that changed nothing
    commit: str
    tip: str  # the batch's last commit
    check: str | None = None  # the command that has passed on `tip`
    only_ticks: bool = False


def save(context: Context, advance: Advance) -> None:
    """Record that the target branch is about to move to `advance.commit`.

    The record is stored in the current merge task's checkpoint, so it survives a crash. Do nothing if the
    task's lease is lost.
    """
    with suppress(StaleLease):
        checkpoint.save(context, _KEY, advance)


def read(context: Context) -> Advance | None:
    """Return the record that this merge task last saved before moving the target branch, or None."""
    return msgspec.convert(checkpoint.read(context, _KEY), Advance | None)
