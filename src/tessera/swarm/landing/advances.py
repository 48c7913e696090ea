"""Record each merge just before the merge queue moves ("advances") the target branch.

After a crash, git history cannot show whether Tessera made a merge commit, or which check command passed. The
saved record supplies both facts.
"""

from __future__ import annotations

from contextlib import suppress
from typing import Final

import msgspec

from tessera.core.errors import StaleLease
from tessera.features.user_tasks.stored import Advance as Advance
from tessera.swarm.lifecycle import checkpoint
from tessera.worker import Context

_KEY: Final = "advance"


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
