"""Apply the consequences of a task's end to its relatives.

- Its parent and its dependents (the *waiters*) stop waiting for it.
- Its unfinished descendants are cancelled, and so are the *parts* of it that its agent has delegated.

A transaction must finish all reads before its first write, so this takes two calls. Use `plan` and `write`
for tasks that become done or dead, and `plan_cancellation` and `write_cancellation` to cancel tasks.

Why: docs/decisions/team.md#the-store-cancels-delegated-parts
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable, Mapping, Sequence
from itertools import chain
from types import SimpleNamespace
from typing import Final

from msgspec import Struct, structs
from msgspec.structs import replace

from tessera.core.canonical_json import json_text
from tessera.core.states import CANCELLED, DEPENDENCIES, ENDED, FAILED, LEASED, READY
from tessera.core.task_addresses import ORIGIN, PART_CANCELLED, origin_of
from tessera.core.text import label_text
from tessera.queue.lifecycle import cleanup
from tessera.queue.limits import held_locks, reservations, task_groups
from tessera.queue.limits.rows import HeldLocks
from tessera.queue.parking import blocked_tasks
from tessera.queue.rows import Descendant, HeldBack, TaskRow
from tessera.queue.state import label_index, stored_jobs, tasks, transitions
from tessera.queue.waits import suspensions
from tessera.storage.port import Transaction

Cause = tuple[str, str]  # the id of the task whose ending cancels others, and the reason that they get
PARENT_ENDED: Final = "the parent task ended before this task"


class Waiter(Struct, frozen=True):
    """A waiting task, with counts of its children and dependencies that are now finishing."""

    task: TaskRow
    children: int
    dependencies: int
    wakes: bool | None = None  # for a suspended task: whether the groups that it waits for have ended
    ended: str | None = None  # for a suspended task: the serials of all finishing tasks, as JSON
    inherits: tuple[str, ...] = ()  # the ids of the dependencies that it takes over from cancelled tasks
    blocker: blocked_tasks.Blocker | None = None  # set if it needs one of them, which has failed


class Cancellation(Struct, frozen=True):
    """The planned changes to the relatives of tasks that are ending.

    The tasks in `family` will be cancelled. `waiters` are other tasks, which will stop waiting for them.
    """

    waiters: list[Waiter] = []
    roots: list[TaskRow] = []
    under: dict[int, list[Descendant]] = {}  # descendants by the root's serial
    branches: dict[Cause, list[Descendant]] = {}  # delegated parts, and the descendants of ended tasks
    family: dict[int, TaskRow | Descendant] = {}  # all of these by serial
    running: dict[int, int] = {}  # number of running model jobs by task serial
    cleanups: dict[int, cleanup.Cleanup] = {}  # by the cancelled task's serial
    reasons: dict[str, str] = {}  # by id, for roots that have their own; their descendants share it
    locks: dict[int, HeldLocks] = {}  # by the serial of the running task that keeps them


NONE: Final = Cancellation()


def plan(tx: Transaction, changed: Sequence[TaskRow], *, stops_jobs: bool = False) -> Cancellation:
    """Plan the changes to the relatives of the finished tasks in `changed`.

    `changed` must have the new row of every task that the caller saves, because these tasks may be related to
    each other. `stops_jobs` is true if the caller itself asks their model jobs to stop.
    """
    ended = [
        row
        for row in changed
        if (row.parent or row.dependents or row.pending_children) and row.state in ENDED
    ]
    if not ended:
        return NONE
    rows = {row.serial: row for row in changed}
    descendants = [
        ((parent.task_id, PARENT_ENDED), task)
        for parent in ended
        if parent.pending_children
        for task in tx.all("unfinished_under", serial=parent.serial)
    ]
    orphans: dict[int, TaskRow | Descendant] = {}
    branches = _add_branches(tx, orphans, descendants, rows)
    awaited = [row.serial for row in ended] + [task.serial for task in orphans.values() if task.dependents]
    waiters = []
    for waiter in _waiters_of(tx, awaited):
        task = rows.get(waiter.task.serial, waiter.task)
        if task.state not in ENDED and task.serial not in orphans:
            waiters.append(replace(waiter, task=task))
    if waiters:
        failed = {row.serial: row.state for row in ended if row.state in FAILED}
        waiters = _with_blockers(tx, waiters, failed | dict.fromkeys(orphans, CANCELLED))
    if not orphans:
        return Cancellation(waiters)
    running = stored_jobs.running(tx, [serial for serial in orphans if not (stops_jobs and serial in rows)])
    return Cancellation(
        waiters,
        branches=branches,
        family=orphans,
        running=running,
        cleanups=cleanup.plan_cleanups(tx, orphans),
        locks=held_locks.plan(tx, orphans.values()),
    )


def write(tx: Transaction, planned: Cancellation) -> None:
    """Cancel the unfinished descendants and their parts, and unblock the waiting tasks."""
    if planned.family:
        write_cancellation(tx, planned, PARENT_ENDED, None)
    elif planned.waiters:
        release_waiters(tx, planned.waiters)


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
    waiters = [task for task in _waiters_of(tx, awaited) if task.task.serial not in family]
    if waiters and any(row.pending_deps for row in roots):
        waiters = _with_inherited_dependencies(tx, waiters, named)
    return Cancellation(
        _with_blockers(tx, waiters, dict.fromkeys(awaited, CANCELLED)),
        roots,
        under,
        branches,
        family,
        stored_jobs.running(tx, ever_leased),
        cleanup.plan_cleanups(tx, family),
        locks=held_locks.plan(tx, family.values()),
    )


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
    cleanup.write_cleanups(tx, cleanups, reasons, key_id)
    stored_jobs.request_stop(tx, planned.running, planned.family, key_id)
    _pass_on_budget_questions(tx, planned.family.values())
    release_waiters(tx, planned.waiters)


def _waiters_of(tx: Transaction, serials: list[int]) -> list[Waiter]:
    """Return the tasks that are waiting for any task in `serials`, a list of task row numbers."""
    if not serials:
        return []
    ended = json_text(serials)
    held: list[HeldBack] = tx.all("awaiting", serials=ended)
    rows = tasks.numbered(tx, (row.serial for row in held))
    has_groups = any(row.is_suspended for row in held)
    woken = {row.value for row in tx.all("woken_by", serials=ended)} if has_groups else ()
    return [
        Waiter(rows[row.serial], row.children, row.dependencies, row.serial in woken, ended)
        if row.is_suspended
        else Waiter(rows[row.serial], row.children, row.dependencies)
        for row in held
    ]


def _with_blockers(tx: Transaction, waiters: list[Waiter], failed: dict[int, int]) -> list[Waiter]:
    """Note which of `waiters` need a failing task. `failed` has the new states of those tasks by serial."""
    blockers = blocked_tasks.blocked_by(tx, (each.task for each in waiters), failed) if failed else {}
    return (
        [replace(each, blocker=blockers.get(each.task.serial)) for each in waiters] if blockers else waiters
    )


def _with_inherited_dependencies(
    tx: Transaction, waiters: list[Waiter], cancelled: list[int]
) -> list[Waiter]:
    """Let the scheduled tasks among `waiters` take over the unfinished dependencies of cancelled tasks.

    A schedule's task depends only on the one before it, and must not overtake the earlier ones.
    """
    links = tx.all("inherited_dependencies", serials=json_text(cancelled))
    rows = tasks.numbered(tx, (link.dependency for link in links))
    inherited: dict[int, list[str]] = {}
    for link in links:
        inherited.setdefault(link.heir, []).append(rows[link.dependency].task_id)
    return [replace(each, inherits=tuple(inherited.get(each.task.serial, ()))) for each in waiters]


def release_waiters(tx: Transaction, waiters: list[Waiter]) -> None:
    """Decrease the number of unfinished children and dependencies of each task in `waiters`.

    A task that has nothing left to wait for becomes ready. One that needs a failed task is parked.
    """
    ended = None
    for waiter in waiters:
        task = waiter.task
        ended = ended or waiter.ended
        fewer = waiter.dependencies - len(waiter.inherits)
        after = transitions.resolved(task, tx.now, waiter.children, fewer, waiter.wakes)
        if waiter.blocker:
            blocked_tasks.park(tx, task, after, waiter.blocker)
        elif after.state == task.state:
            tasks.save(tx, after)
        else:
            event = "dependencies_met" if task.wait_reason == DEPENDENCIES else "parent_ready"
            tasks.move(tx, task, after, event, None)
    for heir in (waiter for waiter in waiters if waiter.inherits):
        tasks.link(tx, heir.task.task_id, heir.inherits)
        tx.write("count_dependencies", task_id=heir.task.task_id, added=len(heir.inherits))
    if ended is not None:
        tx.save_any("end_members", [SimpleNamespace(serials=ended)])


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


def _pass_on_budget_questions(tx: Transaction, cancelled: Iterable[TaskRow | Descendant]) -> None:
    """Move the cancelled tasks' questions about labels' budgets to tasks that still wait."""
    if serials := [task.serial for task in cancelled if task.labels]:
        move = SimpleNamespace(serials=json_text(serials), awaited=suspensions.FOR_BUDGET)
        tx.save_any("pass_budget_questions", [move])
