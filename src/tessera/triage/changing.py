"""requeue_tasks, cancel_tasks, dismiss_tasks, change: many tasks at once, under one id that undoes it.

A change may take any number of transactions. Each line that it writes in the log has its id, which begins
with the instant of the first: so the log finds what a change has done, and nothing else has to keep it.

Why: docs/decisions/leases-and-claims.md#a-change-of-many-tasks-is-found-in-the-log
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from operator import attrgetter
from typing import Final

import msgspec

from tessera.access import grants
from tessera.access.grants import Caller
from tessera.core import text_sizes
from tessera.core.canonical_json import json_text
from tessera.core.clock_and_chance import Runtime
from tessera.core.errors import InvalidState, NotFound, TesseraError
from tessera.core.limits import EVENTS_SEARCHED_MAX, REASON_BYTES_MAX
from tessera.core.names import EVENT_NUMBER
from tessera.core.states import DEAD, ENDED, FAILED, STATES
from tessera.lineage.selection import Selection
from tessera.lineage.succession import Succession
from tessera.queue import event_log, tasks, transitions
from tessera.queue.cancel import carry_out, plan_cancellation
from tessera.queue.dashboard_queries import first_line_at, next_line
from tessera.queue.rows import EventRow, TaskRow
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
    """Create successors that take the places of dead or cancelled tasks, which stay as they are. A task is
    left out if its work already continues or it could not be requeued alone; `passed_over` says why.
    """
    grants.is_admin(caller)
    change_id = ask.change_id or new_id(tx, runtime)
    rows, passed_over = each_allowed(tx, caller, ask.task_ids, _may_requeue)
    selection = Selection(tx, runtime, caller, rows)
    for row in sorted(rows, key=attrgetter("serial")):
        if later := selection.continued_as(row):
            passed_over[row.task_id] = f"its work goes on as {later}"
            continue
        try:
            selection.add(row, from_scratch=ask.from_scratch)
        except TesseraError as refusal:
            passed_over[row.task_id] = refusal.detail
    if ask.downstream:
        selection.add_downstream(rows)
    if ask.preview:
        return Requeued(change_id, {}, {}, failed_prerequisites=selection.failed_prerequisites())
    selection.add_cancelled_children()
    succession, warnings = Succession(tx, selection), selection.warnings()
    runtime.reach("requeue_tasks.read")

    succession.write(tx, caller.key_id, change=change_id)
    runtime.reach("requeue_tasks.written")
    new_ids = selection.new_ids
    named = {row.task_id: new_ids[row.task_id] for row in rows if row.task_id in new_ids}
    return Requeued(change_id, named | new_ids, passed_over | selection.refused, warnings or msgspec.UNSET)


def cancel_tasks(tx: Transaction, runtime: Runtime, caller: Caller, ask: CancelTasks) -> CancelledTasks:
    """Cancel tasks that have not ended, with all that is unfinished under them, in one transaction. Passed
    over is what could not be cancelled alone; `passed_over` says why.
    """
    grants.is_admin(caller)
    text_sizes.refuse_longer(ask.reason, "reason", REASON_BYTES_MAX)
    change_id = ask.change_id or new_id(tx, runtime)
    rows, passed_over = each_allowed(tx, caller, ask.task_ids, _may_cancel)
    if ask.unstarted:
        passed_over |= _started(tx, rows)
        rows = [row for row in rows if row.task_id not in passed_over]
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
        dismissed=[
            str(row.task_id)
            for row in seen
            if row.type == EVENT_NUMBER["dismissed"] and msgspec.json.decode(row.data or "")["dismissed"]
        ],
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
    if row.state not in FAILED:
        raise InvalidState(f"it is {STATES[row.state]}, neither dead nor cancelled")


def _may_dismiss(caller: Caller, row: TaskRow) -> None:
    if row.state != DEAD:
        raise InvalidState(f"it is {STATES[row.state]}, not dead")


def _may_cancel(caller: Caller, row: TaskRow) -> None:
    grants.holds_effect(caller, row.effect)
    if row.state in ENDED:
        raise InvalidState(f"it is {STATES[row.state]} already")


def _started(tx: Transaction, rows: Sequence[TaskRow]) -> dict[str, str]:
    """Why some tasks do not count as unstarted, by id. A requeued parent has children before it runs."""
    started = {row.task_id: "somebody has claimed it" for row in rows if row.attempts}
    for row in rows:
        if row.pending_children and not row.attempts:
            under = tasks.numbered(tx, (one.serial for one in tx.all("unfinished_under", serial=row.serial)))
            if any(one.attempts for one in under.values()):
                started[row.task_id] = "one of its children has been claimed"
    return started
