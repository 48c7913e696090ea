"""Define schedules, and create a task whenever one is due.

Due schedules are processed by the background maintenance job, and also whenever a worker claims a task.

A *slot* is one time at which a schedule is due. Each task's id contains the time of its slot, and task ids
are unique. Each slot therefore gets at most one task, even if several processes run the schedule or the wall
clock is set back.

Why: docs/decisions/schedules.md
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from itertools import chain
from typing import Any, Final

import msgspec
from msgspec import UNSET, Raw, Struct
from msgspec.structs import replace

from tessera.access.grants import OWNER, Caller, require_admin, require_queue_access
from tessera.core import task_addresses
from tessera.core.canonical_json import canonical, json_text
from tessera.core.cron_syntax import reject_oversized_steps
from tessera.core.errors import InvalidRequest, NotFound, TesseraError
from tessera.core.limits import BRIEF_BYTES_MAX, OVERDUE_BATCH_MAX, SECOND_US, WORKER_GONE_SECONDS
from tessera.core.models import NULL, ListNames, decode, initial_values
from tessera.core.paging import page_of
from tessera.core.runtime import Runtime
from tessera.core.states import ENDED, LEASED
from tessera.core.text import label_text
from tessera.core.timestamps import rfc3339, rfc3339_or_none
from tessera.queue import declared, enqueue
from tessera.queue.enqueue import queue_for
from tessera.queue.lifecycle.endings import Cancellation, plan_cancellation, write_cancellation
from tessera.queue.models import Enqueued, EnqueuedBefore, TaskSpec
from tessera.queue.rows import TaskRow
from tessera.queue.schedules.models import DefineSchedule, Schedule, ScheduleRef, Schedules
from tessera.queue.schedules.rows import ScheduleRow
from tessera.queue.schedules.slot_clock import LATE_US, wall_clock
from tessera.queue.schedules.slots import Times, checked, latest_slots, next_slot
from tessera.queue.state import briefs, new_tasks, removed_tasks, tasks
from tessera.storage.port import Transaction

MISSED_SLOTS_MAX: Final = 100  # missed slots that are enqueued together
_PAGE_CHARS_MAX: Final = 128 << 10  # total size of a page's task templates, excluding the last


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
    spec = validated_spec(after.task)
    after = replace(after, queue=queue_for(tx, caller, spec).queue)
    runtime.crash_point("define_schedule.read")

    tx.save("save_schedule", after)
    caller.record(tx, "schedule_defined", after.queue, schedule=after.name)
    runtime.crash_point("define_schedule.written")
    return _to_model(after)


def schedules(tx: Transaction, runtime: Runtime, caller: Caller, request: ListNames) -> Schedules:
    """List the schedules of the queues that the caller can access, sorted by name."""
    queues = tasks.accessible_queue_filter(tx, caller)
    rows = tx.all("schedules_page", after=request.after or "", queues=queues, limit=request.limit + 1)
    page, after = page_of(rows, request.limit, "name")
    return Schedules(schedules=[_to_model(row) for row in page], next=after)


def schedule(tx: Transaction, runtime: Runtime, caller: Caller, request: ScheduleRef) -> Schedule:
    """Return one schedule, for the web UI."""
    return _to_model(_get_schedule(tx, caller, request))


def run_schedule(tx: Transaction, runtime: Runtime, caller: Caller, request: ScheduleRef) -> Enqueued:
    """Enqueue a schedule's task now, in addition to the regular runs. This also works for a paused schedule.

    If `overlap` is `skip` and the previous task is unfinished, no task is created and the response identifies
    the previous task.
    """
    require_admin(caller)
    row = _get_schedule(tx, caller, request)
    planned = plan(tx, runtime, caller, [Slots(row, [runtime.new_id(f"{row.name}:now_")])])
    if planned.refusal is not None:
        raise planned.refusal
    runtime.crash_point("run_schedule.read")
    if not planned.new.tasks:
        return EnqueuedBefore(task_id=planned.outcomes[0].row.last_task_id or "")

    planned.write(tx, caller)
    runtime.crash_point("run_schedule.written")
    return Enqueued(task_id=planned.new.task_ids[-1])


def remove_schedule(tx: Transaction, runtime: Runtime, caller: Caller, request: ScheduleRef) -> Schedule:
    """Delete a schedule. The tasks that it has created are kept."""
    require_admin(caller)
    row = _get_schedule(tx, caller, request)
    runtime.crash_point("remove_schedule.read")

    tx.write("remove_schedule", name=row.name, revision=row.revision)
    caller.record(tx, "schedule_removed", row.queue, schedule=row.name)
    runtime.crash_point("remove_schedule.written")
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
            required = "a task (queue, kind, brief), and cron or every_seconds"
            raise NotFound(f"schedule {request.name} does not exist: to create it, specify {required}")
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
    times = _times_of(before)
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
    if before.paused or times != _times_of(before):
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


def process_due_schedules(queue: int, tx: Transaction, runtime: Runtime) -> int:
    """Create the tasks for one batch of due schedules in a queue. Return the number of new tasks."""
    now = wall_clock(runtime)
    due: list[ScheduleRow] = tx.all(
        "schedules_due",
        queue=queue,
        now=now,
        ahead=now + LATE_US,
        limit=OVERDUE_BATCH_MAX,
        chars=_PAGE_CHARS_MAX,
    )
    page: list[Slots] = []
    invalid: list[tuple[ScheduleRow, InvalidRequest]] = []
    room = OVERDUE_BATCH_MAX
    for row in due:
        try:
            times = checked(_times_of(row))
        except InvalidRequest as cause:  # for example, a time zone that is unknown on this machine
            invalid.append((row, cause))
            continue
        # The first 19 characters of the timestamp end with its whole seconds.
        task_ids = [f"{row.name}:{rfc3339(slot)[:19]}Z" for slot in _due_slots(row, times, now)]
        page.append(Slots(replace(row, settled_at=now, next_at=next_slot(times, now)), task_ids))
        room -= max(1, len(task_ids))
        if room <= 0:
            break
    named = [task_id for slots in page for task_id in slots.task_ids]
    existing = tasks.named(tx, named) | removed_tasks.named(tx, named)
    page = [
        Slots(entry.row, [task_id for task_id in entry.task_ids if task_id not in existing]) for entry in page
    ]
    planned = plan(tx, runtime, OWNER, _without_backlog(tx, queue, page))
    runtime.crash_point("settle_schedule.read")

    for row, error in invalid:
        tx.save("save_schedule", replace(row, revision=row.revision + 1, paused=1))
        data = {"schedule": row.name, "slots": [], "refusal": error.code}
        tx.event("slots_skipped", row.queue, data=json_text(data))
    planned.write(tx, OWNER)
    runtime.crash_point("settle_schedule.written")
    return len(planned.new.tasks)


def _without_backlog(tx: Transaction, queue: int, page: list[Slots]) -> list[Slots]:
    """Skip the slots of apps' schedules whose previous task waits for a function that no worker has."""
    unfinished = _unfinished(tx, [slots.row for slots in page if slots.task_ids])
    waiting = {name: task.kind for name, task in unfinished.items() if task.state != LEASED}
    if not waiting:
        return page
    announced = tx.all("kinds_of_workers", queue=queue, after=tx.now - WORKER_GONE_SECONDS * SECOND_US)
    if not all(row.value for row in announced):  # a worker takes every kind
        return page
    handled = {kind for row in announced for kind in msgspec.json.decode(row.value)}
    unserved = {name for name, kind in waiting.items() if kind not in handled}
    orphans = unserved and unserved & declared.schedule_names(tx)
    return [replace(slots, is_skipped=slots.row.name in orphans) for slots in page]


def _times_of(row: ScheduleRow) -> Times:
    """Return a schedule's cron expression, time zone and interval."""
    return Times(row.cron, row.timezone, row.every_seconds)


def _spec_of(task: str, task_id: str | None = None, depends_on: str | None = None) -> TaskSpec:
    """Build a task spec from a schedule's template. Raise `InvalidRequest` if the template is invalid."""
    try:
        spec = decode(task.encode(), TaskSpec)
    except InvalidRequest as error:
        raise InvalidRequest(f"task: {error.detail}") from error
    if spec.task_id is not None or spec.dependency_ids:
        raise InvalidRequest(
            "task: a scheduled task cannot have `task_id`, `needs`, `after` or `depends_on`: omit them"
        )
    if spec.sender is not UNSET or spec.recipient is not UNSET:
        raise InvalidRequest("task: a scheduled task cannot have a `sender` or `recipient`: omit them")
    return replace(spec, task_id=task_id, depends_on=[] if depends_on is None else [depends_on])


def validated_spec(task: str) -> TaskSpec:
    """Build a task spec from a schedule's task template, and validate it as `enqueue` would."""
    spec = _spec_of(task)
    briefs.accepted(spec.brief, "task.brief")
    label_text.encode(spec.labels)
    if not spec.labels.keys().isdisjoint(task_addresses.KEYS):
        raise InvalidRequest("task.labels: a scheduled task cannot have `tessera:` keys")
    new_tasks.validate_uniqueness(spec)
    return spec


class Slots(Struct, frozen=True):
    """A schedule, and the ids of the tasks that the schedule is about to create, oldest first."""

    row: ScheduleRow
    task_ids: list[str]
    is_skipped: bool = False


class ScheduleChanges(Struct, frozen=True):
    """The changes to save for one due schedule, apart from its new tasks.

    Depending on its `overlap` setting, a schedule that is still running may skip the new task or cancel the
    previous one.
    """

    row: ScheduleRow  # as it will be saved
    skipped: Sequence[str]  # ids of tasks that are not created
    replaced: int | None = None  # serial of the previous task, if the new one cancels it


class Plan(Struct, frozen=True):
    """The tasks to create and the rows to update for a batch of due schedules.

    `cancelled` holds the tasks to cancel. A schedule with `overlap="cancel"` cancels its previous task if
    that is still unfinished.
    """

    new: enqueue.NewTasks
    outcomes: list[ScheduleChanges]
    cancelled: Cancellation | None = None
    refusal: TesseraError | None = None  # why no task could be created; set only for a page of one schedule

    def write(self, tx: Transaction, caller: Caller) -> None:
        """Save the schedules and enqueue their new tasks.

        If a schedule's `overlap` is `cancel`, first cancel its previous, unfinished task.
        """
        if self.outcomes:
            tx.save_all("save_schedule", [outcome.row for outcome in self.outcomes])
        if self.cancelled is not None:
            successors = {outcome.replaced: outcome.row.last_task_id for outcome in self.outcomes}
            reasons = {
                root.task_id: f"replaced by {successors[root.serial]}" for root in self.cancelled.roots
            }
            write_cancellation(tx, replace(self.cancelled, reasons=reasons), "", caller.key_id)
        enqueue.add(tx, caller, self.new)
        for outcome in self.outcomes:
            if outcome.skipped:
                data = {"schedule": outcome.row.name, "slots": list(outcome.skipped)}
                if self.refusal is not None:
                    data["refusal"] = self.refusal.code
                caller.record(tx, "slots_skipped", outcome.row.queue, **data)


def plan(tx: Transaction, runtime: Runtime, caller: Caller, page: list[Slots]) -> Plan:
    """Work out which tasks to create for the due schedules in `page`, and which earlier runs to cancel.

    The plan may cover only the first few schedules. This happens if one of the new tasks cannot be enqueued,
    or if one schedule would cancel another schedule's task. The rest stay due, and a later call handles them.
    """
    unfinished = _unfinished(tx, [slots.row for slots in page if slots.task_ids])
    while True:
        try:
            planned = _plan_together(tx, runtime, caller, page, unfinished)
        except TesseraError as refusal:
            if len(page) <= 1:
                refused = [
                    ScheduleChanges(replace(entry.row, revision=entry.row.revision + 1), entry.task_ids)
                    for entry in page
                ]
                return Plan(enqueue.plan(tx, runtime, caller, []), refused, refusal=refusal)
        else:
            if len(page) <= 1 or not _interfere(planned, [unfinished.get(slots.row.name) for slots in page]):
                return planned
        page = page[: len(page) // 2]


def _plan_together(
    tx: Transaction, runtime: Runtime, caller: Caller, page: list[Slots], unfinished: Mapping[str, TaskRow]
) -> Plan:
    specs = [_specs(slots, unfinished.get(slots.row.name)) for slots in page]
    new = enqueue.plan(tx, runtime, caller, list(chain.from_iterable(specs)))
    created = {task.task_id for task in new.tasks}
    resulting_ids = iter(new.task_ids)  # with a unique key, this may be an existing task
    outcomes: list[ScheduleChanges] = []
    replaced: list[TaskRow] = []
    for slots, wanted in zip(page, specs, strict=True):
        row = slots.row
        before = unfinished.get(slots.row.name)
        last_task_id = row.last_task_id if before is None else before.task_id
        for _ in wanted:
            last_task_id = next(resulting_ids)
        after = replace(row, revision=row.revision + 1, last_task_id=last_task_id)
        outcome = ScheduleChanges(after, slots.task_ids[: len(slots.task_ids) - len(wanted)])
        if row.overlap == "cancel" and before is not None and wanted and wanted[-1].task_id in created:
            replaced.append(before)
            outcome = replace(outcome, replaced=before.serial)
        outcomes.append(outcome)
    return Plan(new, outcomes, plan_cancellation(tx, replaced) if replaced else None)


def _specs(slots: Slots, before: TaskRow | None) -> list[TaskSpec]:
    """Return the specs of the tasks to create for a due schedule.

    `before` is the schedule's previous task, if it is still unfinished. With `overlap="skip"`, no task is
    created while `before` is unfinished. With `overlap="wait"`, the new tasks run after it.
    """
    row = slots.row
    wanted = [] if slots.is_skipped else slots.task_ids
    if row.overlap in ("skip", "cancel"):  # one task at a time, so keep only the last slot
        wanted = [] if row.overlap == "skip" and before is not None else wanted[-1:]
    specs: list[TaskSpec] = []
    previous = before.task_id if row.overlap == "wait" and before is not None else None
    for task_id in wanted:
        specs.append(_spec_of(row.task, task_id, previous))
        previous = task_id if row.overlap == "wait" else None
    return specs


def _interfere(planned: Plan, unfinished: list[TaskRow | None]) -> bool:
    """Return True if `planned` cancels a task that belongs to more than one schedule.

    These schedules must then be planned separately. Two schedules can share a task if they use the same
    `unique_key`.
    """
    if planned.cancelled is None:
        return False
    affected = [task for task in unfinished if task is not None and task.serial in planned.cancelled.family]
    return len(affected) != len({task.serial for task in planned.cancelled.roots})


def _unfinished(tx: Transaction, rows: list[ScheduleRow]) -> dict[str, TaskRow]:
    """Find the schedules whose previous task has not ended. Return those tasks, keyed by schedule name.

    Schedules that allow overlapping tasks are omitted.
    """
    previous = [(row.name, row.last_task_id) for row in rows if row.last_task_id and row.overlap != "allow"]
    if not previous:
        return {}
    newest = {
        entry.name: entry.task_id
        for entry in tx.all("unfinished_of_schedules", schedules=json_text(previous))
    }
    task_rows = tasks.tasks_by_id(tx, list(newest.values())) if newest else {}
    return {
        name: task
        for name, task_id in newest.items()
        if (task := task_rows.get(task_id)) is not None and task.state not in ENDED
    }


def _due_slots(row: ScheduleRow, times: Times, now: int) -> list[int]:
    """Return the scheduled times for which a task should be created now.

    For times that are more than a minute in the past, the schedule's `missed` setting decides whether to
    catch up.
    """
    if row.settled_at <= now + LATE_US:
        slots = latest_slots(times, row.settled_at, now, MISSED_SLOTS_MAX)
    else:  # the clock was set back, so slots repeat; those that already have a task keep it
        slots = latest_slots(times, now - LATE_US, now, MISSED_SLOTS_MAX) or latest_slots(times, 0, now, 1)
    if row.missed == "all":
        return slots
    in_time = [slot for slot in slots if now - slot <= LATE_US]
    return in_time if row.missed == "none" else in_time or slots[-1:]
