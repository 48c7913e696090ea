"""The `heartbeat` operation, which extends or renews a lease."""

from __future__ import annotations

from msgspec import structs

from tessera.access.grants import Caller
from tessera.core import text_sizes
from tessera.core.canonical_json import canonical
from tessera.core.errors import Forbidden
from tessera.core.limits import CHECKPOINT_BYTES_MAX, PROGRESS_BYTES_MAX
from tessera.core.models import NULL
from tessera.core.runtime import Runtime
from tessera.core.states import LEASED
from tessera.queue import cancelled_jobs, event_log, handover, leases, tasks, transitions
from tessera.queue.models import Heartbeat, Lease
from tessera.queue.rows import TaskRow
from tessera.storage.port import Transaction


def heartbeat(tx: Transaction, runtime: Runtime, caller: Caller, request: Heartbeat) -> Lease:
    """Extend a live lease, up to its hard deadline.

    The queue's current settings apply. With `renew`, the lease is replaced by a new one with a new fencing
    token and a full duration. The old token is then rejected, and no failure is counted. If the response to a
    renewal is lost, repeating the request with the old token returns the new lease.
    """
    text_sizes.check_text_size(request.progress, "progress", PROGRESS_BYTES_MAX)
    checkpoint = None
    if request.checkpoint != NULL:
        checkpoint = canonical(request.checkpoint, "checkpoint", CHECKPOINT_BYTES_MAX)
    is_replay = request.renew and _was_renewed(tx, request)
    task, queue = leases.held(tx, caller, request.task_id, request.fencing_token + is_replay)
    renews = request.renew and not is_replay
    if renews and task.requirement is not None:
        raise Forbidden("a lease in a workspace cannot be renewed: request a longer one when claiming")
    after = transitions.renewed(task, queue, tx.now) if renews else transitions.extended(task, queue, tx.now)
    contents = leases.heartbeat_contents(tx, task)
    progress = None
    if renews or checkpoint is not None or request.progress is not None or request.fraction is not None:
        progress = handover.updated_progress(tx, task, request.progress, request.fraction, checkpoint)
        progress = structs.replace(progress, fencing_token=after.fencing_token)
    running = cancelled_jobs.running(tx, [task.serial]) if renews else {}
    runtime.reach("heartbeat.read")

    if renews:
        tasks.renew(tx, task, after, caller.key_id)
        if running:
            tx.write("renew_jobs", serial=task.serial, fencing_token=after.fencing_token)
    else:
        _extend(tx, after, caller)
    if progress is not None:
        tx.save("save_progress", progress)
    runtime.reach("heartbeat.written")
    return leases.shown(queue, after, contents)


def _extend(tx: Transaction, after: TaskRow, caller: Caller) -> None:
    assert after.expires_at is not None
    tx.save("extend_lease", after)
    tx.alarm(after.queue, after.expires_at)
    event_log.note(tx, "heartbeat", after, caller.key_id)


def _was_renewed(tx: Transaction, request: Heartbeat) -> bool:
    """Return True if the request's lease was already renewed, and the renewed lease is still current."""
    task: TaskRow | None = tx.one("task_named", task_id=request.task_id)
    if task is None or task.state != LEASED or task.fencing_token != request.fencing_token + 1:
        return False
    before = tx.one("lease_renewed_from", serial=task.serial)
    return before is not None and before.value == request.fencing_token
