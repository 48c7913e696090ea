"""The `cancel` operation, which ends a task, its unfinished descendants and the tasks that they delegated.

`lifecycle/endings.py` finds and cancels those relatives.

The merge worker adds an agent's commit to the target branch. Cancelling the task races with that move of the
branch, because git and the store share no transaction. The worker therefore first announces the move in the
task's checkpoint (its saved state), which needs the lease. If the cancellation commits first, the
announcement fails, and the branch stays. Otherwise the cancellation is rejected.
"""

from __future__ import annotations

from typing import Any, Final

from msgspec import Struct

from tessera.access.grants import Caller, require_effect_class
from tessera.core.documents import lenient
from tessera.core.errors import InvalidState
from tessera.core.limits import REASON_BYTES_MAX
from tessera.core.names import LANDING_KIND
from tessera.core.runtime import Runtime
from tessera.core.states import ENDED, LEASED, STATE_WORDS
from tessera.core.text import text_sizes
from tessera.queue.lifecycle.endings import plan_cancellation, write_cancellation
from tessera.queue.models import Cancel, TaskView
from tessera.queue.rows import TaskRow
from tessera.queue.state import tasks, transitions
from tessera.storage.port import Transaction

KEY: Final = "move"  # in the merge worker's checkpoint


def cancel(tx: Transaction, runtime: Runtime, caller: Caller, request: Cancel) -> TaskView:
    """Cancel an unfinished task and its unfinished descendants in one transaction.

    The unfinished parts that agents have delegated for any of these tasks are cancelled too. Tasks that
    depend on a cancelled task treat it as finished, unless they need it. Running model jobs (LLM calls) are
    asked to stop. A running task keeps its locks until its worker has stopped. A cancelled durable task gets
    a clean-up task, which runs its `finally` blocks.
    """
    text_sizes.check_text_size(request.reason, "reason", REASON_BYTES_MAX)
    task = tasks.writable_task(tx, caller, request.task_id)
    require_effect_class(caller, task.effect)
    if task.state in ENDED:
        raise InvalidState(f"the task is already {STATE_WORDS[task.state]}")
    require_not_moving(tx, task)
    planned = plan_cancellation(tx, [task])
    view = tasks.view(tx, caller, transitions.cancelled(task, tx.now, request.reason))
    runtime.crash_point("cancel.read")

    write_cancellation(tx, planned, request.reason, caller.key_id)
    runtime.crash_point("cancel.written")
    return view


class Move(Struct, frozen=True):
    """An attempt's announcement that it is adding `commit` to the target branch."""

    task_id: str  # a requeued task inherits the checkpoint
    attempt: int
    commit: str


def move_in(checkpoint: Any) -> Move | None:
    """Return the move in a task's checkpoint, unless it is known not to have happened."""
    return lenient.convert(checkpoint, Move, key=KEY)


def require_not_moving(tx: Transaction, task: TaskRow) -> None:
    """Raise `InvalidState` if the merge worker's live lease of a task has announced a move."""
    is_landing = task.own_uses is not None or task.kind == LANDING_KIND  # routed, or a workflow's landing
    if not is_landing or task.state != LEASED or (task.expires_at or 0) <= tx.now:
        return
    progress = tx.one("progress_of", serial=task.serial)
    move = move_in(lenient.decode(progress.checkpoint, dict)) if progress else None
    if move and (move.task_id, move.attempt) == (task.task_id, task.attempts):
        raise InvalidState(
            f"it is too late, because the work is landing as commit {move.commit[:12]}."
            " Wait for the result, and then revert that commit or cancel again"
        )
