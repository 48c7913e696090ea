"""requeue_tasks, cancel_tasks, dismiss_tasks, change: many tasks at once, under one id that undoes it.

A change may take any number of transactions. Each line that it writes in the log has its id, which begins
with the instant of the first: so the log finds what a change has done, and nothing else has to keep it.

Why: docs/decisions/leases-and-claims.md#a-change-of-many-tasks-is-found-in-the-log
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from itertools import chain
from operator import attrgetter
from typing import Final

import msgspec
from msgspec.structs import replace

from tessera.access import grants
from tessera.access.grants import Caller
from tessera.core import text_sizes
from tessera.core.canonical_json import json_text
from tessera.core.clock_and_chance import Runtime
from tessera.core.errors import InvalidState, NotFound, TesseraError
from tessera.core.limits import EVENTS_SEARCHED_MAX, REASON_BYTES_MAX
from tessera.core.names import EVENT_NUMBER
from tessera.core.states import CANCELLED, DEAD, ENDED, STATES
from tessera.handover import handover
from tessera.queue import briefs, event_log, tasks, transitions, unique_tasks
from tessera.queue.cancel import carry_out, plan_cancellation
from tessera.queue.page_queries import first_line_at, next_line
from tessera.queue.requeue import latest, renewed
from tessera.queue.rows import EventRow, TaskRow
from tessera.queue.transitions import NewTask
from tessera.storage.port import Transaction
from tessera.triage.models import (
    AskChange,
    CancelledTasks,
    CancelTasks,
    Change,
    Dismissed,
    DismissTasks,
    Requeued,
    RequeueTasks,
)

DISMISSED: Final = "dismissed: it needs nobody"


def requeue_tasks(tx: Transaction, runtime: Runtime, caller: Caller, ask: RequeueTasks) -> Requeued:
    """Make new tasks with the briefs, titles and checkpoints of dead or cancelled ones, which stay as they
    are. The new task of a cancelled one has the same dependencies, or the tasks that their work goes on as.
    A task is left out if its work goes on already or it could not be requeued alone; `passed_over` says why.
    """
    grants.is_admin(caller)
    change_id = ask.change_id or new_id(tx, runtime)
    rows, passed_over = each_allowed(tx, caller, ask.task_ids, _may_requeue)
    goes_on = latest(tx, rows)
    stored = briefs.each_intact(tx, rows)
    serials = [row.serial for row in rows]
    titles = handover.titles_of(tx, serials)
    checkpoints = {one.value for one in tx.all("with_checkpoint", serials=json_text(serials))}
    new: dict[str, NewTask] = {}
    dependencies = _dependencies(tx, rows)
    for row in sorted(rows, key=attrgetter("serial")):  # a task is younger than what it depends on
        if row.serial in goes_on:
            passed_over[row.task_id] = f"its work goes on as {goes_on[row.serial]}"
        elif row.serial not in stored:
            passed_over[row.task_id] = "the stored brief is damaged: enqueue the work anew"
        else:
            task = renewed(tx, runtime, row, stored[row.serial], titles.get(row.serial))
            if row.state == CANCELLED:
                task = _with_terms(task, row, dependencies[row.serial], new)
            new[row.task_id] = task
    inheriting = unique_tasks.inherited(tx, list(new.values()))
    runtime.reach("requeue_tasks.read")

    said = {task.task_id: json_text({"change": change_id, "requeued_from": old}) for old, task in new.items()}
    tasks.add_all(tx, inheriting, "requeued", caller.key_id, said)
    for task in inheriting:
        if task.requeued_from in checkpoints:
            tx.write("hand_on_checkpoint", task_id=task.task_id, serial=task.requeued_from)
    runtime.reach("requeue_tasks.written")
    return Requeued(
        change_id=change_id,
        requeued={row.task_id: new[row.task_id].task_id for row in rows if row.task_id in new},
        passed_over=passed_over,
    )


def cancel_tasks(tx: Transaction, runtime: Runtime, caller: Caller, ask: CancelTasks) -> CancelledTasks:
    """Cancel tasks that have not ended, with all that is unfinished under them, in one transaction. Passed
    over is what could not be cancelled alone; `passed_over` says why.
    """
    grants.is_admin(caller)
    text_sizes.refuse_longer(ask.reason, "reason", REASON_BYTES_MAX)
    change_id = ask.change_id or new_id(tx, runtime)
    rows, passed_over = each_allowed(tx, caller, ask.task_ids, _may_cancel)
    if ask.unstarted:
        passed_over |= {row.task_id: "somebody has claimed it" for row in rows if row.attempts}
        rows = [row for row in rows if not row.attempts]
    planned = plan_cancellation(tx, rows)
    runtime.reach("cancel_tasks.read")

    carry_out(tx, planned, ask.reason, caller.key_id, change=change_id)
    runtime.reach("cancel_tasks.written")
    return CancelledTasks(
        change_id=change_id,
        cancelled=[row.task_id for row in rows],
        descendants=len(planned.family) - len(rows),
        passed_over=passed_over,
    )


def dismiss_tasks(tx: Transaction, runtime: Runtime, caller: Caller, ask: DismissTasks) -> Dismissed:
    """Note of dead tasks that they need nobody: they stay as they are, and leave the failures and what is
    `unresolved`. Passed over is a task that is not dead; `passed_over` says why.
    """
    grants.is_admin(caller)
    change_id = ask.change_id or new_id(tx, runtime)
    rows, passed_over = each_allowed(tx, caller, ask.task_ids, _may_dismiss)
    data = json_text({"change": change_id, "dismissed": ask.dismissed})
    runtime.reach("dismiss_tasks.read")

    for row in rows:
        tasks.save(tx, transitions.dismissed(row, DISMISSED if ask.dismissed else None))
        event_log.note(tx, "dismissed", row, caller.key_id, data)
    runtime.reach("dismiss_tasks.written")
    return Dismissed(change_id=change_id, dismissed=[row.task_id for row in rows], passed_over=passed_over)


def change(tx: Transaction, runtime: Runtime, caller: Caller, ask: AskChange) -> Change:
    """What a change of many tasks has done. The log tells it, half a million lines at a time. `tessera tasks
    undo` cancels its new tasks that nobody has claimed, requeues the cancelled ones, and recalls the
    dismissed ones. The cancelled ones come oldest first, so each comes after what it depends on.
    """
    grants.is_admin(caller)
    last = tx.one("last_seq").value or 0
    first = ask.beyond or first_line_at(tx, int(ask.change_id[2:17], 16), last)
    until = first + EVENTS_SEARCHED_MAX
    rows: list[EventRow] = tx.all(
        "events_of_change", first=first, until=until, pattern=f'%"change":"{ask.change_id}"%'
    )
    seen = [row for row in rows if row.queue is not None and grants.sees_queue(caller, row.queue)]
    requeued = {
        str(msgspec.json.decode(row.data or "")["requeued_from"]): str(row.task_id)
        for row in seen
        if row.type == EVENT_NUMBER["requeued"]
    }
    cancelled = [str(row.task_id) for row in seen if row.type == EVENT_NUMBER["cancelled"]]
    serials = {task_id: task.serial for task_id, task in tasks.named(tx, cancelled).items()}
    return Change(
        change_id=ask.change_id,
        requeued=requeued,
        cancelled=sorted(cancelled, key=lambda task_id: serials.get(task_id, 0)),
        dismissed=[str(row.task_id) for row in seen if row.type == EVENT_NUMBER["dismissed"]],
        next=next_line(tx, until),
        edited=[str(row.task_id) for row in seen if row.type == EVENT_NUMBER["edited"]],
    )


def new_id(tx: Transaction, runtime: Runtime) -> str:
    """The id of a change that begins now."""
    return f"c_{tx.now:015x}{runtime.new_id('')[-8:]}"


def each_allowed(
    tx: Transaction, caller: Caller, task_ids: list[str], check: Callable[[Caller, TaskRow], None]
) -> tuple[list[TaskRow], dict[str, str]]:
    """The tasks that the caller may change in this way, in the order given, and why not the others."""
    known = tasks.each_known(tx, task_ids)
    rows: list[TaskRow] = []
    passed_over: dict[str, str] = {}
    for task_id in dict.fromkeys(task_ids):
        row = known.get(task_id)
        try:
            if row is None or not tasks.in_sight(tx, caller, row):
                raise NotFound("no such task")
            grants.covers_task(caller, tasks.queue_of(tx, row).name, row.kind)
            check(caller, row)
            rows.append(row)
        except TesseraError as refusal:
            passed_over[task_id] = refusal.detail
    return rows, passed_over


def _may_requeue(caller: Caller, row: TaskRow) -> None:
    grants.may_start(caller, row.effect)
    if row.state not in (DEAD, CANCELLED):
        raise InvalidState(f"it is {STATES[row.state]}, neither dead nor cancelled")


def _may_dismiss(caller: Caller, row: TaskRow) -> None:
    if row.state != DEAD:
        raise InvalidState(f"it is {STATES[row.state]}, not dead")


def _may_cancel(caller: Caller, row: TaskRow) -> None:
    grants.holds_effect(caller, row.effect)
    if row.state in ENDED:
        raise InvalidState(f"it is {STATES[row.state]} already")


def _dependencies(tx: Transaction, rows: Sequence[TaskRow]) -> dict[int, list[TaskRow]]:
    """What each cancelled task has depended on, by its serial. A requeued task stands for the old one."""
    named = {row.serial: tasks.dependency_ids(tx, row) for row in rows if row.state == CANCELLED}
    current = _known(tx, chain.from_iterable(named.values()))
    goes_on = latest(tx, current.values())
    later = _known(tx, goes_on.values())
    current = {task_id: later.get(goes_on.get(row.serial, ""), row) for task_id, row in current.items()}
    return {serial: [current[one] for one in ids if one in current] for serial, ids in named.items()}


def _known(tx: Transaction, task_ids: Iterable[str]) -> dict[str, TaskRow]:
    wanted = sorted(set(task_ids))
    return tasks.each_known(tx, wanted) if wanted else {}


def _with_terms(
    task: NewTask, cancelled: TaskRow, dependencies: Sequence[TaskRow], new: Mapping[str, NewTask]
) -> NewTask:
    """The new task of a cancelled one, with its dependencies, and its start and end if these are still to
    come. `new` has the tasks that are made with it, by the old ones' ids.
    """
    is_open = {
        new.get(one.task_id, one).task_id: one.task_id in new or one.state not in ENDED
        for one in dependencies
    }
    not_before, cancel_at = (
        at if at is not None and at > task.now else None for at in (cancelled.not_before, cancelled.cancel_at)
    )
    return replace(
        task, depends_on=tuple(is_open), pending_deps=sum(is_open.values()), not_before=not_before,
        cancel_at=cancel_at,
    )  # fmt: skip
