"""The requeue operation for one task. `triage.bulk_changes.requeue_tasks` is the bulk form.

Why: docs/decisions/leases-and-claims.md#commands-are-safe-to-repeat
"""

from __future__ import annotations

from msgspec import UNSET

from tessera.access.grants import Caller, may_start, require_admin
from tessera.core.errors import InvalidState
from tessera.core.runtime import Runtime
from tessera.core.states import DEAD, DONE, ENDED
from tessera.queue.lineage.selection import Selection, check_mode
from tessera.queue.lineage.succession import Succession
from tessera.queue.models import Requeue, Successor
from tessera.queue.state import tasks
from tessera.storage.port import Transaction


def requeue(tx: Transaction, runtime: Runtime, caller: Caller, request: Requeue) -> Successor:
    """Run a dead task again by creating a successor: a new task that takes its place in the workflow.

    The original task stays dead. While the successor is unfinished, requeuing again returns the successor's
    id and creates no new task.
    """
    require_admin(caller)
    dead = tasks.writable_task(tx, caller, request.task_id)
    may_start(caller, dead.effect)
    if dead.state != DEAD:
        raise InvalidState("only a failed task can be requeued")
    check_mode(request.from_scratch, request.from_failure, request.on_change)
    selection = Selection(tx, runtime, caller, [dead], from_failure=request.from_failure)
    current = selection.current(dead)
    is_requeued = current.state not in ENDED or (request.downstream and current.state == DONE)
    if not is_requeued:
        selection.add(dead, from_scratch=request.from_scratch)
    if request.downstream:
        selection.add_downstream([dead])
    selection.add_needed_children()
    if selection.refused:  # this response cannot report a partial requeue
        task_id, reason = next(iter(selection.refused.items()))
        raise InvalidState(
            f"nothing was requeued: the related task {task_id} must also be requeued, but cannot be: {reason}"
        )
    succession = Succession(tx, selection, request.on_change)
    warnings = selection.warnings()
    runtime.reach("requeue.read")

    succession.write(tx, caller.key_id)
    runtime.reach("requeue.written")
    return Successor(current.task_id if is_requeued else selection.new_ids[dead.task_id], warnings or UNSET)
