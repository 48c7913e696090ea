"""The `cancel` operation, which ends a task, its unfinished descendants and their delegated parts.

Why: docs/decisions/team.md#the-store-cancels-delegated-parts
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from itertools import chain

from msgspec import Struct, structs

from tessera.core.canonical_json import json_text
from tessera.core.states import CANCELLED, ENDED, LEASED, READY
from tessera.core.task_addresses import ORIGIN, PART_CANCELLED, origin_of
from tessera.core.text import label_text
from tessera.queue.finishing import dependencies
from tessera.queue.limits import budget_questions, held_locks, reservations, task_groups
from tessera.queue.limits.rows import HeldLocks
from tessera.queue.rows import Descendant, TaskRow
from tessera.queue.state import label_index, stored_jobs, tasks, transitions
from tessera.queue.waits import cleanup
from tessera.storage.port import Transaction

Cause = tuple[str, str]  # the id of the task whose ending cancels others, and the reason that they get


class Cancellation(Struct, frozen=True):
    """A planned cancellation.

    The tasks in `family` will be cancelled. `waiters` are other tasks, which will stop waiting for them.
    """

    waiters: list[dependencies.Waiter] = []
    roots: list[TaskRow] = []
    under: dict[int, list[Descendant]] = {}  # descendants by the root's serial
    branches: dict[Cause, list[Descendant]] = {}  # delegated parts, and the descendants of ended tasks
    family: dict[int, TaskRow | Descendant] = {}  # all of these by serial
    running: dict[int, int] = {}  # number of running model jobs by task serial
    cleanups: dict[int, cleanup.Cleanup] = {}  # by the cancelled task's serial
    reasons: dict[str, str] = {}  # by id, for roots that have their own; their descendants share it
    locks: dict[int, HeldLocks] = {}  # by the serial of the running task that keeps them


def plan_cancellation(tx: Transaction, rows: Sequence[TaskRow]) -> Cancellation:
    """Plan the cancellation of unfinished tasks, their descendants and their delegated parts.

    If `rows` contains both a task and its descendant, only the ancestor goes into the plan's `roots`. The
    descendant is cancelled along with it.
    """
    under = {
        row.serial: tx.all("unfinished_under", serial=row.serial) if row.children else [] for row in rows
    }
    below = {task.serial for descendants in under.values() for task in descendants}
    roots = [row for row in rows if row.serial not in below]
    family: dict[int, TaskRow | Descendant] = {
        task.serial: task for row in roots for task in (row, *under[row.serial])
    }
    branches = _add_branches(tx, family, _parts_of(tx, family.values()), {})
    # Skip needless lookups: a descendant's parent is cancelled too, a part has none, and a task that was
    # never leased has no model jobs.
    named = [row.serial for row in roots]
    awaited = sorted({*named, *(task.serial for task in family.values() if task.dependents)})
    ever_leased = sorted({*named, *(task.serial for task in family.values() if task.fencing_token)})
    waiters = [task for task in dependencies._waiters_of(tx, awaited) if task.task.serial not in family]
    if waiters and any(row.pending_deps for row in roots):
        waiters = dependencies._with_inherited_dependencies(tx, waiters, named)
    return Cancellation(
        dependencies._with_blockers(tx, waiters, dict.fromkeys(awaited, CANCELLED)),
        roots,
        under,
        branches,
        family,
        stored_jobs.running(tx, ever_leased),
        cleanup.plan(tx, family),
        locks=held_locks.plan(tx, family.values()),
    )


def _add_branches(
    tx: Transaction,
    family: dict[int, TaskRow | Descendant],
    found: list[tuple[Cause, Descendant]],
    changed: Mapping[int, TaskRow],
) -> dict[Cause, list[Descendant]]:
    """Add the tasks in `found` to `family`, then their parts, and so on. Return the added tasks by cause.

    `changed` has the rows that the caller saves before the cancellation, which may end some of the tasks.
    """
    branches: dict[Cause, list[Descendant]] = {}
    while found:
        added = []
        for cause, task in found:
            state = changed.get(task.serial, task).state
            if state not in ENDED and task.serial not in family:
                added.append(structs.replace(task, state=state))
                family[task.serial] = added[-1]
                branches.setdefault(cause, []).append(added[-1])
        found = _parts_of(tx, added)
    return branches


def _parts_of(tx: Transaction, cancelled: Collection[TaskRow | Descendant]) -> list[tuple[Cause, Descendant]]:
    """Return the unfinished tasks that were delegated for `cancelled`, and their unfinished descendants."""
    held = [task for task in cancelled if task.fencing_token]  # only a holder delegates
    if not held:
        return []
    causes = {origin_of(task.task_id): (task.task_id, PART_CANCELLED.format(task.task_id)) for task in held}
    # A part is newer than its task. A forged label therefore cannot reach a parent that cancels its children.
    oldest = min(task.serial for task in held)
    rows = tx.all("unfinished_parts", origins=json_text([*causes]), key=ORIGIN, after=oldest)
    return [(causes[row.origin], row) for row in rows]


def write_cancellation(
    tx: Transaction, planned: Cancellation, reason: str, key_id: str | None, **data: object
) -> None:
    """Cancel the tasks in `planned`, and unblock the tasks that were waiting for them."""
    reasons: dict[int, str] = {}  # by serial
    for row in planned.roots:
        own_reason = reasons[row.serial] = planned.reasons.get(row.task_id, reason)
        before = structs.replace(row, uses=None) if row.serial in planned.locks else row  # frees nothing
        tasks.move(tx, before, transitions.cancelled(row, tx.now, own_reason), "cancelled", key_id, **data)
        if planned.under[row.serial]:
            descendants = {(row.task_id, own_reason): planned.under[row.serial]}
            reasons |= _cancel_all(tx, key_id, descendants, {}, planned.locks)
    if planned.branches:
        reasons |= _cancel_all(tx, key_id, planned.branches, data, planned.locks)
    held_locks.keep(tx, planned.locks.values())
    cleanups = [planned.cleanups[serial] for serial in reasons if serial in planned.cleanups]
    cleanup.write(tx, cleanups, reasons, key_id)
    stored_jobs.request_stop(tx, planned.running, planned.family, key_id)
    budget_questions._pass_on_budget_questions(tx, planned.family.values())
    dependencies.release_waiters(tx, planned.waiters)


def _cancel_all(
    tx: Transaction,
    key_id: str | None,
    branches: dict[Cause, list[Descendant]],
    data: dict[str, object],
    keeping_locks: Collection[int],
) -> dict[int, str]:
    """Cancel descendants or parts with bulk statements, and return their reasons by serial.

    A part's event also gets `data`, so that undoing a bulk change restores it, and with it its descendants.
    """
    reasons: dict[int, str] = {}
    for (root, reason), branch in branches.items():
        serials = [task.serial for task in branch]
        tx.write("cancel_tasks", serials=json_text(serials), reason=reason, now=tx.now)
        reasons |= dict.fromkeys(serials, reason)
        of_descendant = json_text({"under": root})
        for task in branch:
            is_part = data and label_text.value_of(task.labels, ORIGIN)
            own = json_text({"under": root, **data}) if is_part else of_descendant
            token = task.fencing_token or None
            tx.event("cancelled", task.queue, task.task_id, task.worker, token, key_id, own)
    under = list(chain.from_iterable(branches.values()))
    label_index.save(tx, under, CANCELLED)
    if leased := [task for task in under if task.state == LEASED]:
        tx.write("end_leases", serials=json_text([task.serial for task in leased]))
        task_groups.freed(tx, [task for task in leased if task.serial not in keeping_locks])
    reservations.withdraw(tx, [task for task in under if task.state == READY and task.uses])
    for (queue, state), number in Counter((task.queue, task.state) for task in under).items():
        tx.count(queue, state, CANCELLED, number)
    return reasons
