"""Requeue, cancel or dismiss many tasks at once. Each bulk change gets an id, which is used to undo it.

A bulk change may span many transactions. Its only record is the event log, where each of its events carries
the change id. The id encodes the start time, so an undo knows where in the log to begin searching.

To requeue a task is to retry it as a new task, its *successor*. A *dead* task has failed permanently, and to
dismiss it is to mark it as needing no attention.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial
from operator import attrgetter
from typing import Final

import msgspec

from tessera.access.grants import (
    Caller,
    may_start,
    require_admin,
    require_effect_class,
    require_task_access,
    sees_queue,
)
from tessera.core.canonical_json import json_text
from tessera.core.errors import InvalidState, NotFound, TesseraError
from tessera.core.limits import EVENTS_SEARCHED_MAX, REASON_BYTES_MAX
from tessera.core.names import EVENT_NUMBER
from tessera.core.runtime import Runtime
from tessera.core.states import DEAD, ENDED, FAILED, STATE_WORDS
from tessera.core.text import text_sizes
from tessera.monitoring.triage.models import (
    AskChange,
    CancelledTasks,
    CancelTasks,
    Change,
    Dismissed,
    DismissTasks,
    HandledFailure,
    Requeued,
    RequeueTasks,
)
from tessera.queue import cancel
from tessera.queue.lifecycle.endings import plan_cancellation, write_cancellation
from tessera.queue.lineage.requeue import Succession
from tessera.queue.lineage.selection import Selection, check_mode
from tessera.queue.rows import EventRow, TaskRow
from tessera.queue.state import event_log, tasks, transitions
from tessera.queue.state.event_log import first_event_at, next_event_seq
from tessera.storage.port import Transaction

DISMISSED: Final = "dismissed: it needs nobody"


def requeue_tasks(tx: Transaction, runtime: Runtime, caller: Caller, request: RequeueTasks) -> Requeued:
    """Retry dead or cancelled tasks by creating a new copy of each. The originals keep their state.

    A task is skipped if it was already requeued or cannot be requeued. The response's `passed_over` field
    gives the reason for each skipped task.
    """
    require_admin(caller)
    change_id = request.change_id or new_id(tx, runtime)
    rows, passed_over = each_allowed(tx, caller, request.task_ids, _may_requeue)
    check_mode(request.from_scratch, request.from_failure, request.on_change)
    selection = Selection(
        tx, runtime, caller, rows, from_failure=request.from_failure, is_preview=request.preview
    )
    for row in sorted(rows, key=attrgetter("serial")):
        if successor := selection.continued_as(row):
            passed_over[row.task_id] = f"already requeued as {successor}"
            continue
        try:
            selection.add(row, from_scratch=request.from_scratch)
        except TesseraError as error:
            passed_over[row.task_id] = error.detail
    if request.downstream:
        selection.add_downstream(rows)
    if request.preview:
        return _preview(change_id, selection)
    selection.add_needed_children()
    succession = Succession(tx, selection, request.on_change)
    warnings = selection.warnings()
    runtime.crash_point("requeue_tasks.read")

    succession.write(tx, caller.key_id, change=change_id)
    runtime.crash_point("requeue_tasks.written")
    new_ids = selection.new_ids
    named = {row.task_id: new_ids[row.task_id] for row in rows if row.task_id in new_ids}
    return Requeued(change_id, named | new_ids, passed_over | selection.refused, warnings or msgspec.UNSET)


def _preview(change_id: str, selection: Selection) -> Requeued:
    failed = selection.failed_prerequisites()
    selection.add_needed_children()
    handled = [HandledFailure(**failure._asdict()) for failure in selection.handled.values()]
    return Requeued(change_id, {}, {}, failed_prerequisites=failed, handled_failures=handled or msgspec.UNSET)


def cancel_tasks(tx: Transaction, runtime: Runtime, caller: Caller, request: CancelTasks) -> CancelledTasks:
    """Cancel tasks and their unfinished descendants in one transaction.

    A task that cannot be cancelled is skipped. The response's `passed_over` field gives the reason for each
    skipped task.
    """
    require_admin(caller)
    text_sizes.check_text_size(request.reason, "reason", REASON_BYTES_MAX)
    change_id = request.change_id or new_id(tx, runtime)
    rows, passed_over = each_allowed(tx, caller, request.task_ids, partial(_may_cancel, tx))
    if request.unstarted:
        passed_over |= _started(tx, rows)
        rows = [row for row in rows if row.task_id not in passed_over]
    planned = plan_cancellation(tx, rows)
    runtime.crash_point("cancel_tasks.read")

    write_cancellation(tx, planned, request.reason, caller.key_id, change=change_id)
    runtime.crash_point("cancel_tasks.written")
    return CancelledTasks(
        change_id=change_id,
        cancelled=[row.task_id for row in rows],
        descendants=len(planned.family) - len(rows),
        passed_over=passed_over,
    )


def dismiss_tasks(tx: Transaction, runtime: Runtime, caller: Caller, request: DismissTasks) -> Dismissed:
    """Mark dead tasks as needing no attention.

    The tasks stay dead, but are no longer reported as unresolved failures. A task that is not dead is
    skipped. The response's `passed_over` field gives the reason for each skipped task.
    """
    require_admin(caller)
    change_id = request.change_id or new_id(tx, runtime)
    rows, passed_over = each_allowed(tx, caller, request.task_ids, _may_dismiss)
    data = json_text({"change": change_id, "dismissed": request.dismissed})
    runtime.crash_point("dismiss_tasks.read")

    for row in rows:
        tasks.save(tx, transitions.dismissed(row, DISMISSED if request.dismissed else None))
        event_log.note(tx, "dismissed", row, caller.key_id, data)
    runtime.crash_point("dismiss_tasks.written")
    return Dismissed(change_id=change_id, dismissed=[row.task_id for row in rows], passed_over=passed_over)


def change(tx: Transaction, runtime: Runtime, caller: Caller, request: AskChange) -> Change:
    """List the tasks affected by a bulk change: a requeue, cancel, dismissal or edit.

    `tessera tasks undo` uses the list to reverse the change. Cancelled tasks are listed oldest first, so that
    an undo can requeue each one after its dependencies. The tasks are found in the event log, and each call
    searches up to 500,000 events.
    """
    require_admin(caller)
    last_seq = tx.one("last_seq").value or 0
    # Characters 2 to 16 of a change id are its start time in hexadecimal (see `new_id`).
    first = request.beyond or first_event_at(tx, int(request.change_id[2:17], 16), last_seq)
    until = first + EVENTS_SEARCHED_MAX
    rows: list[EventRow] = tx.all(
        "events_of_change", first=first, until=until, pattern=f'%"change":"{request.change_id}"%'
    )
    visible = [row for row in rows if row.queue is not None and sees_queue(caller, row.queue)]
    requeued = {
        str(msgspec.json.decode(row.data or "")["requeued_from"]): str(row.task_id)
        for row in visible
        if row.type == EVENT_NUMBER["requeued"]
    }
    cancelled = [str(row.task_id) for row in visible if row.type == EVENT_NUMBER["cancelled"]]
    serials = {task_id: task.serial for task_id, task in tasks.named(tx, cancelled).items()}
    return Change(
        change_id=request.change_id,
        requeued=requeued,
        cancelled=sorted(cancelled, key=lambda task_id: serials.get(task_id, 0)),
        dismissed=[
            str(row.task_id)
            for row in visible
            if row.type == EVENT_NUMBER["dismissed"] and msgspec.json.decode(row.data or "")["dismissed"]
        ],
        next=next_event_seq(tx, until),
        edited=[str(row.task_id) for row in visible if row.type == EVENT_NUMBER["edited"]],
    )


def new_id(tx: Transaction, runtime: Runtime) -> str:
    """Return a new id for a bulk change, such as a bulk cancel. The id encodes the current time."""
    return f"c_{tx.now:015x}{runtime.new_id('')[-8:]}"


def each_allowed(
    tx: Transaction, caller: Caller, task_ids: list[str], check: Callable[[Caller, TaskRow], None]
) -> tuple[list[TaskRow], dict[str, str]]:
    """Load the tasks that the caller may access and that pass `check`.

    Returns those tasks, and the reason for skipping each of the other tasks, keyed by task id.
    """
    known = tasks.tasks_by_id(tx, task_ids)
    rows: list[TaskRow] = []
    passed_over: dict[str, str] = {}
    for task_id in dict.fromkeys(task_ids):
        row = known.get(task_id)
        try:
            if row is None or not tasks.is_visible(tx, caller, row):
                raise NotFound("the task does not exist")
            require_task_access(caller, tasks.queue_of(tx, row).name, row.kind)
            check(caller, row)
            rows.append(row)
        except TesseraError as error:
            passed_over[task_id] = error.detail
    return rows, passed_over


def _may_requeue(caller: Caller, row: TaskRow) -> None:
    may_start(caller, row.effect)
    if row.state not in FAILED:
        raise InvalidState(f"the task is {STATE_WORDS[row.state]}, not failed or cancelled")


def _may_dismiss(caller: Caller, row: TaskRow) -> None:
    if row.state != DEAD:
        raise InvalidState(f"the task is {STATE_WORDS[row.state]}, not failed")


def _may_cancel(tx: Transaction, caller: Caller, row: TaskRow) -> None:
    require_effect_class(caller, row.effect)
    if row.state in ENDED:
        raise InvalidState(f"the task is already {STATE_WORDS[row.state]}")
    cancel.require_not_moving(tx, row)


def _started(tx: Transaction, rows: Sequence[TaskRow]) -> dict[str, str]:
    """Find the tasks that have started. Map each task's id to a reason, such as "a worker has claimed it".

    A task also counts as started if one of its unfinished descendants has been claimed.
    """
    started = {row.task_id: "a worker has claimed it" for row in rows if row.attempts}
    for row in rows:
        if row.pending_children and not row.attempts:  # a requeued parent has children before its first run
            descendants = tasks.numbered(
                tx, (child.serial for child in tx.all("unfinished_under", serial=row.serial))
            )
            if any(child.attempts for child in descendants.values()):
                started[row.task_id] = "one of its children has been claimed"
    return started
