"""heartbeat: keep a lease alive, or go on under a new one."""

from __future__ import annotations

from msgspec import structs

from tessera.access.grants import Caller
from tessera.core import text_sizes
from tessera.core.canonical_json import canonical
from tessera.core.clock_and_chance import Runtime
from tessera.core.errors import Forbidden
from tessera.core.limits import CHECKPOINT_BYTES_MAX, PROGRESS_BYTES_MAX
from tessera.core.models import NULL
from tessera.core.states import LEASED
from tessera.queue import cancelled_jobs, event_log, handover, leases, tasks, transitions
from tessera.queue.models import Heartbeat, Lease
from tessera.queue.rows import TaskRow
from tessera.storage.port import Transaction


def heartbeat(tx: Transaction, runtime: Runtime, caller: Caller, ask: Heartbeat) -> Lease:
    """Extend the live lease, but never past its hard deadline. The queue's present settings count. With
    `renew` a new lease takes its place, with a new token and all of its time: the old token is refused from
    then on, and no failure is counted. If that was answered and the answer got lost, asking again under the
    old token gives the new lease.
    """
    text_sizes.refuse_longer(ask.progress, "progress", PROGRESS_BYTES_MAX)
    checkpoint = None
    if ask.checkpoint != NULL:
        checkpoint = canonical(ask.checkpoint, "checkpoint", CHECKPOINT_BYTES_MAX)
    again = ask.renew and _was_renewed(tx, ask)
    task, queue = leases.held(tx, caller, ask.task_id, ask.fencing_token + again)
    renews = ask.renew and not again
    if renews and task.requirement is not None:
        raise Forbidden("a workspace's lease lasts as long as its claim asked for: it has no renewal")
    after = transitions.renewed(task, queue, tx.now) if renews else transitions.extended(task, queue, tx.now)
    contents = leases.brief_alone(tx, task)
    progress = None
    if renews or checkpoint is not None or ask.progress is not None or ask.fraction is not None:
        progress = handover.progressed(tx, task, ask.progress, ask.fraction, checkpoint)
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


def _was_renewed(tx: Transaction, ask: Heartbeat) -> bool:
    """Whether the task's live lease took the place of the one that is to be renewed."""
    task: TaskRow | None = tx.one("task_named", task_id=ask.task_id)
    if task is None or task.state != LEASED or task.fencing_token != ask.fencing_token + 1:
        return False
    before = tx.one("lease_renewed_from", serial=task.serial)
    return before is not None and before.value == ask.fencing_token
