"""The `update_waits` operation, which changes what a leased task waits for and can suspend it.

A durable task can wait for several things together: named *groups* of children, questions, messages, a timer,
a limit or its budget. To *suspend* it is to end its lease until one of these waits is over. A child that was
requeued stays in its group under its *origin*: the serial (row number) of the original child.
"""

from __future__ import annotations

from collections.abc import Sequence
from types import SimpleNamespace
from typing import Final

from msgspec.structs import replace

from tessera.access.grants import Caller
from tessera.core.canonical_json import json_text
from tessera.core.errors import InvalidRequest, StaleLease
from tessera.core.limits import DELAY_SECONDS_MAX
from tessera.core.models import raw
from tessera.core.runtime import Runtime
from tessera.core.states import CANCELLED, DONE, ENDED
from tessera.core.timestamps import rfc3339, rfc3339_or_none
from tessera.queue import split
from tessera.queue.lifecycle import leases
from tessera.queue.lifecycle.endings import plan_cancellation, write_cancellation
from tessera.queue.limits import budgets, shared_usage
from tessera.queue.rows import TaskRow
from tessera.queue.state import event_log, stored_jobs, tasks, transitions
from tessera.queue.state.lineages import Lineages
from tessera.queue.waits import suspensions
from tessera.queue.waits.mailboxes import Mailboxes
from tessera.queue.waits.models import UpdateWaits, WaitAnswer, WaitGroup, Waits
from tessera.queue.waits.questions import QuestionChanges, has_expired
from tessera.queue.waits.rows import KeyedQuestion, MemberRow
from tessera.storage.port import Transaction

NOT_AWAITED: Final = "the parent task no longer waits for this task"


def update_waits(tx: Transaction, runtime: Runtime, caller: Caller, request: UpdateWaits) -> Waits:
    """Start or cancel groups of children and ask questions, and report which of these waits are over.

    The lease continues unless `suspend` is true. A suspended task becomes ready when a listed group has no
    unfinished child, a listed question is answered, a listed mailbox has a message, or `wake_in` seconds have
    passed. Repeating a request changes nothing.
    """
    task, is_repeat = _held_task(tx, caller, request)
    if is_repeat:
        request = UpdateWaits(request.task_id, request.fencing_token, groups=request.groups)
    limit = None
    if request.await_limit:
        limit, seconds = shared_usage.next_call_due(tx, task)
        request = replace(
            request, wake_in=seconds if request.wake_in is None else min(seconds, request.wake_in)
        )
    children = _GroupChanges(tx, runtime, caller, task, request)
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
    runtime.crash_point("update_waits.read")

    if limit is not None:
        shared_usage.confirm_uncalled(tx, task, seconds)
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
    runtime.crash_point("update_waits.written")
    return waits


def _held_task(tx: Transaction, caller: Caller, request: UpdateWaits) -> tuple[TaskRow, bool]:
    """Return the caller's task, and whether the request repeats the suspension that ended its lease."""
    try:
        return leases.require_held(tx, caller, request.task_id, request.fencing_token)[0], False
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
    """End the lease, and make the task ready after `seconds`, unless something wakes it earlier."""
    data = {"waits_for": suspensions.reason_for(awaited).partition(":")[0]} if seconds else {}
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
        seconds = request.wake_in or (DELAY_SECONDS_MAX if request.mailboxes else 0)
        _delay(tx, key_id, task, 0 if is_over else seconds, awaited)
        return
    if task.children:
        # With a common wake set, all groups must end to wake the task. Without one, any group's end does.
        wake_set = "" if request.wake_on_all else None
        names = json_text([group.group for group in waits.groups])
        members = SimpleNamespace(serial=task.serial, names=names, wake_set=wake_set)
        tx.save_any("ignore_other_groups", [members])
        tx.save_any("await_groups", [members])
    if question is None:
        after = transitions.suspended(task, tx.now, request.wake_in)
        tasks.move(tx, task, after, "split", key_id, children=task.pending_children)
    else:
        after = transitions.suspended(task, tx.now, request.wake_in, question.text, question.key_id)
        tasks.move(tx, task, after, "parked", key_id, park=question.park)


class _GroupChanges:
    """The changes that a request makes to a task's children. The constructor only reads.

    Attributes:
        groups: The awaited groups, as they will be after `write`.
        created: The number of new children.
        cancelled: The number of children to cancel.
    """

    def __init__(
        self, tx: Transaction, runtime: Runtime, caller: Caller, parent: TaskRow, request: UpdateWaits
    ) -> None:
        documents = split.accepted_briefs(request.children)
        group_of = {child.task_id: child.group for child in request.children if child.task_id}
        if len(group_of) < len(request.children):
            raise InvalidRequest("children: every child needs a `task_id`, so that a retry finds it")
        existing = _existing(tx, parent, list(group_of))
        unwanted = set(request.cancel)
        members = _members(tx, parent, sorted({*request.groups, *unwanted}))
        for task_id, (origin, row) in existing.items():
            members[origin] = MemberRow(origin, group_of[task_id], row.serial, row.state, row.updated_at)
        stopped = {row.child for row in members.values() if row.name in unwanted and row.state not in ENDED}
        planned = plan_cancellation(tx, list(tasks.numbered(tx, stopped).values()))
        others = [waiter for waiter in planned.waiters if waiter.task.serial != parent.serial]
        self._cancellation = replace(planned, waiters=others)  # the caller saves the parent's row

        omitted: dict[str, TaskRow | None] = {
            task_id: None for task_id, group in group_of.items() if group in unwanted
        }
        for task_id, (_, row) in existing.items():
            omitted[task_id] = replace(row, state=CANCELLED) if row.serial in stopped else row
        new = {task_id: group for task_id, group in group_of.items() if task_id not in omitted}
        self._children = (
            split.NewChildren(
                tx, runtime, caller, parent, request.children, documents, omitted, request.traceparent
            )
            if new
            else None
        )
        joined = {
            origin: (row.task_id, group_of[task_id], origin) for task_id, (origin, row) in existing.items()
        }
        self._joined = [*joined.values(), *((task_id, group, None) for task_id, group in new.items())]
        self._serial = parent.serial
        self.created = len(new)
        self.cancelled = len(stopped)
        ends = [
            (row.name, row.updated_at if row.state in ENDED else tx.now if row.child in stopped else None)
            for row in members.values()
        ]
        self.groups = _report(request.groups, [*ends, *((group, None) for group in new.values())], tx.now)

    def write(self, tx: Transaction, key_id: str | None) -> None:
        """Cancel and create the children, and store their groups. The parent's row is not saved."""
        write_cancellation(tx, self._cancellation, NOT_AWAITED, key_id)
        if self._children is not None:
            self._children.write(tx, key_id)
        if self._joined:
            tx.write("join_groups", serial=self._serial, rows=json_text(self._joined))


def _members(tx: Transaction, parent: TaskRow, names: list[str]) -> dict[int, MemberRow]:
    rows = tx.all("members_of_groups", serial=parent.serial, names=json_text(names)) if names else []
    return {row.origin: row for row in rows}


def _existing(tx: Transaction, parent: TaskRow, task_ids: list[str]) -> dict[str, tuple[int, TaskRow]]:
    """Map each id that names a child of `parent` to the origin and the current task of its lineage."""
    named = tasks.named(tx, task_ids)
    if not named:
        return {}
    lineages = Lineages(tx, (row.serial for row in named.values()))
    rows = tasks.numbered(tx, {serial for row in named.values() for serial in lineages.serials(row.serial)})
    own_children = {
        row.value for row in tx.all("children_among", serial=parent.serial, serials=json_text([*rows]))
    }
    existing = {}
    for task_id, row in named.items():
        if linked := own_children.intersection(lineages.serials(row.serial)):
            # A successor that the parent has not adopted could not wake it, so it counts only if it is done.
            current = rows[lineages.current(row.serial)]
            existing[task_id] = (
                lineages.origin(row.serial),
                current if current.state == DONE else rows[max(linked)],
            )
    return existing


def _report(names: Sequence[str], ends: Sequence[tuple[str, int | None]], now: int) -> list[WaitGroup]:
    """Summarize groups. `ends` has each child's group and end time, which is None if it is unfinished."""
    times: dict[str, list[int | None]] = {name: [] for name in names}
    for name, ended_at in ends:
        if name in times:
            times[name].append(ended_at)
    groups = []
    for name, end_times in times.items():
        ended_at = None if None in end_times else max(filter(None, end_times), default=now)
        groups.append(WaitGroup(name, len(end_times), rfc3339_or_none(ended_at)))
    return groups
