"""Operations that define, list, run and remove schedules."""

from __future__ import annotations

from typing import Any

import msgspec
from msgspec import UNSET, Raw
from msgspec.structs import replace

from tessera.access.grants import Caller, require_admin, require_queue_access
from tessera.core.canonical_json import canonical
from tessera.core.errors import InvalidRequest, NotFound
from tessera.core.initial_values import initial_values
from tessera.core.limits import BRIEF_BYTES_MAX
from tessera.core.models import NULL, ListNames
from tessera.core.operations.paging import page_of
from tessera.core.runtime import Runtime
from tessera.core.times.cron_syntax import reject_oversized_steps
from tessera.core.times.timestamps import rfc3339_or_none
from tessera.queue.creating.enqueue import queue_for
from tessera.queue.models import Enqueued, EnqueuedBefore
from tessera.queue.schedules import due_slots
from tessera.queue.schedules.models import DefineSchedule, Schedule, ScheduleRef, Schedules
from tessera.queue.schedules.rows import ScheduleRow
from tessera.queue.schedules.slots import checked, next_slot
from tessera.queue.state import tasks
from tessera.storage.port import Transaction


def define_schedule(tx: Transaction, runtime: Runtime, caller: Caller, request: DefineSchedule) -> Schedule:
    """Create a schedule that enqueues a task repeatedly, or update an existing schedule.

    Changing the timing, or updating a paused schedule, discards any missed runs. Tasks that already exist are
    not affected.
    """
    require_admin(caller)
    before: ScheduleRow | None = tx.one("schedule_named", name=request.name)
    if before is not None:
        _check_access(tx, caller, before)
    after = _changed(before, request, runtime.now_us())
    spec = due_slots.validated_spec(after.task)
    after = replace(after, queue=queue_for(tx, caller, spec).queue)
    runtime.reach("define_schedule.read")

    tx.save("save_schedule", after)
    caller.record(tx, "schedule_defined", after.queue, schedule=after.name)
    runtime.reach("define_schedule.written")
    return _to_model(after)


def schedules(tx: Transaction, runtime: Runtime, caller: Caller, request: ListNames) -> Schedules:
    """List the schedules of the queues that the caller can access, sorted by name."""
    queues = tasks.all_covered(tx, caller)
    rows = tx.all("schedules_page", after=request.after or "", queues=queues, limit=request.limit + 1)
    page, after = page_of(rows, request.limit, "name")
    return Schedules(schedules=[_to_model(row) for row in page], next=after)


def run_schedule(tx: Transaction, runtime: Runtime, caller: Caller, request: ScheduleRef) -> Enqueued:
    """Enqueue a schedule's task now, in addition to the regular runs. This also works for a paused schedule.

    If `overlap` is `skip` and the previous task is unfinished, no task is created and the response identifies
    the previous task.
    """
    require_admin(caller)
    row = _get_schedule(tx, caller, request)
    planned = due_slots.plan(
        tx, runtime, caller, [due_slots.Slots(row, [runtime.new_id(f"{row.name}:now_")])]
    )
    if planned.refusal is not None:
        raise planned.refusal
    runtime.reach("run_schedule.read")
    if not planned.new.tasks:
        return EnqueuedBefore(task_id=planned.outcomes[0].row.last_task_id or "")

    planned.write(tx, caller)
    runtime.reach("run_schedule.written")
    return Enqueued(task_id=planned.new.task_ids[-1])


def remove_schedule(tx: Transaction, runtime: Runtime, caller: Caller, request: ScheduleRef) -> Schedule:
    """Delete a schedule. The tasks that it has created are kept."""
    require_admin(caller)
    row = _get_schedule(tx, caller, request)
    runtime.reach("remove_schedule.read")

    tx.write("remove_schedule", name=row.name, revision=row.revision)
    caller.record(tx, "schedule_removed", row.queue, schedule=row.name)
    runtime.reach("remove_schedule.written")
    return _to_model(replace(row, next_at=None))


def _get_schedule(tx: Transaction, caller: Caller, request: ScheduleRef) -> ScheduleRow:
    row: ScheduleRow | None = tx.one("schedule_named", name=request.name)
    if row is None:
        raise NotFound(f"schedule {request.name} does not exist: see tessera schedules list")
    _check_access(tx, caller, row)
    return row


def _check_access(tx: Transaction, caller: Caller, row: ScheduleRow) -> None:
    require_queue_access(caller, tx.one("queue_numbered", queue=row.queue).name)


def _changed(before: ScheduleRow | None, request: DefineSchedule, now: int) -> ScheduleRow:
    """Return a schedule's row with the request's settings applied.

    If `before` is None, start from the defaults.
    """
    if before is None:
        if request.task == NULL:
            needs = "a task (queue, kind, brief), and cron or every_seconds"
            raise NotFound(f"schedule {request.name} does not exist: to create it, specify {needs}")
        before = ScheduleRow(
            name=request.name,
            revision=-1,
            queue=0,
            task="{}",
            cron=None,
            every_seconds=None,
            settled_at=now,
            next_at=None,
            last_task_id=None,
            **initial_values(DefineSchedule),
        )
    times = due_slots.times_of(before)
    if request.cron is not None or request.every_seconds is not None:
        times = replace(times, cron=request.cron, every_seconds=request.every_seconds)
    if request.timezone is not UNSET:
        times = replace(times, timezone=request.timezone)
    checked(times)
    if times.cron is not None and times.cron != before.cron:  # expressions that are already stored stay valid
        reject_oversized_steps(times.cron)
    changes: dict[str, Any] = {
        name: value
        for name in ("missed", "overlap", "paused")
        if (value := getattr(request, name)) is not UNSET
    }
    if before.paused or times != due_slots.times_of(before):
        changes |= {"settled_at": now, "next_at": next_slot(times, now)}
    return replace(
        before,
        revision=before.revision + 1,
        task=_merged(before.task, request.task),
        cron=times.cron,
        timezone=times.timezone,
        every_seconds=times.every_seconds,
        **changes,
    )


def _merged(before: str, changes: Raw) -> str:
    """Merge fields into a task template. A null value removes the field."""
    if changes == NULL:
        return before
    try:
        fields = msgspec.json.decode(changes, type=dict[str, Raw])
    except msgspec.MsgspecError as error:
        raise InvalidRequest("task: must be a JSON object with fields such as `queue` and `brief`") from error
    fields = {**msgspec.json.decode(before, type=dict[str, Raw]), **fields}
    merged = {name: value for name, value in fields.items() if value != NULL}
    return canonical(Raw(msgspec.json.encode(merged)), "task", BRIEF_BYTES_MAX)


def _to_model(row: ScheduleRow) -> Schedule:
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
