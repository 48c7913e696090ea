"""cancel: end a task that is to be done no more, and everything under it."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence

from msgspec import Struct

from tessera.access import grants
from tessera.access.grants import Caller
from tessera.core import text_sizes
from tessera.core.canonical_json import json_text
from tessera.core.clock_and_chance import Runtime
from tessera.core.errors import InvalidState
from tessera.core.limits import REASON_BYTES_MAX
from tessera.core.states import CANCELLED, ENDED, LEASED, READY, STATES
from tessera.limits import reservations, task_groups
from tessera.queue import cancelled_jobs, dependencies, tasks, transitions
from tessera.queue.dependencies import Waiter
from tessera.queue.models import Cancel, TaskView
from tessera.queue.rows import Descendant, TaskRow
from tessera.storage.port import Transaction


class Cancellation(Struct, frozen=True):
    """Tasks that are about to be cancelled, all that is unfinished under them, and whatever that moves."""

    roots: list[TaskRow]
    under: dict[int, list[Descendant]]  # by the root's serial
    family: dict[int, TaskRow | Descendant]  # all of them, by serial
    waiters: list[Waiter]
    running: dict[int, int]  # model jobs by the task's serial


def cancel(tx: Transaction, runtime: Runtime, caller: Caller, ask: Cancel) -> TaskView:
    """Cancel a task that has not ended, and its unfinished descendants, in one transaction. Tasks that waited
    for one of them count it as ended. Their running model jobs are asked to stop.
    """
    text_sizes.refuse_longer(ask.reason, "reason", REASON_BYTES_MAX)
    task = tasks.known(tx, caller, ask.task_id)
    grants.covers_task(caller, tasks.queue_of(tx, task).name, task.kind)
    grants.holds_effect(caller, task.effect)
    if task.state in ENDED:
        raise InvalidState(f"the task is {STATES[task.state]} already")
    planned = plan_cancellation(tx, [task])
    view = tasks.view(tx, caller, transitions.cancelled(task, tx.now, ask.reason))
    runtime.reach("cancel.read")

    carry_out(tx, planned, ask.reason, caller.key_id)
    runtime.reach("cancel.written")
    return view


def plan_cancellation(tx: Transaction, rows: Sequence[TaskRow]) -> Cancellation:
    """What ends with some tasks that have not ended. One that is under another goes with that one."""
    under = {row.serial: tx.all("unfinished_under", serial=row.serial) for row in rows}
    below = {one.serial for several in under.values() for one in several}
    roots = [row for row in rows if row.serial not in below]
    family: dict[int, TaskRow | Descendant] = {one.serial: one for row in roots for one in under[row.serial]}
    # A descendant's parent ends with it, and one that was never leased has no model job.
    named = [row.serial for row in roots]
    awaited = sorted([*named, *(one.serial for one in family.values() if one.dependents)])
    begun = sorted([*named, *(one.serial for one in family.values() if one.fencing_token)])
    family |= {row.serial: row for row in roots}
    waiters = [one for one in dependencies.awaiting_any(tx, awaited) if one.task.serial not in family]
    return Cancellation(roots, under, family, waiters, cancelled_jobs.running(tx, begun))


def carry_out(
    tx: Transaction, planned: Cancellation, reason: str, key_id: str | None, **data: object
) -> None:
    """Cancel the tasks, and all that is unfinished under them."""
    for row in planned.roots:
        tasks.move(tx, row, transitions.cancelled(row, tx.now, reason), "cancelled", key_id, **data)
        if planned.under[row.serial]:
            _cancel_under(tx, key_id, planned.under[row.serial], reason, root=row.task_id)
    cancelled_jobs.ask_to_stop(tx, planned.running, planned.family, key_id)
    dependencies.release(tx, planned.waiters)


def _cancel_under(
    tx: Transaction, key_id: str | None, under: list[Descendant], reason: str, root: str
) -> None:
    """Descendants are cancelled by sets, whatever their number; each gets its own event, like a move's."""
    tx.write("cancel_tasks", serials=json_text([one.serial for one in under]), reason=reason, now=tx.now)
    if leased := [one.serial for one in under if one.state == LEASED]:
        tx.write("end_leases", serials=json_text(leased))
        task_groups.freed(tx, [one for one in under if one.state == LEASED])
    reservations.withdraw(tx, [one for one in under if one.state == READY])
    for (queue, state), number in Counter((one.queue, one.state) for one in under).items():
        tx.count(queue, state, CANCELLED, number)
    data = json_text({"under": root})
    for one in under:
        token = one.fencing_token or None
        tx.event("cancelled", one.queue, one.task_id, one.worker, token, key_id, data)
