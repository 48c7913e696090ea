"""The `edit_tasks` operation, which changes tasks that are queued or waiting.

The previous values are saved in the `task_edits` table, so that an edit can be undone. A task's `brief` is
its input, and its `serial` is its row id. `passed_over` collects the skipped tasks, each with the reason.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence
from types import SimpleNamespace
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from tessera.access.grants import Caller, require_admin, require_effect_class, require_task_access
from tessera.core.canonical_json import json_text
from tessera.core.errors import Forbidden, InvalidRequest, InvalidState, TesseraError
from tessera.core.limits import SECOND_US
from tessera.core.models import NULL
from tessera.core.runtime import Runtime
from tessera.core.states import READY, STATE_WORDS, WAITING
from tessera.monitoring.triage.bulk_changes import each_allowed, new_id
from tessera.monitoring.triage.models import Edited, EditTasks
from tessera.monitoring.triage.rows import EditRow
from tessera.queue.lifecycle import handover
from tessera.queue.limits import resources, task_groups
from tessera.queue.rows import QueueRow, TaskRow
from tessera.queue.state import briefs, event_log, new_tasks, tasks, titles, transitions
from tessera.queue.waits import suspensions
from tessera.storage.port import Transaction

FIELDS: Final = ("queue", "priority", "delay_seconds", "cancel_after_seconds", "title")


class Edit(Struct, frozen=True):
    """A task's row before and after an edit.

    If the edit changes the task's input or title, `brief` and `title` hold the new values.
    """

    before: TaskRow
    after: TaskRow
    sha256: str | None = None
    brief: str | None = None
    title: str | None = None


def edit_tasks(tx: Transaction, runtime: Runtime, caller: Caller, request: EditTasks) -> Edited:
    """Change the input (`brief`), title, priority, queue, delay or deadline of ready and waiting tasks.

    Omitted fields stay unchanged. The response has a `change_id`, which you can pass as `undo` in a later
    request to revert the edit.

    Tasks that are leased or have ended are skipped. An undo also skips tasks that were edited again since.
    The response lists the reasons in `passed_over`.
    """
    require_admin(caller)
    brief = None if bytes(request.brief) == bytes(NULL) else briefs.accepted(request.brief, "brief")
    edited_fields = [name for name in FIELDS if getattr(request, name) is not None]
    if brief is not None:
        edited_fields.append("brief")
    if bool(edited_fields) == (request.undo is not None):
        raise InvalidRequest(
            f"specify either the fields to edit ({', '.join(FIELDS)}, brief) or a change id in `undo`, "
            "but not both"
        )
    change_id = request.change_id or new_id(tx, runtime)
    target_queue = None if request.queue is None else tasks.accessible_queue(tx, caller, request.queue)
    rows, passed_over = each_allowed(tx, caller, request.task_ids, _may_edit)
    if request.undo is None:
        edits = _with_time_to_start(
            [_edit(tx, request, row, target_queue, brief) for row in rows], passed_over
        )
    else:
        edits = _restored(tx, request.undo, rows, passed_over)
    edits = _where_allowed(tx, caller, edits, passed_over)
    unique_keys, key_conflicts = new_tasks.moved_keys(
        tx, [edit.after for edit in edits if edit.after.queue != edit.before.queue]
    )
    passed_over |= {
        task_id: f"{other} in that queue has the same unique key" for task_id, other in key_conflicts.items()
    }
    edits = [_with_turns(tx, edit) for edit in edits if edit.after.task_id not in key_conflicts]
    # A lane is a combination of queue, kind and effect class. Each needs a row before a task can be in it.
    lanes = tasks.missing_lanes(
        tx, {(edit.after.queue, edit.after.kind, edit.after.effect) for edit in edits}
    )
    missing_checks = task_groups.missing_checks(tx, [edit.after for edit in edits])
    moves = {edit.before.serial: _move_statements(tx, edit) for edit in edits}
    runtime.crash_point("edit_tasks.read")

    tasks.add_lanes(tx, lanes)
    task_groups.enable_checks(tx, missing_checks)
    data = json_text({"change": change_id, "edited": edited_fields})
    for edit in edits:
        _write(tx, edit, change_id, caller.key_id, moves[edit.before.serial])
        event_log.note(tx, "edited", edit.after, caller.key_id, data)
    for key in unique_keys:
        key.write(tx)
    _move_statistics(tx, [edit for edit in edits if edit.after.queue != edit.before.queue])
    runtime.crash_point("edit_tasks.written")
    return Edited(change_id=change_id, edited=[edit.after.task_id for edit in edits], passed_over=passed_over)


def _with_turns(tx: Transaction, edit: Edit) -> Edit:
    """Recompute a task's resources (`uses`) for the `turns_by` setting of its queue, which may be new."""
    task = edit.after
    if task.own_uses is not None:  # it is routed, and gets them when it returns
        return edit
    uses = resources.uses_in_queue(tx, tasks.queue_of(tx, task), task.uses, task.labels)
    return replace(edit, after=replace(task, uses=uses))


def _move_statistics(tx: Transaction, moved: list[Edit]) -> None:
    """Update the per-queue statistics (backlog size and LLM cost) for tasks that changed queue.

    Statistics are normally derived from the event log. The log does not record which queue a task left, so a
    move must update them directly.
    """
    if not moved:
        return
    net = Counter(edit.after.queue for edit in moved)
    net.subtract(edit.before.queue for edit in moved)
    changes = [SimpleNamespace(now=tx.now, queue=queue, tasks=number) for queue, number in net.items()]
    tx.save_all("move_backlog", changes)
    if claimed := [edit.after for edit in moved if edit.after.fencing_token]:
        tx.save_any("recount_jobs", claimed)


def _may_edit(caller: Caller, row: TaskRow) -> None:
    require_effect_class(caller, row.effect)
    if row.state not in (READY, WAITING):
        raise InvalidState(
            f"the task is {STATE_WORDS[row.state]}: only queued and waiting tasks can be edited"
        )


def _edit(
    tx: Transaction, request: EditTasks, row: TaskRow, target: QueueRow | None, brief: str | None
) -> Edit:
    """Plan the edit of one task.

    If the task's title was derived from its old input, derive a new title from the new input.
    """
    after = transitions.edited(
        row,
        tx.now,
        queue=row.queue if target is None else target.queue,
        priority=row.priority if request.priority is None else request.priority,
        not_before=_instant(tx, request.delay_seconds, row.not_before),
        cancel_at=_instant(tx, request.cancel_after_seconds, row.cancel_at),
    )
    title = titles.given(request.title)
    if brief is None and title is None:
        return Edit(row, after)
    old = briefs.intact(tx, row)
    text = brief or ("{}" if old is None else old.text)
    if title is None:
        stored = handover.stored_titles(tx, [row.serial]).get(row.serial, "")
        title = titles.of_brief(text) if old is None else titles.after_edit(stored, row.kind, old.text, text)
    if brief is None and old is None:
        return Edit(row, after)  # the next claim will report the damaged brief
    return Edit(row, after, briefs.digest(text), text, title)


def _with_time_to_start(edits: Sequence[Edit], passed_over: dict[str, str]) -> list[Edit]:
    """Return the valid edits: those that leave the task's deadline later than its earliest start.

    Each rejected edit is added to `passed_over`, with the reason.
    """
    for edit in edits:
        start = edit.after.not_before
        end = edit.after.cancel_at
        is_new = (start, end) != (edit.before.not_before, edit.before.cancel_at)
        if is_new and start is not None and end is not None and end <= start:
            passed_over[edit.after.task_id] = (
                "the task would be cancelled before its delay ends: specify a later deadline"
            )
    return [edit for edit in edits if edit.after.task_id not in passed_over]


def _instant(tx: Transaction, seconds: float | None, before: int | None) -> int | None:
    """Return the time `seconds` from now, as the new value of a task's start time or deadline.

    If `seconds` is 0, return None, which clears the field. If `seconds` is None, return the old value,
    `before`.
    """
    if seconds is None:
        return before
    return tx.now + int(seconds * SECOND_US) if seconds else None


def _restored(
    tx: Transaction, change_id: str, rows: Sequence[TaskRow], passed_over: dict[str, str]
) -> list[Edit]:
    """Return the edits that restore tasks to their values before the bulk edit `change_id`.

    Tasks that cannot be restored are added to `passed_over`, with the reason.
    """
    serials = json_text([row.serial for row in rows])
    previous: Mapping[int, EditRow] = {
        saved.serial: saved for saved in tx.all("edits_of_change", change_id=change_id, serials=serials)
    }
    suspended = suspensions.suspended(tx, previous)
    edits = []
    for row in rows:
        saved = previous.get(row.serial)
        if saved is None or saved.edited_since:
            reason = "edited again since, or already undone" if saved else "not edited by that change"
            passed_over[row.task_id] = reason
            continue
        # If the task was claimed after the edit, its `not_before` comes from a backoff or a release.
        claimed_since = saved.attempts not in (None, row.attempts)
        not_before = row.not_before if claimed_since else saved.not_before
        if row.serial in suspended:  # a message or an answer may have ended its wait, so never extend that
            not_before = min(not_before or 0, row.not_before or 0) or None
        after = transitions.edited(
            row,
            tx.now,
            queue=saved.queue,
            priority=saved.priority,
            not_before=not_before,
            cancel_at=saved.cancel_at,
        )
        sha256 = None if saved.brief is None else saved.sha256
        edits.append(Edit(row, after, sha256, saved.brief, saved.title))
    return edits


def _where_allowed(
    tx: Transaction, caller: Caller, edits: Sequence[Edit], passed_over: dict[str, str]
) -> list[Edit]:
    """Return the edits that the caller is allowed to make, and report the others in `passed_over`.

    To move a task, the caller needs access to the new queue. No task can move into or out of a tenant's
    private queue.
    """
    allowed = []
    for edit in edits:
        try:
            if edit.after.queue != edit.before.queue:
                source = tasks.queue_of(tx, edit.before)
                target = tasks.queue_of(tx, edit.after)
                if target.is_removed:
                    raise InvalidState("the task's previous queue was removed: edit the task instead")
                require_task_access(caller, target.name, edit.before.kind)
                if source.workspace_id is not None or target.workspace_id is not None:
                    raise Forbidden(
                        "tasks cannot move into or out of a queue that belongs to a workspace (a tenant)"
                    )
            allowed.append(edit)
        except TesseraError as error:
            passed_over[edit.before.task_id] = error.detail
    return allowed


def _move_statements(tx: Transaction, edit: Edit) -> tuple[str, ...]:
    """Return the names of the SQL statements that move a task's notes and questions to another queue."""
    if edit.after.queue == edit.before.queue:
        return ()
    attached = tx.one("has_handover", serial=edit.before.serial)
    needed = {"move_notes": attached.notes, "move_questions": attached.questions}
    return tuple(statement for statement, is_needed in needed.items() if is_needed)


def _write(tx: Transaction, edit: Edit, change_id: str, key_id: str | None, moves: tuple[str, ...]) -> None:
    before = edit.before
    after = edit.after
    tx.write(
        "keep_edit",
        change_id=change_id,
        serial=before.serial,
        key_id=key_id,
        now=tx.now,
        queue=before.queue,
        priority=before.priority,
        not_before=before.not_before,
        cancel_at=before.cancel_at,
        attempts=before.attempts,
        with_brief=int(edit.brief is not None),
    )
    if edit.brief is not None:
        tx.write("edit_brief", serial=after.serial, sha256=edit.sha256, brief=edit.brief, title=edit.title)
    tasks.edit(tx, before, after)
    for name in moves:
        tx.write(name, serial=after.serial, queue=after.queue)
