"""Whoever settles what is due makes the tasks of the slots that have come: the reaper, and every claim.

A slot's task has the slot in its id. So a slot has one task, however many look at the schedule, and however
often the wall clock passes the slot.

Why: docs/decisions/schedules.md
"""

from __future__ import annotations

from collections.abc import Sequence

from msgspec import Struct
from msgspec.structs import replace

from tessera.access.grants import OWNER, Caller
from tessera.core.canonical_json import json_text
from tessera.core.clock_and_chance import Runtime
from tessera.core.errors import InvalidRequest, TesseraError
from tessera.core.limits import MISSED_SLOTS_MAX
from tessera.core.models import decode
from tessera.core.states import ENDED
from tessera.core.timestamps import rfc3339
from tessera.queue import enqueue, removed_tasks, tasks
from tessera.queue.cancel import Cancellation, carry_out, plan_cancellation
from tessera.queue.enqueue import NewTasks
from tessera.queue.models import TaskSpec
from tessera.queue.rows import TaskRow
from tessera.schedules.rows import ScheduleRow
from tessera.schedules.slot_clock import LATE_US, wall_clock
from tessera.schedules.slots import Times, checked, latest_slots, next_slot
from tessera.storage.port import Transaction


def settle_schedule(queue: int, tx: Transaction, runtime: Runtime) -> int:
    """Make the tasks of a queue's first schedule that has a slot to settle. Returns how many."""
    now = wall_clock(runtime)
    row: ScheduleRow | None = tx.one("schedule_due", queue=queue, now=now, ahead=now + LATE_US)
    if row is None:
        return 0
    try:
        times = checked(times_of(row))
    except InvalidRequest as refusal:  # such as a time zone that this machine does not know
        runtime.reach("settle_schedule.read")
        tx.save("save_schedule", replace(row, revision=row.revision + 1, paused=1))
        data = {"schedule": row.name, "slots": [], "refusal": refusal.code}
        tx.event("slots_skipped", row.queue, data=json_text(data))
        return 0
    task_ids = [f"{row.name}:{rfc3339(slot)[:19]}Z" for slot in _chosen(row, times, now)]
    there = tasks.named(tx, task_ids) | removed_tasks.named(tx, task_ids)
    made = plan(tx, runtime, OWNER, row, [task_id for task_id in task_ids if task_id not in there])
    after = replace(
        row, revision=row.revision + 1, settled_at=now, next_at=next_slot(times, now),
        last_task_id=made.last_task_id,
    )  # fmt: skip
    runtime.reach("settle_schedule.read")

    tx.save("save_schedule", after)
    made.write(tx, OWNER, row)
    runtime.reach("settle_schedule.written")
    return len(made.new.tasks)


def times_of(row: ScheduleRow) -> Times:
    """When a schedule's slots are."""
    return Times(row.cron, row.timezone, row.every_seconds)


def spec_of(task: str, task_id: str | None = None, depends_on: str | None = None) -> TaskSpec:
    """The task to enqueue that a schedule describes. Refuses a description that is none."""
    try:
        spec = decode(task.encode(), TaskSpec)
    except InvalidRequest as refusal:
        raise InvalidRequest(f"task: {refusal.detail}") from refusal
    if spec.task_id is not None or spec.depends_on:
        raise InvalidRequest("task: task_id and depends_on are for the schedule to give")
    return replace(spec, task_id=task_id, depends_on=[] if depends_on is None else [depends_on])


class Made(Struct, frozen=True):
    """What a schedule is about to make, and what becomes of the task that it made before."""

    new: NewTasks
    last_task_id: str | None
    cancelled: Cancellation | None = None
    skipped: Sequence[str] = ()  # ids of tasks that are not made
    refusal: TesseraError | None = None  # why none could be made

    def write(self, tx: Transaction, caller: Caller, row: ScheduleRow) -> None:
        """Make it so."""
        if self.cancelled is not None:
            reason = f"{self.new.task_ids[0]} takes its place"
            carry_out(tx, self.cancelled, reason, caller.key_id)
        enqueue.add(tx, caller, self.new)
        if self.skipped:
            data = {"schedule": row.name, "slots": list(self.skipped)}
            if self.refusal is not None:
                data["refusal"] = self.refusal.code
            tx.event("slots_skipped", row.queue, key_id=caller.key_id, data=json_text(data))


def plan(tx: Transaction, runtime: Runtime, caller: Caller, row: ScheduleRow, task_ids: list[str]) -> Made:
    """What a schedule makes under some new ids, in their order."""
    before = _unfinished(tx, row) if task_ids else None
    wanted = task_ids
    if row.overlap in ("skip", "cancel"):  # one at a time, so of several slots the last
        wanted = [] if row.overlap == "skip" and before is not None else task_ids[-1:]
    skipped = task_ids[: len(task_ids) - len(wanted)]
    specs: list[TaskSpec] = []
    previous = before.task_id if row.overlap == "wait" and before is not None else None
    try:
        for task_id in wanted:
            specs.append(spec_of(row.task, task_id, previous))
            previous = task_id if row.overlap == "wait" else None
        new = enqueue.plan(tx, runtime, caller, specs)
    except TesseraError as refusal:
        nothing = enqueue.plan(tx, runtime, caller, [])
        return Made(nothing, row.last_task_id, skipped=task_ids, refusal=refusal)
    cancelled = None
    if row.overlap == "cancel" and before is not None and new.tasks:
        cancelled = plan_cancellation(tx, [before])
    last_task_id = row.last_task_id if before is None else before.task_id
    return Made(new, new.task_ids[-1] if new.task_ids else last_task_id, cancelled, skipped)


def _unfinished(tx: Transaction, row: ScheduleRow) -> TaskRow | None:
    """The task that a schedule's next one would overlap, if that matters to it."""
    if row.last_task_id is None or row.overlap == "allow":
        return None
    found = tx.one("unfinished_of_schedule", task_id=row.last_task_id, beginning=f"{row.name}:")
    task: TaskRow | None = None if found is None else tx.one("task_named", task_id=found.value)
    return None if task is None or task.state in ENDED else task


def _chosen(row: ScheduleRow, times: Times, now: int) -> list[int]:
    """The slots that get a task now. One is missed if it is later than a minute."""
    if row.settled_at <= now + LATE_US:
        slots = latest_slots(times, row.settled_at, now, MISSED_SLOTS_MAX)
    else:  # the clock was put back, and slots come again; those that have a task keep it
        slots = latest_slots(times, now - LATE_US, now, MISSED_SLOTS_MAX) or latest_slots(times, 0, now, 1)
    if row.missed == "all":
        return slots
    in_time = [slot for slot in slots if now - slot <= LATE_US]
    return in_time if row.missed == "none" else in_time or slots[-1:]
