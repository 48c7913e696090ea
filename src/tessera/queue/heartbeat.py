"""The operations with which a worker keeps its lease: `heartbeat`, `heartbeat_batch` and `reclaim`.

A heartbeat normally moves the lease's expiry time. With `renew`, it issues a new lease with a new fencing
token.

A worker that survived an outage gets its task back with `reclaim`. The task remembers its last expired lease
(its *lapse*), against which that request is checked.
"""

from __future__ import annotations

from functools import partial
from types import SimpleNamespace

from msgspec import Struct, structs
from msgspec.structs import replace

from tessera.access.grants import (
    Caller,
    owns_lease,
    reject_delegate,
    reject_workspace_queue,
    require_effect_class,
    require_task_access,
)
from tessera.core.batch_outcomes import with_problems
from tessera.core.canonical_json import canonical
from tessera.core.errors import Forbidden, InvalidRequest, StaleLease, TesseraError, Unavailable
from tessera.core.limits import CHECKPOINT_BYTES_MAX, PROGRESS_BYTES_MAX
from tessera.core.models import NULL
from tessera.core.runtime import Runtime
from tessera.core.states import LEASED, READY
from tessera.core.text import text_sizes
from tessera.queue.claiming.candidates import LimitCapacity
from tessera.queue.lifecycle import handover, leases, overdue
from tessera.queue.models import Extended, Heartbeat, HeartbeatBatch, Lease, Reclaim
from tessera.queue.rows import ProgressRow, QueueRow, TaskRow
from tessera.queue.state import briefs, event_log, lease_terms, removed_tasks, stored_jobs, tasks, transitions
from tessera.queue.state.lapses import read_lapse, with_lapse
from tessera.storage.port import Overdue, OverdueStep, Transaction

_TWICE = "task_id: an earlier heartbeat in this batch extends the same lease; send one per task"


class _Planned(Struct, frozen=True):
    """An accepted heartbeat that is not written yet."""

    queue: QueueRow
    before: TaskRow
    after: TaskRow
    contents: leases.Contents
    progress: ProgressRow | None
    renews: bool
    has_jobs: bool  # the records of running LLM calls must move to the renewed lease


def heartbeat(tx: Transaction, runtime: Runtime, caller: Caller, request: Heartbeat) -> Lease:
    """Extend a live lease, at most until its `hard_expires_at` time.

    The new expiry is computed from the queue's current `heartbeat_seconds` and `miss_limit`.

    To keep working beyond `hard_expires_at`, set `renew`. This replaces the lease with a new one that has a
    full duration and a new fencing token, and does not count as a failed attempt. The old token is then
    rejected. If the response to a renewal is lost, repeat the request with the old token to get the new
    lease.
    """
    return _heartbeat_loaded(tx, runtime, caller, request, tx.one("task_named", task_id=request.task_id))


def _heartbeat_loaded(
    tx: Transaction, runtime: Runtime, caller: Caller, request: Heartbeat, task: TaskRow | None
) -> Lease:
    """Apply a heartbeat to a task that is already loaded."""
    planned = _plan(tx, caller, request, task, intact={})
    runtime.crash_point("heartbeat.read")

    lease = _write(tx, caller, planned)
    runtime.crash_point("heartbeat.written")
    return lease


def heartbeat_batch(tx: Transaction, runtime: Runtime, caller: Caller, request: HeartbeatBatch) -> Extended:
    """Extend several leases. A rejected heartbeat does not affect the others."""
    outcomes: list[_Planned | TesseraError] = []
    expiry_steps: list[OverdueStep] = []
    accepted: set[str] = set()
    rows = tasks.tasks_by_id(tx, [entry.task_id for entry in request.heartbeats])
    leased = [task for task in rows.values() if task.state == LEASED]
    intact_briefs = briefs.each_intact(tx, leased) if leased else {}
    for entry in request.heartbeats:
        try:
            planned = _plan(tx, caller, entry, rows.get(entry.task_id), intact_briefs)
        except Overdue as overdue:  # collected, so that the batch is rerun once instead of once per lease
            expiry_steps.append(overdue.settle)
        except TesseraError as error:
            outcomes.append(error)
        else:
            outcomes.append(InvalidRequest(_TWICE) if entry.task_id in accepted else planned)
            accepted.add(entry.task_id)
    if expiry_steps:
        raise Overdue(*expiry_steps)
    runtime.crash_point("heartbeat.read")

    results = [
        _write(tx, caller, outcome) if isinstance(outcome, _Planned) else outcome for outcome in outcomes
    ]
    runtime.crash_point("heartbeat.written")
    return Extended(results=with_problems(results))


def reclaim(tx: Transaction, runtime: Runtime, caller: Caller, request: Reclaim) -> Lease:
    """Continue a task under a new lease, after the caller's lease expired for missed heartbeats.

    The task must not have been claimed, edited or ended since. Its backoff is ignored, but limits and locks
    apply. If the lease is still live, or the request is a repeat, this acts as a heartbeat.

    If the lease's API key is revoked or expired, any key that may claim the task can take the lease over.
    """
    task = tasks.get_task(tx, caller, request.task_id, reject_removed=removed_tasks.reject_stale_lease)
    queue = tasks.queue_of(tx, task)
    lapse = read_lapse(task.lapse)
    require_task_access(caller, queue.name, task.kind)
    reject_workspace_queue(queue.workspace_id)
    reject_delegate(caller, "claim tasks")
    claim_key = f"reclaim:{task.serial}:{request.fencing_token}"  # identifies a repeat
    lease = task if task.state == LEASED else lapse
    is_latest = task.state in (READY, LEASED) and lease.fencing_token == task.fencing_token
    if not is_latest or (lease.fencing_token != request.fencing_token and lease.claim_key != claim_key):
        raise StaleLease
    require_effect_class(caller, task.effect)
    former_key = (
        None if caller.key_id in (None, lease.key_id) else tx.one("key_standing", key_id=lease.key_id)
    )
    if former_key is None or (former_key.revoked_at is None and tx.now < former_key.expires_at):
        owns_lease(caller, lease.key_id)
    is_past_deadline = task.cancel_at is not None and task.cancel_at <= tx.now
    if task.state == LEASED:
        held = task if former_key is None else replace(task, key_id=caller.key_id, claim_key=claim_key)
        has_expired = (task.expires_at or 0) <= tx.now  # but the expiry is not recorded yet
        if request.after_pause and has_expired and not is_past_deadline:
            held = replace(held, expires_at=tx.now + 1, claim_key=claim_key)
        # A lease that was taken over or revived gets a new fencing token.
        renewal = Heartbeat(task.task_id, task.fencing_token, renew=held is not task)
        return _heartbeat_loaded(tx, runtime, caller, renewal, held)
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
    was_failure = has_timed_out or not lease_terms.of(queue, task.app_attempts).max_crashes
    uncounted = lapse.uncounted if was_failure else max(0, lapse.uncounted - 1)
    after = with_lapse(after, lapse, crashes=lapse.crashes - 1, uncounted=uncounted)
    # The event log can only reset the count, so an expiry is excused only if it is the first failure.
    is_excused = request.after_pause and after.failures == 1 and was_failure
    after = replace(after, failures=0) if is_excused else after
    contents = leases.heartbeat_contents(tx, task)
    runtime.crash_point("reclaim.read")

    tasks.move(tx, replace(task, not_before=None), after, "claimed", caller.key_id)
    if is_excused:
        event_log.note(tx, "failures_reset", after, caller.key_id)
    capacity.write()
    runtime.crash_point("reclaim.written")
    return leases.to_model(queue, after, contents)


def _plan(
    tx: Transaction, caller: Caller, request: Heartbeat, row: TaskRow | None, intact: dict[int, briefs.Brief]
) -> _Planned:
    """Validate a heartbeat and return the changes to write.

    Args:
        row: The task, or None if it was not found.
        intact: Task inputs that are already loaded and known not to be corrupt, by serial (row number).
    """
    text_sizes.check_text_size(request.progress, "progress", PROGRESS_BYTES_MAX)
    checkpoint = None
    if request.checkpoint != NULL:
        checkpoint = canonical(request.checkpoint, "checkpoint", CHECKPOINT_BYTES_MAX)
    is_repeat = request.renew and _was_renewed(tx, request, row)
    # A repeated renewal carries the previous token, which is one less than the current one.
    task, queue = leases.require_held(tx, caller, request.task_id, request.fencing_token + is_repeat, row)
    renews = request.renew and not is_repeat
    if renews and task.requirement is not None:
        raise Forbidden(
            "this lease cannot be renewed, because workspace (tenant) queues do not support renewal: "
            "request a longer lease when claiming"
        )
    after = transitions.renewed(task, queue, tx.now) if renews else transitions.extended(task, queue, tx.now)
    contents = leases.heartbeat_contents(tx, task, intact.get(task.serial))
    progress = None
    if renews or checkpoint is not None or request.progress is not None or request.fraction is not None:
        progress = handover.updated_progress(tx, task, request.progress, request.fraction, checkpoint)
        progress = structs.replace(progress, fencing_token=after.fencing_token)
    running = stored_jobs.running(tx, [task.serial]) if renews else {}
    return _Planned(queue, task, after, contents, progress, renews, bool(running))


def _write(tx: Transaction, caller: Caller, planned: _Planned) -> Lease:
    after = planned.after
    if planned.renews:
        tasks.renew(tx, planned.before, after, caller.key_id)
        if planned.has_jobs:
            tokens = {"fencing_token": after.fencing_token, "replaced": planned.before.fencing_token}
            tx.save_any("renew_jobs", [SimpleNamespace(serial=after.serial, **tokens)])
    else:
        _extend(tx, after, caller)
    if planned.progress is not None:
        tx.save("save_progress", planned.progress)
    return leases.to_model(planned.queue, after, planned.contents)


def _extend(tx: Transaction, after: TaskRow, caller: Caller) -> None:
    assert after.expires_at is not None
    tx.save("extend_lease", after)
    tx.alarm(after.queue, after.expires_at)
    event_log.note(tx, "heartbeat", after, caller.key_id)


def _was_renewed(tx: Transaction, request: Heartbeat, task: TaskRow | None) -> bool:
    """Return True if `request` is a retry of a lease renewal that has already succeeded.

    A heartbeat with `renew` set increments the fencing token, so a retry carries the previous token.
    """
    if task is None or task.state != LEASED or task.fencing_token != request.fencing_token + 1:
        return False
    before = tx.one("lease_renewed_from", serial=task.serial)
    return before is not None and before.value == request.fencing_token
