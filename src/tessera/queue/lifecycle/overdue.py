"""Apply the changes that become due with time, such as lease expiries, retries and timeouts.

An operation that finds such a change pending aborts by raising `Overdue`. The exception carries a callback
that applies the change. The storage engine runs the callback in its own transaction, and then reruns the
operation.

Two things can run out. A task that passes its `cancel_at` deadline is cancelled. A lease that expires is a
*lapse*, which normally counts as a failure. In a queue with `max_crashes`, missed heartbeats count as a
*crash* instead, and the task is kept briefly so that a worker that survived can `reclaim` it.

Why: docs/decisions/leases-and-claims.md#overdue-work-is-processed-first
Why: docs/decisions/leases-and-claims.md#crashes-are-counted-apart-from-errors
"""

from __future__ import annotations

from functools import partial

import msgspec
from msgspec.structs import replace

from tessera.core.canonical_json import json_text
from tessera.core.limits import NEVER_US, OVERDUE_BATCH_MAX, RECLAIM_SECONDS_MAX, SECOND_US
from tessera.core.names import LAPSED
from tessera.core.runtime import Runtime
from tessera.core.states import INPUT, LEASED, READY, WAITING
from tessera.queue.lifecycle import endings, failures
from tessera.queue.limits import held_locks, task_groups
from tessera.queue.rows import TIMED_OUT, QueueRow, TaskRow
from tessera.queue.state import event_log, lease_terms, stored_jobs, tasks, transitions
from tessera.queue.state.lapses import Lapse, read_lapse, with_lapse
from tessera.queue.waits import suspensions
from tessera.storage.port import Overdue, Transaction

EXPIRED = "expired: the task did not finish before its deadline"
NO_RETRIES = (
    f"{LAPSED}: its worker died, was stopped or lost the store, and no retries are left. Check what the "
    "task has already done before you retry it"
)
UNREADABLE = "the stored brief does not match its hash"


def require_none(tx: Transaction, queue: QueueRow) -> None:
    """Raise `Overdue` if the queue has an expired lease, a due retry or another missed deadline.

    The storage engine catches the exception, processes those items, and reruns the current operation.
    """
    if tx.quiet(queue.queue):  # the engine already knows that nothing is due
        return
    earliest = tx.one("earliest_due", queue=queue.queue).value
    if earliest is not None and earliest <= tx.now:
        raise Overdue(partial(process_queue, queue.queue))
    tx.nothing_due_before(queue.queue, NEVER_US if earliest is None else earliest)


def process_queue(queue: int, tx: Transaction, runtime: Runtime) -> int:
    """Process one batch of a queue's expired leases, due retries and other timed changes.

    Items are taken oldest first. Return how many were processed.
    """
    past_deadline = tx.all("expired_in_queue", queue=queue, now=tx.now, limit=OVERDUE_BATCH_MAX)
    if past_deadline:
        return _cancel_past_deadline(tx, runtime, past_deadline)
    lapsed = tx.all("lapsed_in_queue", queue=queue, now=tx.now, limit=OVERDUE_BATCH_MAX)
    room = OVERDUE_BATCH_MAX - len(lapsed)
    due = tx.all("due_in_queue", queue=queue, now=tx.now, limit=room) if room else []
    # Limits get a batch of their own: reading them locks usage rows, and tasks lock their groups first.
    due_limits = (
        [] if lapsed or due else tx.all("limits_due", queue=queue, now=tx.now, limit=OVERDUE_BATCH_MAX)
    )
    if not (lapsed or due or due_limits) and (
        kept_locks := tx.all("held_locks_due", queue=queue, now=tx.now, limit=OVERDUE_BATCH_MAX)
    ):
        return held_locks.free(tx, runtime, kept_locks)
    processed = _process(tx, runtime, lapsed + due) + len(due_limits)
    task_groups.clear_expired_limits(tx, queue, due_limits)
    if not processed:
        # Otherwise the interrupted operation would raise `Overdue` again, and be rerun forever.
        tx.skip_overdue(queue)
    return processed


def process_task(serial: int, tx: Transaction, runtime: Runtime) -> int:
    """Handle a task's deadline if it has passed. Return 1 if the task changed, otherwise 0.

    The deadline can be for a lease expiry, a retry, a delayed start, a wait for input or an automatic
    cancellation.
    """
    task: TaskRow = tx.one("task_numbered", serial=serial)
    due = task.expires_at if task.state == LEASED else tasks.next_due(task)
    return _process(tx, runtime, [task] if due is not None and due <= tx.now else [])


def dead_letter_unreadable(serial: int, tx: Transaction, runtime: Runtime) -> int:
    """Dead-letter a ready task whose stored input is corrupt."""
    failure = failures.unrunnable(tx, tx.one("task_numbered", serial=serial), UNREADABLE)
    ended = endings.plan(tx, [failure.after])
    runtime.crash_point("settle.read")

    failures.write(tx, failure, None, unreadable=True)
    endings.write(tx, ended)
    runtime.crash_point("settle.written")
    return 1


def dead_letter_exhausted(found: TaskRow, tx: Transaction, runtime: Runtime) -> int:
    """Dead-letter a ready task that a claim has found to have no attempts left."""
    task: TaskRow = tx.one("task_numbered", serial=found.serial)
    if task.revision != found.revision:  # its worker may have reclaimed it
        return 0
    has_crashed = task.last_error == LAPSED
    failure = failures.unrunnable(tx, task, NO_RETRIES if has_crashed else task.last_error or NO_RETRIES)
    ended = endings.plan(tx, [failure.after])
    cleanups = endings.cleanups_after_crashes(tx, [failure.after] if has_crashed else [])
    runtime.crash_point("settle.read")

    failures.write(tx, failure, None)
    endings.write(tx, ended)
    endings.write_cleanups(tx, cleanups, reasons={}, key_id=None)
    runtime.crash_point("settle.written")
    return 1


def _cancel_past_deadline(tx: Transaction, runtime: Runtime, expired: list[TaskRow]) -> int:
    """Cancel tasks whose `cancel_at` time has passed. Also cancel their unfinished descendants."""
    planned = endings.plan_cancellation(tx, expired)
    runtime.crash_point("settle.read")

    endings.write_cancellation(tx, planned, EXPIRED, key_id=None, expired=True)
    runtime.crash_point("settle.written")
    return len(expired)


def _save_grace_periods(tx: Transaction, runtime: Runtime, extended: list[TaskRow]) -> int:
    runtime.crash_point("settle.read")
    tx.save_all("save_task", extended)
    tx.save_all("extend_lease", extended)
    tx.alarm(extended[0].queue, extended[0].expires_at or tx.now)
    runtime.crash_point("settle.written")
    return len(extended)


def _process(tx: Transaction, runtime: Runtime, due: list[TaskRow]) -> int:
    """Process tasks whose lease has expired or whose timer has fired. Return how many were changed."""
    past_deadline = [task for task in due if task.cancel_at is not None and task.cancel_at <= tx.now]
    if past_deadline:  # cancel these first, because that may also end the other due tasks
        return _cancel_past_deadline(tx, runtime, past_deadline)
    lapsed_tasks = [task for task in due if task.state == LEASED and task.expires_at is not None]
    if extended := [after for task in lapsed_tasks if (after := _with_grace_period(tx, task))]:
        return _save_grace_periods(tx, runtime, extended)
    progressed = {task.serial for task in lapsed_tasks if _has_earned_attempts(tx, task)}
    lapsed_tasks = [replace(task, failures=0) if task.serial in progressed else task for task in lapsed_tasks]
    lapse_failures = [_plan_lapse(tx, runtime, task) for task in lapsed_tasks]
    ended = endings.plan(tx, [item.after for item in lapse_failures], stops_jobs=True)
    cleanups = endings.cleanups_after_crashes(tx, [item.after for item in lapse_failures])
    running = stored_jobs.running(tx, [item.before.serial for item in lapse_failures])
    # The rows of these relatives are about to change, so their timers fire in the next pass.
    relatives = {*(item.task.serial for item in ended.waiters), *ended.family}
    timed = [task for task in due if task.due is not None and task.serial not in relatives]
    startable = [task for task in timed if task.state == READY]
    waiting = [task for task in timed if task.state == WAITING]
    suspended = suspensions.suspended(tx, (task.serial for task in waiting))
    runtime.crash_point("settle.read")

    if startable:
        tx.write("promote_tasks", serials=json_text([task.serial for task in startable]))
        task_groups.ready(tx, startable)
        tx.ready(due[-1].queue)
    for failure in lapse_failures:
        task = failure.before
        holder_key_id = failure.before.key_id
        if task.serial in progressed:
            event_log.note(tx, "failures_reset", task, holder_key_id)
        event_log.note(tx, "lease_lapsed", task, holder_key_id)
        failures.write(tx, failure, holder_key_id)
        if task.serial in running:
            stored_jobs.request_stop(
                tx, {task.serial: running[task.serial]}, {task.serial: task}, holder_key_id
            )
    for task in waiting:
        if task.serial in suspended:
            event = "park_expired" if task.wait_reason == INPUT else "parent_ready"
            tasks.move(tx, task, transitions.woken(task, tx.now), event, None)
            continue
        answer = dict(serial=task.serial, park=task.parks, key_id=None, now=tx.now)
        tx.write("insert_input", input=TIMED_OUT, **answer)
        tasks.move(tx, task, transitions.started(task, tx.now), "park_expired", None, park=task.parks)
    endings.write(tx, ended)
    endings.write_cleanups(tx, cleanups, reasons={}, key_id=None)
    runtime.crash_point("settle.written")
    return len(lapsed_tasks) + len(startable) + len(waiting)


def _has_earned_attempts(tx: Transaction, task: TaskRow) -> bool:
    """Return True if a crashed attempt finished a step. Its worker would then have reset the failures."""
    if not (task.failures and lease_terms.crashes_use_attempts(tasks.queue_of(tx, task), task)):
        return False
    return tx.one("step_of_attempt", serial=task.serial, attempt=task.attempts) is not None


def _with_grace_period(tx: Transaction, task: TaskRow) -> TaskRow | None:
    """Return `task` with its expired lease briefly extended, if `reclaim` could not undo the crash.

    That is so if the task would die, or if another task could take its lock or its place under a limit.
    """
    queue = tasks.queue_of(tx, task)
    terms = lease_terms.of(queue, task.app_attempts)
    last_lapse = read_lapse(task.lapse)
    until = tx.now + _hold_seconds(terms, task, last_lapse) * SECOND_US
    if not terms.max_crashes or until <= tx.now or until >= (task.hard_expires_at or 0):
        return None
    after = with_lapse(replace(transitions.revised(task), expires_at=until), last_lapse, expires_at=until)
    return after if queue.limited or last_lapse.crashes + 1 >= terms.max_crashes else None


def _plan_lapse(tx: Transaction, runtime: Runtime, task: TaskRow) -> failures.Failure:
    """Plan the retry or the death of a task whose lease has expired."""
    queue = tasks.queue_of(tx, task)
    terms = lease_terms.of(queue, task.app_attempts)
    last_lapse = read_lapse(task.lapse)
    # The fields of `Lapse` are copied from the task's lease columns, which have the same names.
    lapse = replace(msgspec.convert(task, Lapse, from_attributes=True), crashes=last_lapse.crashes + 1)
    lapsed = with_lapse(task, lapse, uncounted=last_lapse.uncounted)
    if not terms.max_crashes or task.expires_at == task.hard_expires_at:
        return failures.plan(tx, runtime, lapsed, LAPSED)
    if lapse.crashes >= terms.max_crashes:
        error = f"{task.kind} keeps crashing its worker (segfault, exit or out of memory)"
        return failures.plan(tx, runtime, lapsed, error, retry=False)
    # Even without attempts left, the task is kept for its worker. The next claim dead-letters it.
    lapsed = with_lapse(task, lapse, uncounted=last_lapse.uncounted + 1)
    after = transitions.released(lapsed, tx.now, _hold_seconds(terms, task, last_lapse))
    return failures.Failure(lapsed, replace(after, last_error=LAPSED), None)


def _hold_seconds(queue: QueueRow, task: TaskRow, last_lapse: Lapse) -> int:
    """Return how long to keep a task for its worker: not at all if the lease was already extended for it."""
    # `_with_grace_period` stores the extended expiry time in both places.
    was_extended = last_lapse.expires_at == task.expires_at
    return 0 if was_extended else min(RECLAIM_SECONDS_MAX, 2 * queue.backoff_base_seconds)
