"""define_schedule, schedules, run_schedule, remove_schedule."""

from __future__ import annotations

from typing import Any

import msgspec
from msgspec import UNSET, Raw
from msgspec.structs import replace

from tessera.access import grants
from tessera.access.grants import Caller
from tessera.core.canonical_json import canonical, json_text
from tessera.core.clock_and_chance import Runtime
from tessera.core.cron_syntax import reject_oversized_steps
from tessera.core.errors import InvalidRequest, NotFound
from tessera.core.limits import BRIEF_BYTES_MAX
from tessera.core.models import NULL, ListNames
from tessera.core.paging import page_of
from tessera.core.timestamps import rfc3339_or_none
from tessera.queue import briefs, tasks, unique_tasks
from tessera.queue.enqueue import queue_for
from tessera.queue.models import Enqueued, EnqueuedBefore
from tessera.schedules import making
from tessera.schedules.models import DefineSchedule, Schedule, ScheduleRef, Schedules
from tessera.schedules.rows import ScheduleRow
from tessera.schedules.slots import checked, next_slot
from tessera.storage.port import Transaction


def define_schedule(tx: Transaction, runtime: Runtime, caller: Caller, ask: DefineSchedule) -> Schedule:
    """Make tasks again and again from now on, or change a schedule that exists. One that was paused, or gets
    other times, begins with the next slot. Any other keeps the slots that are due. Tasks that were made stay.
    """
    grants.is_admin(caller)
    before: ScheduleRow | None = tx.one("schedule_named", name=ask.name)
    if before is not None:
        _is_covered(tx, caller, before)
    after = _changed(before, ask, runtime.now_us())
    spec = making.spec_of(after.task)
    briefs.accepted(spec.brief, "task.brief")
    unique_tasks.refuse_unclear(spec)
    after = replace(after, queue=queue_for(tx, caller, spec).queue)
    runtime.reach("define_schedule.read")

    tx.save("save_schedule", after)
    tx.event("schedule_defined", after.queue, key_id=caller.key_id, data=_named(after))
    runtime.reach("define_schedule.written")
    return _shown(after)


def schedules(tx: Transaction, runtime: Runtime, caller: Caller, ask: ListNames) -> Schedules:
    """A page of the schedules for the caller's queues, by name."""
    queues = tasks.all_covered(tx, caller)
    rows = tx.all("schedules_page", after=ask.after or "", queues=queues, limit=ask.limit + 1)
    page, after = page_of(rows, ask.limit, "name")
    return Schedules(schedules=[_shown(row) for row in page], next=after)


def run_schedule(tx: Transaction, runtime: Runtime, caller: Caller, ask: ScheduleRef) -> Enqueued:
    """Make a schedule's task now, beside its slots, also while it is paused. If the one before has not ended
    and the schedule skips slots then, nothing is made, and the answer names that task.
    """
    grants.is_admin(caller)
    row = _known(tx, caller, ask)
    made = making.plan(tx, runtime, caller, [making.Slots(row, [runtime.new_id(f"{row.name}:now_")])])
    if made.refusal is not None:
        raise made.refusal
    runtime.reach("run_schedule.read")
    if not made.new.tasks:
        return EnqueuedBefore(task_id=made.outcomes[0].row.last_task_id or "")

    made.write(tx, caller)
    runtime.reach("run_schedule.written")
    return Enqueued(task_id=made.new.task_ids[-1])


def remove_schedule(tx: Transaction, runtime: Runtime, caller: Caller, ask: ScheduleRef) -> Schedule:
    """Make no more tasks by a schedule. Those that were made stay."""
    grants.is_admin(caller)
    row = _known(tx, caller, ask)
    runtime.reach("remove_schedule.read")

    tx.write("remove_schedule", name=row.name, revision=row.revision)
    tx.event("schedule_removed", row.queue, key_id=caller.key_id, data=_named(row))
    runtime.reach("remove_schedule.written")
    return _shown(replace(row, next_at=None))


def _known(tx: Transaction, caller: Caller, ask: ScheduleRef) -> ScheduleRow:
    row: ScheduleRow | None = tx.one("schedule_named", name=ask.name)
    if row is None:
        raise NotFound(f"no schedule {ask.name}: tessera schedules list shows what there is")
    _is_covered(tx, caller, row)
    return row


def _is_covered(tx: Transaction, caller: Caller, row: ScheduleRow) -> None:
    grants.covers_queue(caller, tx.one("queue_numbered", queue=row.queue).name)


def _changed(before: ScheduleRow | None, ask: DefineSchedule, now: int) -> ScheduleRow:
    """A schedule with what is given."""
    if before is None:
        if ask.task == NULL:
            needs = "a task (queue, kind, brief), and cron or every_seconds"
            raise NotFound(f"no schedule {ask.name}: a new one needs {needs}")
        before = ScheduleRow(
            name=ask.name,
            revision=-1,
            queue=0,
            task="{}",
            cron=None,
            timezone="UTC",
            every_seconds=None,
            missed="last",
            overlap="wait",
            paused=0,
            settled_at=now,
            next_at=None,
            last_task_id=None,
        )
    times = making.times_of(before)
    if ask.cron is not None or ask.every_seconds is not None:
        times = replace(times, cron=ask.cron, every_seconds=ask.every_seconds)
    if ask.timezone is not UNSET:
        times = replace(times, timezone=ask.timezone)
    checked(times)
    if times.cron is not None and times.cron != before.cron:  # a stored expression stays valid
        reject_oversized_steps(times.cron)
    given: dict[str, Any] = {
        name: value for name in ("missed", "overlap", "paused") if (value := getattr(ask, name)) is not UNSET
    }
    if before.paused or times != making.times_of(before):
        given |= {"settled_at": now, "next_at": next_slot(times, now)}
    return replace(
        before,
        revision=before.revision + 1,
        task=_merged(before.task, ask.task),
        cron=times.cron,
        timezone=times.timezone,
        every_seconds=times.every_seconds,
        **given,
    )


def _merged(before: str, given: Raw) -> str:
    """A task's description with the fields that are given; null takes a field away."""
    if given == NULL:
        return before
    try:
        fields = msgspec.json.decode(given, type=dict[str, Raw])
    except msgspec.MsgspecError as error:
        raise InvalidRequest("task: must be an object with the fields of enqueue") from error
    fields = {**msgspec.json.decode(before, type=dict[str, Raw]), **fields}
    kept = {name: value for name, value in fields.items() if value != NULL}
    return canonical(Raw(msgspec.json.encode(kept)), "task", BRIEF_BYTES_MAX)


def _named(row: ScheduleRow) -> str:
    return json_text({"schedule": row.name})


def _shown(row: ScheduleRow) -> Schedule:
    return Schedule(
        name=row.name,
        task=Raw(row.task.encode()),
        cron=row.cron,
        timezone=row.timezone,
        every_seconds=row.every_seconds,
        missed=row.missed,
        overlap=row.overlap,
        paused=bool(row.paused),
        next_at=None if row.paused else rfc3339_or_none(row.next_at),
        last_task_id=row.last_task_id,
    )
