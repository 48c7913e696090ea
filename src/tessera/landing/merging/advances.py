"""Record each merge just before the merge queue moves ("advances") the target branch.

After a crash, git history cannot show whether Tessera made a merge commit, or which check command passed. The
saved record supplies both facts.
"""

from __future__ import annotations

import os
from collections.abc import Iterable
from contextlib import suppress
from typing import Final

import msgspec

from tessera.changes.stored import Advance
from tessera.core.errors import StaleLease
from tessera.landing.lifecycle import checkpoint
from tessera.queue import cancel
from tessera.repository.git.command import Git
from tessera.worker import Context

FILES_BYTES_MAX: Final = 2_000  # as JSON, so that they fit into the checkpoint beside a review
_KEY: Final = "advance"


def with_files(git: Git, advance: Advance) -> Advance:
    """Add the files that a merge changes. They differ from the agent's if the target has changed them too."""
    names = git.changed_files(advance.base, advance.commit)
    files = [os.fsencode(name).decode(errors="replace") for name in names]
    while len(msgspec.json.encode(files)) > FILES_BYTES_MAX:
        files = files[: len(files) * 3 // 4]
    return msgspec.structs.replace(advance, file_count=len(names), files=tuple(files))


def save_advance(context: Context, advance: Advance) -> None:
    """Record that the target branch is about to move to `advance.commit`.

    The record is stored in the current merge task's checkpoint, so it survives a crash. Do nothing if the
    task's lease is lost.
    """
    with suppress(StaleLease):
        checkpoint.save(context, _KEY, advance)


def read_advance(context: Context) -> Advance | None:
    """Return the record that this merge task last saved before moving the target branch, or None."""
    return msgspec.convert(checkpoint.read(context, _KEY), Advance | None)


def announce_move(context: Context, commit: str) -> bool:
    """Make it too late to cancel a landing. Return False if its lease has ended, so that it must not land."""
    lease = context.lease
    try:
        checkpoint.save(context, cancel.KEY, cancel.Move(lease.task_id, lease.attempts, commit))
    except StaleLease:
        return False
    return True


def retract_moves(contexts: Iterable[Context]) -> None:
    """Allow landings to be cancelled again, because the target branch has not moved."""
    for context in contexts:
        with suppress(StaleLease):
            checkpoint.save(context, cancel.KEY, None)
