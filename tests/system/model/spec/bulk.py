"""Bulk changes and their undo. The reasons in `passed_over` are free text, so only the ids are compared."""

from __future__ import annotations

from typing import Any

from tests.system.model.expect import Fields
from tests.system.model.spec.entities import Change, Edit, Refused, Task, after
from tests.system.model.spec.lineage import requeue_many
from tests.system.model.spec.state import Model, operation


def _record(model: Model, **done: Any) -> str:
    change_id = (model.observed.result or {}).get("change_id")
    model.changes[change_id] = Change(model.now, **done)
    return change_id


def _existing(model: Model, task_ids: list[str]) -> list[Task]:
    return [model.tasks[task_id] for task_id in dict.fromkeys(task_ids) if task_id in model.tasks]


@operation
def cancel_tasks(model: Model, task_ids: list[str], reason: str, unstarted: bool = False) -> Fields:
    named, everything = _cancel(model, task_ids, reason, unstarted)
    _record(model, cancelled=[task_id for task_id in named if not _has_ancestor(model.tasks[task_id], named)])
    return Fields(
        cancelled=sorted(named),
        descendants=len(everything) - len(named),
        passed_over=sorted(set(task_ids) - set(named)),
    )


def _started(task: Task) -> bool:
    return any(member.attempts for member in (task, *task.unfinished_descendants()))


def _has_ancestor(task: Task, task_ids: list[str]) -> bool:
    return task.parent is not None and (
        task.parent.task_id in task_ids or _has_ancestor(task.parent, task_ids)
    )


def _cancel(model: Model, task_ids: list[str], reason: str, unstarted: bool) -> tuple[list[str], list[str]]:
    """Return the ids of the named tasks that were cancelled, and those ids together with the descendants."""
    tasks = [
        task for task in _existing(model, task_ids) if not task.ended and not (unstarted and _started(task))
    ]
    everything = [member for task in tasks if not task.ended for member in model.cancel(task, reason)]
    model.unblock()
    return [task.task_id for task in tasks], [task.task_id for task in everything]


@operation
def dismiss_tasks(model: Model, task_ids: list[str], dismissed: bool = True) -> Fields:
    changed = _dismiss(model, task_ids, dismissed)
    _record(model, dismissed=changed if dismissed else [])
    return Fields(dismissed=sorted(changed), passed_over=sorted(set(task_ids) - set(changed)))


def _dismiss(model: Model, task_ids: list[str], dismissed: bool) -> list[str]:
    tasks = [task for task in _existing(model, task_ids) if task.state == "dead"]
    for task in tasks:
        task.dismissed = dismissed
    return [task.task_id for task in tasks]


@operation
def edit_tasks(
    model: Model,
    task_ids: list[str],
    delay_seconds: float | None = None,
    cancel_after_seconds: float | None = None,
    **values: Any,
) -> Fields:
    if delay_seconds is not None:
        values["not_before"] = after(model.now, delay_seconds) if delay_seconds else None
    if cancel_after_seconds is not None:
        values["cancel_at"] = after(model.now, cancel_after_seconds) if cancel_after_seconds else None
    if not values:
        raise Refused("invalid_request")
    if "queue" in values:
        model.queue(values["queue"])
    edited = {}
    for task in _existing(model, task_ids):
        previous = {name: getattr(task, name) for name in values}
        saves_brief = "brief" in values or ("title" in values and not task.damaged)
        was_damaged = task.damaged if saves_brief else None
        saved = previous, task.attempts, task.not_before, was_damaged
        if _edit(model, task, values):
            edited[task.task_id] = saved
    change_id = _record(model, edited=list(edited))
    for task_id, saved in edited.items():
        model.tasks[task_id].edits.append(Edit(change_id, *saved))
    return Fields(edited=sorted(edited), passed_over=sorted(set(task_ids) - set(edited)))


def _edit(model: Model, task: Task, values: dict[str, Any]) -> bool:
    """Apply an edit and return True, or return False if the task must be skipped."""
    new = vars(task) | values
    if task.state not in ("ready", "waiting"):
        return False
    start = new["not_before"]
    end = new["cancel_at"]
    if start and end and end <= start and (start, end) != (task.not_before, task.cancel_at):
        return False
    if new["queue"] != task.queue:
        if model.holds_key(task) and model.key_holder(new["queue"], task.unique.key):
            return False
        task.former_queues.add(task.queue)
        model.reach("a task with resources moves to another queue", task.uses or task.alone)
    vars(task).update(values)
    task.claimable_at = None
    task.wanted_at = 0
    task.damaged &= "brief" not in values
    return True


@operation
def undo_change(model: Model, change_id: str) -> Fields:
    change = model.changes[change_id]
    cancelled, _ = _cancel(model, list(change.requeued.values()), f"undone: {change_id}", unstarted=True)
    requeued = requeue_many(model, change.cancelled)
    recalled = _dismiss(model, change.dismissed, dismissed=False)
    restored = [
        task.task_id for task in _existing(model, change.edited) if _undo_edit(model, task, change_id)
    ]
    model.reach("a requeue is undone", cancelled)
    model.reach("a cancellation is undone", requeued)
    model.reach("an edit is undone", restored)
    return Fields(
        cancelled=sorted(cancelled), requeued=requeued, recalled=sorted(recalled), restored=sorted(restored)
    )


def _undo_edit(model: Model, task: Task, change_id: str) -> bool:
    index = [edit.change_id for edit in task.edits].index(change_id)
    edit = task.edits[index]
    later = task.edits[index + 1 :]
    listed = task.task_id in (model.observed.result or {}).get("restored", ())
    if edit.undone:  # a second undo changes nothing, but may list the task
        return listed
    # Later edits prevent the undo. If together they changed nothing, the store may ignore them.
    before_later = {name: value for edit in reversed(later) for name, value in edit.previous.items()}
    if not all(each.undone for each in later) and not (listed and vars(task) | before_later == vars(task)):
        return False
    values = dict(edit.previous)
    if task.suspended_in == task.attempts == edit.attempts:  # its wait may have ended since
        values["not_before"] = min(edit.not_before or 0, task.not_before or 0) or None
    edit.undone = _edit(model, task, values)
    if edit.undone:
        for ignored in later:
            ignored.undone = True
        if edit.was_damaged is not None:
            task.damaged = edit.was_damaged
    return edit.undone
