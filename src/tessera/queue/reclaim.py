"""The `reclaim` operation, with which a worker that survived an outage gets its task back.

The task remembers its last expired lease (its *lapse*), against which the worker's request is checked.
"""

from __future__ import annotations

from functools import partial

from msgspec.structs import replace

from tessera.access.grants import (
    Caller,
    owns_lease,
    reject_delegate,
    reject_workspace_queue,
    require_effect_class,
    require_task_access,
)
from tessera.core.errors import StaleLease, Unavailable
from tessera.core.runtime import Runtime
from tessera.core.states import LEASED, READY
from tessera.queue import heartbeat
from tessera.queue.claiming.candidates import LimitCapacity
from tessera.queue.lifecycle import leases, overdue
from tessera.queue.models import Heartbeat, Lease, Reclaim
from tessera.queue.state import event_log, removed_tasks, tasks, transitions
from tessera.storage.port import Overdue, Transaction


def reclaim(tx: Transaction, runtime: Runtime, caller: Caller, request: Reclaim) -> Lease:
    """Continue a task under a new lease, after the caller's lease expired for missed heartbeats.

    The task must not have been claimed, edited or ended since. Its backoff is ignored, but limits and locks
    apply. If the lease is still live, or the request is a repeat, this acts as a heartbeat.

    If the lease's API key is revoked or expired, any key that may claim the task can take the lease over.
    """
    task = tasks.get_task(tx, caller, request.task_id, reject_removed=removed_tasks.reject_stale_lease)
    queue = tasks.queue_of(tx, task)
    lapse = overdue.read_lapse(task.lapse)
    require_task_access(caller, queue.name, task.kind)
    reject_workspace_queue(queue.workspace_id)
    reject_delegate(caller, "claim tasks")
    claim_key = f"reclaim:{task.serial}:{request.fencing_token}"  # identifies a repeat
    lease = task if task.state == LEASED else lapse
    is_latest = task.state in (READY, LEASED) and lease.fencing_token == task.fencing_token
    if not is_latest or (lease.fencing_token != request.fencing_token and lease.claim_key != claim_key):
        raise StaleLease
    require_effect_class(caller, task.effect)
    key = None if caller.key_id in (None, lease.key_id) else tx.one("key_standing", key_id=lease.key_id)
    if key is None or (key.revoked_at is None and tx.now < key.expires_at):
        owns_lease(caller, lease.key_id)
    is_past_deadline = task.cancel_at is not None and task.cancel_at <= tx.now
    if task.state == LEASED:
        held = task if key is None else replace(task, key_id=caller.key_id, claim_key=claim_key)
        has_expired = (task.expires_at or 0) <= tx.now  # but the expiry is not recorded yet
        if request.after_pause and has_expired and not is_past_deadline:
            held = replace(held, expires_at=tx.now + 1, claim_key=claim_key)
        beat = Heartbeat(task.task_id, task.fencing_token, renew=held is not task)
        return heartbeat.extend(tx, runtime, caller, beat, held)
    if is_past_deadline:
        raise Overdue(partial(overdue.process_task, task.serial))
    capacity = LimitCapacity(tx)
    may_start = not (queue.limited or task.uses) or capacity.try_take(queue, task)
    if may_start is None:
        raise Unavailable("another request is using the task's resources: try again", definite=True)
    has_timed_out = lapse.expires_at == lapse.hard_expires_at
    if not may_start or (has_timed_out and not (request.after_deadline or request.after_pause)):
        raise StaleLease
    after = transitions.leased(replace(task, due=None), queue, tx.now, lapse.worker, caller.key_id, claim_key)
    after = overdue.with_lapse(after, lapse, crashes=lapse.crashes - 1)
    # The event log can only reset the count, so an expiry is excused only if it is the first failure.
    is_excused = request.after_pause and after.failures == 1 and (has_timed_out or not queue.max_crashes)
    after = replace(after, failures=0) if is_excused else after
    contents = leases.heartbeat_contents(tx, task)
    runtime.reach("reclaim.read")

    tasks.move(tx, replace(task, not_before=None), after, "claimed", caller.key_id)
    if is_excused:
        event_log.note(tx, "failures_reset", after, caller.key_id)
    capacity.write()
    runtime.reach("reclaim.written")
    return leases.to_model(queue, after, contents)
