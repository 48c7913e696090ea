"""Interval schedules. Cron expressions only compute slots differently and have their own tests."""

from __future__ import annotations

from typing import Any

from tests.system.model.expect import Fields
from tests.system.model.spec.entities import SECOND, Refused, Schedule, Task, wire_time
from tests.system.model.spec.state import Model, operation
from tests.system.model.spec.tasks import add_task

LATE = 60 * SECOND  # a slot that is processed later than this counts as missed
SLOTS_MAX = 100  # that get a task in one pass


@operation
def define_schedule(model: Model, name: str, task: dict[str, Any] | None = None, **settings: Any) -> Fields:
    schedule = model.schedules.get(name)
    if schedule is None and (task is None or "every_seconds" not in settings):
        raise Refused("invalid_request", "not_found")
    before = None if schedule is None else (schedule.every_seconds, schedule.paused)
    if schedule is None:
        schedule = model.schedules[name] = Schedule({}, 0)
    schedule.task = {key: value for key, value in (schedule.task | (task or {})).items() if value is not None}
    vars(schedule).update(settings)
    if before != (schedule.every_seconds, schedule.paused):
        schedule.next_slot = _slot_after(schedule, model.wall)
    return schedule_view(name, schedule)


@operation
def remove_schedule(model: Model, name: str) -> Fields:
    _schedule(model, name)
    del model.schedules[name]
    return Fields(name=name)


@operation
def run_schedule(model: Model, name: str) -> str:
    return _run(model, _schedule(model, name), model.observed.result)


def process_slots(model: Model, queue: str) -> None:
    """Create the tasks for the due slots of a queue's schedules."""
    wall = model.wall // SECOND * SECOND
    for name, schedule in sorted(model.schedules.items()):
        if schedule.paused or schedule.task["queue"] != queue or schedule.next_slot > wall:
            continue
        due = range(schedule.next_slot, wall + 1, schedule.every_seconds * SECOND)
        due = due[-SLOTS_MAX:]
        missed = [slot for slot in due if wall - slot > LATE]
        timely = due[len(missed) :]
        late = {"none": [], "last": [] if timely else missed[-1:], "all": missed}
        slots = [*late[schedule.missed], *timely]
        model.reach("a schedule misses slots", missed)
        for slot in slots[-1:] if schedule.overlap in ("skip", "cancel") else slots:
            task_id = f"{name}:{wire_time(slot)[:19]}Z"
            if task_id not in model.tasks and task_id not in model.removed:
                # A task that holds the unique key counts as the slot's task.
                schedule.last_task_id = _run(model, schedule, task_id)
        schedule.next_slot = _slot_after(schedule, wall)


def _run(model: Model, schedule: Schedule, task_id: str) -> str:
    previous = _unfinished(model, model.tasks.get(schedule.last_task_id))
    spec = dict(schedule.task)
    if holder := model.key_holder(spec["queue"], spec.get("unique_key")):
        return previous.task_id if previous and schedule.overlap == "skip" else holder.task_id
    if previous:
        model.reach(f"a schedule overlaps with {schedule.overlap}")
        model.reach("a schedule overlaps a requeued task", previous.requeued_from)
        if schedule.overlap == "skip":
            return previous.task_id
        if schedule.overlap == "cancel":
            model.cancel(previous)
            model.unblock()
        elif schedule.overlap == "wait":
            spec["depends_on"] = [previous.task_id]
    add_task(model, spec, task_id).scheduled = True
    schedule.last_task_id = task_id
    return task_id


def _unfinished(model: Model, task: Task | None) -> Task | None:
    """Follow requeues, and from a cancelled task to the one it waited for, to an unfinished task."""
    while task is not None:
        task = model.current(task)
        if not task.ended:
            return task
        task = (
            task.dependencies[0]
            if task.state == "cancelled" and task.scheduled and task.dependencies
            else None
        )
    return None


def _schedule(model: Model, name: str) -> Schedule:
    if name not in model.schedules:
        raise Refused("not_found")
    return model.schedules[name]


def _slot_after(schedule: Schedule, instant: int) -> int:
    interval = schedule.every_seconds * SECOND
    return (instant // interval + 1) * interval


def schedule_view(name: str, schedule: Schedule) -> Fields:
    return Fields(
        name=name,
        task=Fields(schedule.task),
        every_seconds=schedule.every_seconds,
        missed=schedule.missed,
        overlap=schedule.overlap,
        paused=schedule.paused,
        next_at=None if schedule.paused else wire_time(schedule.next_slot),
    )
