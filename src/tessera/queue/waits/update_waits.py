"""The `update_waits` operation, which changes what a leased task waits for and can suspend it."""

from __future__ import annotations

from types import SimpleNamespace

from msgspec.structs import replace

from tessera.access.grants import Caller
from tessera.core.canonical_json import json_text
from tessera.core.errors import StaleLease
from tessera.core.limits import DELAY_SECONDS_MAX
from tessera.core.models import raw
from tessera.core.runtime import Runtime
from tessera.core.states import ENDED
from tessera.core.times.timestamps import rfc3339
from tessera.queue.leasing import leases
from tessera.queue.limits import budgets, lines
from tessera.queue.rows import TaskRow
from tessera.queue.state import event_log, stored_jobs, tasks, transitions
from tessera.queue.waits import reasons, suspensions
from tessera.queue.waits.groups import GroupChanges
from tessera.queue.waits.mailboxes import Mailboxes
from tessera.queue.waits.models import UpdateWaits, WaitAnswer, Waits
from tessera.queue.waits.questions import QuestionChanges, has_expired
from tessera.queue.waits.rows import KeyedQuestion
from tessera.storage.port import Transaction


def update_waits(tx: Transaction, runtime: Runtime, caller: Caller, request: UpdateWaits) -> Waits:
    """Start or cancel groups of children and ask questions, and report which of these waits are over.

    The lease continues unless `suspend` is true. A suspended task becomes ready when a listed group has no
    unfinished child, a listed question is answered, a listed mailbox has a message, or `wake_in` seconds have
    passed. Repeating a request changes nothing.
    """
    task, is_repeat = _task(tx, caller, request)
    if is_repeat:
        request = UpdateWaits(request.task_id, request.fencing_token, groups=request.groups)
    limit = None
    if request.await_limit:
        limit, seconds = lines.next_due(tx, task)
        request = replace(
            request, wake_in=seconds if request.wake_in is None else min(seconds, request.wake_in)
        )
    children = GroupChanges(tx, runtime, caller, task, request)
    questions = QuestionChanges(tx, runtime, task, request.questions)
    answers = [
        WaitAnswer(row.wait_key, raw(row.answer), rfc3339(row.answered_at))
        for row in questions.listed
        if row.answered_at is not None
    ]
    mailboxes = Mailboxes(tx, task, request.mailboxes)
    shortage = budgets.Shortage(tx, task) if request.await_budget and request.suspend else None
    awaited = suspensions.FOR_BUDGET if shortage else suspensions.awaited_column(mailboxes.schemas, limit)
    waits = Waits(rfc3339(tx.now), children.groups, answers, mailboxes.messages)
    resets = request.reset_failures and task.failures > 0
    after = transitions.recounted(
        task, children.created, children.cancelled, len(questions.new), resets=resets
    )
    running = stored_jobs.running(tx, [task.serial] if request.suspend else [])
    unexpired = (row for row in questions.listed if not has_expired(row, tx.now))
    question = (
        next(unexpired, None) if request.suspend and not (shortage or _is_over(request, waits)) else None
    )
    runtime.reach("update_waits.read")

    if limit is not None:
        lines.confirm_uncalled(tx, task, seconds)
    children.write(tx, caller.key_id)
    questions.write(tx, question)
    mailboxes.write(tx)
    if resets:
        event_log.note(tx, "failures_reset", task, caller.key_id)
    if request.suspend or request.children or questions.new:
        attempt = task.attempts if request.suspend else None
        cleanup = int(request.needs_cleanup)
        tx.write("save_waits", serial=task.serial, attempt=attempt, needs_cleanup=cleanup, awaited=awaited)
    if request.suspend:
        if shortage is None:
            _suspend(tx, caller.key_id, after, request, waits, question, awaited)
        else:
            shortage.write(tx, runtime)
            _delay(tx, caller.key_id, after, shortage.wait_seconds, awaited)
        stored_jobs.request_stop(tx, running, {task.serial: task}, caller.key_id)
    elif after != task:
        tasks.save(tx, transitions.revised(after))
    runtime.reach("update_waits.written")
    return waits


def _task(tx: Transaction, caller: Caller, request: UpdateWaits) -> tuple[TaskRow, bool]:
    """Return the caller's task, and whether the request repeats the suspension that ended its lease."""
    try:
        return leases.held(tx, caller, request.task_id, request.fencing_token)[0], False
    except StaleLease:
        task: TaskRow | None = tx.one("task_named", task_id=request.task_id)
        if task is None or task.state in ENDED or task.fencing_token != request.fencing_token:
            raise
        if not (request.suspend and suspensions.suspended(tx, [task.serial])):
            raise
        return task, True


def _is_over(request: UpdateWaits, waits: Waits) -> bool:
    """Return True if a condition for waking the task already holds."""
    ended = [group.ended_at is not None for group in waits.groups]
    return (
        bool(waits.answers or waits.messages)
        or request.wake_in == 0
        or (any(ended) and (all(ended) or not request.wake_on_all))
    )


def _delay(tx: Transaction, key_id: str | None, task: TaskRow, seconds: float, awaited: str | None) -> None:
    data = {"waits_for": reasons.reason_for(awaited).partition(":")[0]} if seconds else {}
    tasks.move(tx, task, transitions.released(task, tx.now, seconds), "released", key_id, **data)


def _suspend(
    tx: Transaction,
    key_id: str | None,
    task: TaskRow,
    request: UpdateWaits,
    waits: Waits,
    question: KeyedQuestion | None,
    awaited: str | None,
) -> None:
    """End the lease. `question` is the oldest open question, if the task has to wait for one."""
    is_over = _is_over(request, waits)
    if is_over or not (question or request.groups):
        _delay(
            tx,
            key_id,
            task,
            0 if is_over else request.wake_in or (DELAY_SECONDS_MAX if request.mailboxes else 0),
            awaited,
        )
        return
    if task.children:
        shared = "" if request.wake_on_all else None
        names = json_text([group.group for group in waits.groups])
        members = SimpleNamespace(serial=task.serial, names=names, wake_set=shared)
        tx.save_any("ignore_other_groups", [members])
        tx.save_any("await_groups", [members])
    if question is None:
        after = transitions.suspended(task, tx.now, request.wake_in)
        tasks.move(tx, task, after, "split", key_id, children=task.pending_children)
    else:
        after = transitions.suspended(task, tx.now, request.wake_in, question.text, question.key_id)
        tasks.move(tx, task, after, "parked", key_id, park=question.park)
