"""edit_tasks: change tasks that wait for their turn, before somebody claims them.

What a change takes away is kept, so that it can be undone: see `task_edits`.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Final

from msgspec import Struct

from tessera.access import grants
from tessera.access.grants import Caller
from tessera.core.canonical_json import json_text
from tessera.core.clock_and_chance import Runtime
from tessera.core.errors import Forbidden, InvalidRequest, InvalidState, TesseraError
from tessera.core.limits import SECOND_US
from tessera.core.models import NULL
from tessera.core.states import READY, STATES, WAITING
from tessera.limits import task_groups
from tessera.queue import briefs, event_log, handover, tasks, titles, transitions, unique_tasks
from tessera.queue.rows import QueueRow, TaskRow
from tessera.storage.port import Transaction
from tessera.triage.changing import each_allowed, new_id
from tessera.triage.models import Edited, EditTasks
from tessera.triage.rows import EditRow

TERMS: Final = ("queue", "priority", "delay_seconds", "cancel_after_seconds", "title")


class Edit(Struct, frozen=True):
    """A task before and after it is edited, and its new brief and title if these change."""

    before: TaskRow
    after: TaskRow
    sha256: str | None = None
    brief: str | None = None
    title: str | None = None


class Kept(Struct, frozen=True):
    """What a change takes away from a task."""

    change_id: str
    serial: int
    key_id: str | None
    now: int
    queue: int
    priority: int
    not_before: int | None
    cancel_at: int | None
    attempts: int
    with_brief: int


def edit_tasks(tx: Transaction, runtime: Runtime, caller: Caller, ask: EditTasks) -> Edited:
    """Give tasks that are ready or waiting another brief, title, priority, queue, delay or end; what is left
    out stays. Or, with `undo`, give them back what an earlier change has taken away. Passed over is a task
    that somebody holds, that has ended, or that was edited again since; `passed_over` says why.
    """
    grants.is_admin(caller)
    brief = None if bytes(ask.brief) == bytes(NULL) else briefs.accepted(ask.brief, "brief")
    given = [name for name in TERMS if getattr(ask, name) is not None] + ["brief"] * (brief is not None)
    if bool(given) == (ask.undo is not None):
        raise InvalidRequest(f"give what to change ({', '.join(TERMS)}, brief), or the change to undo")
    change_id = ask.change_id or new_id(tx, runtime)
    target = None if ask.queue is None else _target(tx, caller, ask.queue)
    rows, passed_over = each_allowed(tx, caller, ask.task_ids, _may_edit)
    if ask.undo is None:
        edits = _with_time_to_start([_edit(tx, ask, row, target, brief) for row in rows], passed_over)
    else:
        edits = _restored(tx, ask.undo, rows, passed_over)
    edits = _where_allowed(tx, caller, edits, passed_over)
    keys, taken = unique_tasks.moved(tx, [one.after for one in edits if one.after.queue != one.before.queue])
    passed_over |= {task_id: f"{other} has its unique key in that queue" for task_id, other in taken.items()}
    edits = [one for one in edits if one.after.task_id not in taken]
    lanes = tasks.missing_lanes(tx, {(one.after.queue, one.after.kind, one.after.effect) for one in edits})
    unlimited = task_groups.unlimited(tx, [one.after for one in edits])
    told = {one.before.serial: _with_queue(tx, one) for one in edits}
    runtime.reach("edit_tasks.read")

    tasks.add_lanes(tx, lanes)
    task_groups.limit(tx, unlimited)
    said = json_text({"change": change_id, "edited": given})
    for one in edits:
        _write(tx, one, change_id, caller.key_id, told[one.before.serial])
        event_log.note(tx, "edited", one.after, caller.key_id, said)
    for key in keys:
        key.write(tx)
    runtime.reach("edit_tasks.written")
    return Edited(change_id=change_id, edited=[one.after.task_id for one in edits], passed_over=passed_over)


def _may_edit(caller: Caller, row: TaskRow) -> None:
    grants.holds_effect(caller, row.effect)
    if row.state not in (READY, WAITING):
        raise InvalidState(f"it is {STATES[row.state]}: only what waits for its turn can be edited")


def _target(tx: Transaction, caller: Caller, name: str) -> QueueRow:
    queue = tasks.queue_known(tx, caller, name)
    grants.covers_queue(caller, name)
    return queue


def _edit(tx: Transaction, ask: EditTasks, row: TaskRow, target: QueueRow | None, brief: str | None) -> Edit:
    """What becomes of one task. A title that the old brief gave goes with that brief."""
    after = transitions.edited(
        row,
        tx.now,
        queue=row.queue if target is None else target.queue,
        priority=row.priority if ask.priority is None else ask.priority,
        not_before=_instant(tx, ask.delay_seconds, row.not_before),
        cancel_at=_instant(tx, ask.cancel_after_seconds, row.cancel_at),
    )
    title = titles.given(ask.title)
    if brief is None and title is None:
        return Edit(row, after)
    old = briefs.intact(tx, row)
    text = brief or ("{}" if old is None else old.text)
    if title is None:
        shown = handover.title_of(tx, row)
        is_own = old is not None and shown not in (titles.of_brief(old.text), row.kind)
        title = shown if is_own else titles.of_brief(text)
    if brief is None and old is None:
        return Edit(row, after)  # its damaged brief is left for the claim that finds it
    return Edit(row, after, briefs.digest(text), text, title)


def _with_time_to_start(edits: Sequence[Edit], passed_over: dict[str, str]) -> list[Edit]:
    """Those that leave their tasks a moment between the delay and the end."""
    for one in edits:
        start, end = one.after.not_before, one.after.cancel_at
        is_new = (start, end) != (one.before.not_before, one.before.cancel_at)
        if is_new and start is not None and end is not None and end <= start:
            passed_over[one.after.task_id] = (
                "it would be cancelled before its delay is over: give a later end"
            )
    return [one for one in edits if one.after.task_id not in passed_over]


def _instant(tx: Transaction, seconds: float | None, before: int | None) -> int | None:
    """An instant so long from now; none for 0, and the one before if nothing was said."""
    if seconds is None:
        return before
    return tx.now + int(seconds * SECOND_US) if seconds else None


def _restored(
    tx: Transaction, change_id: str, rows: Sequence[TaskRow], passed_over: dict[str, str]
) -> list[Edit]:
    """The tasks as they were before a change."""
    serials = json_text([row.serial for row in rows])
    kept: Mapping[int, EditRow] = {
        one.serial: one for one in tx.all("edits_of_change", change_id=change_id, serials=serials)
    }
    edits = []
    for row in rows:
        one = kept.get(row.serial)
        if one is None or one.edited_since:
            why = "it was edited again since, or this is undone" if one else "that change has not edited it"
            passed_over[row.task_id] = why
            continue
        claimed_since = one.attempts not in (None, row.attempts)  # then a backoff or release set its start
        after = transitions.edited(
            row,
            tx.now,
            queue=one.queue,
            priority=one.priority,
            not_before=row.not_before if claimed_since else one.not_before,
            cancel_at=one.cancel_at,
        )
        sha256 = None if one.brief is None else one.sha256
        edits.append(Edit(row, after, sha256, one.brief, one.title))
    return edits


def _where_allowed(
    tx: Transaction, caller: Caller, edits: Sequence[Edit], passed_over: dict[str, str]
) -> list[Edit]:
    """Those that may be where they would go. The tasks of a workspace stay in their queue."""
    allowed = []
    for one in edits:
        try:
            if one.after.queue != one.before.queue:
                here, there = tasks.queue_of(tx, one.before), tasks.queue_of(tx, one.after)
                grants.covers_task(caller, there.name, one.before.kind)
                if here.workspace_id is not None or there.workspace_id is not None:
                    raise Forbidden("a workspace's queue keeps its tasks, and takes no others")
            allowed.append(one)
        except TesseraError as refusal:
            passed_over[one.before.task_id] = refusal.detail
    return allowed


def _with_queue(tx: Transaction, edit: Edit) -> tuple[str, ...]:
    """The statements by which what was said about a task goes with it to another queue."""
    if edit.after.queue == edit.before.queue:
        return ()
    told = tx.one("told_of_task", serial=edit.before.serial)
    return ("move_notes",) * bool(told.notes) + ("move_questions",) * bool(told.questions)


def _write(tx: Transaction, edit: Edit, change_id: str, key_id: str | None, moves: tuple[str, ...]) -> None:
    before, after = edit.before, edit.after
    kept = Kept(
        change_id,
        before.serial,
        key_id,
        tx.now,
        before.queue,
        before.priority,
        before.not_before,
        before.cancel_at,
        before.attempts,
        int(edit.brief is not None),
    )
    tx.save("keep_edit", kept)
    if edit.brief is not None:
        tx.write("edit_brief", serial=after.serial, sha256=edit.sha256, brief=edit.brief, title=edit.title)
    tasks.edit(tx, before, after)
    for name in moves:
        tx.write(name, serial=after.serial, queue=after.queue)
