"""Decide the race between cancelling a landing and moving its target branch.

Git and the store share no transaction. A landing therefore announces the move in its checkpoint, which needs
its lease. If the cancellation commits first, the announcement fails, and nothing lands. Otherwise the
cancellation is rejected.
"""

from __future__ import annotations

from typing import Any, Final

from msgspec import Struct

from tessera.core.documents import lenient
from tessera.core.errors import InvalidState
from tessera.core.names import LANDING_KIND
from tessera.core.states import LEASED
from tessera.queue.rows import TaskRow
from tessera.storage.port import Transaction

KEY: Final = "move"  # in a landing's checkpoint


class Move(Struct, frozen=True):
    """An attempt's announcement that it is adding `commit` to the target branch."""

    task_id: str  # a requeued task inherits the checkpoint
    attempt: int
    commit: str


def move_in(checkpoint: Any) -> Move | None:
    """Return the move in a landing's checkpoint, unless it is known not to have happened."""
    return lenient.convert(checkpoint, Move, key=KEY)


def require_not_moving(tx: Transaction, task: TaskRow) -> None:
    """Raise `InvalidState` if a task is a landing whose live lease has announced a move."""
    if task.kind != LANDING_KIND or task.state != LEASED or (task.expires_at or 0) <= tx.now:
        return
    progress = tx.one("progress_of", serial=task.serial)
    move = move_in(lenient.decode(progress.checkpoint, dict)) if progress else None
    if move and (move.task_id, move.attempt) == (task.task_id, task.attempts):
        raise InvalidState(
            f"it is too late, because the work is landing as commit {move.commit[:12]}."
            " Wait for the result, and then revert that commit or cancel again"
        )
