"""Apply the consequences of a task's end to the tasks that are related to it.

- Its parent and its dependents (the *waiters*) stop waiting for it.
- Its unfinished descendants are cancelled. A cancelled task also takes its *parts* with it: the separate
  tasks that its agent has delegated, which name it in a label.

A transaction must finish all reads before its first write, so this takes two calls. Use `plan` and `write`
for tasks that become done or dead (failed for good), and `plan_cancellation` and `write_cancellation` to
cancel tasks. A task's *serial* is its row number, and a *model job* is the record of one of its LLM calls.

A durable task that is cancelled, or dies of crashes, ends immediately, so its `finally` blocks run in a
separate *clean-up task*. That task gets a copy of the recorded steps, followed by a step that tells the
worker how the task has ended.

Why: docs/decisions/team.md#the-store-cancels-delegated-parts
Why: docs/decisions/waits.md#clean-up-is-a-separate-task
"""

from __future__ import annotations

import hashlib
from collections import Counter
from collections.abc import Collection, Iterable, Mapping, Sequence
from itertools import chain
from types import SimpleNamespace
from typing import Final

from msgspec import Struct, structs
from msgspec.structs import replace

from tessera.core import needs, task_addresses
from tessera.core.canonical_json import json_text, step_hash
from tessera.core.limits import SECOND_US, STEP_OVERHEAD_BYTES, TITLE_CHARS_MAX
from tessera.core.names import CLEANUP_PREFIX
from tessera.core.states import CANCELLED, DEAD, DEPENDENCIES, ENDED, FAILED, LEASED, READY
from tessera.core.task_addresses import ORIGIN, PART_CANCELLED, origin_of
from tessera.core.text import label_text
from tessera.queue.limits import held_locks, reservations, task_groups
from tessera.queue.limits.rows import HeldLocks
from tessera.queue.parking import blocked_tasks
from tessera.queue.rows import Descendant, HeldBack, TaskRow
from tessera.queue.state import (
    briefs,
    label_index,
    lease_terms,
    removed_tasks,
    stored_jobs,
    tasks,
    transitions,
)
from tessera.queue.state.transitions import NewTask
from tessera.queue.waits import suspensions
from tessera.storage.port import Transaction

Cause = tuple[str, str]  # the id of the task whose ending cancels others, and the reason that they get
PARENT_ENDED: Final = "the parent task ended before this task"
_DETAIL: Final = json_text({"type": "cancelled"})
Cleanup = tuple[TaskRow, NewTask]  # a task that is ending, and its clean-up task


class Waiter(Struct, frozen=True):
    """A waiting task, with counts of its children and dependencies that are now finishing."""

    task: TaskRow
    children: int
    dependencies: int
    wakes: bool | None = None  # for a suspended durable task: whether this ends its wait
    ended: str | None = None  # for a suspended task: the serials of all finishing tasks, as JSON
    inherits: tuple[str, ...] = ()  # the ids of the dependencies that it takes over from cancelled tasks
    blocker: blocked_tasks.Blocker | None = None  # set if it needs one of them, which has failed


class Cancellation(Struct, frozen=True):
    """The planned changes to the relatives of tasks that are ending.

    The tasks in `family` will be cancelled. `waiters` are other tasks, which will stop waiting for them.
    """

    waiters: list[Waiter] = []
    roots: list[TaskRow] = []  # the tasks that the caller asked to cancel
    under: dict[int, list[Descendant]] = {}  # each root's unfinished descendants, by the root's serial
    branches: dict[Cause, list[Descendant]] = {}  # delegated parts, and the descendants of ended tasks
    family: dict[int, TaskRow | Descendant] = {}  # everything in the three fields above, by serial
    running: dict[int, int] = {}  # number of running model jobs by task serial
    cleanups: dict[int, Cleanup] = {}  # by the cancelled task's serial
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
    changed_rows = {row.serial: row for row in changed}
    descendants = [
        ((parent.task_id, PARENT_ENDED), task)
        for parent in ended
        if parent.pending_children
        for task in tx.all("unfinished_under", serial=parent.serial)
    ]
    to_cancel: dict[int, TaskRow | Descendant] = {}
    branches = _add_branches(tx, to_cancel, descendants, changed_rows)
    awaited = [row.serial for row in ended] + [task.serial for task in to_cancel.values() if task.dependents]
    waiters = []
    for waiter in _waiters_of(tx, awaited):
        task = changed_rows.get(waiter.task.serial, waiter.task)
        if task.state not in ENDED and task.serial not in to_cancel:
            waiters.append(replace(waiter, task=task))
    if waiters:
        failed = {row.serial: row.state for row in ended if row.state in FAILED}
        waiters = _with_blockers(tx, waiters, failed | dict.fromkeys(to_cancel, CANCELLED))
    if not to_cancel:
        return Cancellation(waiters)
    running = stored_jobs.running(
        tx, [serial for serial in to_cancel if not (stops_jobs and serial in changed_rows)]
    )
    return Cancellation(
        waiters,
        branches=branches,
        family=to_cancel,
        running=running,
        cleanups=_plan_cleanups(tx, to_cancel),
        locks=held_locks.plan(tx, to_cancel.values()),
    )


def write(tx: Transaction, planned: Cancellation) -> None:
    """Cancel the unfinished descendants and their parts, and unblock the waiting tasks."""
    if planned.family:
        write_cancellation(tx, planned, PARENT_ENDED, key_id=None)
    elif planned.waiters:
        release_waiters(tx, planned.waiters)


def plan_cancellation(tx: Transaction, rows: Sequence[TaskRow]) -> Cancellation:
    """Plan the cancellation of unfinished tasks, their descendants and their delegated parts.

    If `rows` contains both a task and its descendant, only the ancestor goes into the plan's `roots`. The
    descendant is cancelled along with it.
    """
    descendants_by_root = {
        row.serial: tx.all("unfinished_under", serial=row.serial) if row.children else [] for row in rows
    }
    descendant_serials = {task.serial for descendants in descendants_by_root.values() for task in descendants}
    roots = [row for row in rows if row.serial not in descendant_serials]
    family: dict[int, TaskRow | Descendant] = {
        task.serial: task for row in roots for task in (row, *descendants_by_root[row.serial])
    }
    branches = _add_branches(tx, family, _parts_of(tx, family.values()), changed={})
    # Skip needless lookups: a descendant's parent is cancelled too, a part has none, and a task that was
    # never leased has no model jobs.
    root_serials = [row.serial for row in roots]
    awaited = sorted({*root_serials, *(task.serial for task in family.values() if task.dependents)})
    ever_leased = sorted({*root_serials, *(task.serial for task in family.values() if task.fencing_token)})
    waiters = [waiter for waiter in _waiters_of(tx, awaited) if waiter.task.serial not in family]
    if waiters and any(row.pending_deps for row in roots):
        waiters = _with_inherited_dependencies(tx, waiters, root_serials)
    return Cancellation(
        waiters=_with_blockers(tx, waiters, dict.fromkeys(awaited, CANCELLED)),
        roots=roots,
        under=descendants_by_root,
        branches=branches,
        family=family,
        running=stored_jobs.running(tx, ever_leased),
        cleanups=_plan_cleanups(tx, family),
        locks=held_locks.plan(tx, family.values()),
    )


def write_cancellation(
    tx: Transaction, planned: Cancellation, reason: str, key_id: str | None, **data: object
) -> None:
    """Cancel the tasks in `planned`, and unblock the tasks that were waiting for them."""
    reasons: dict[int, str] = {}  # by serial
    for row in planned.roots:
        own_reason = reasons[row.serial] = planned.reasons.get(row.task_id, reason)
        # `tasks.move` frees the resources listed in `uses`, so hide them if the task keeps its locks.
        before = structs.replace(row, uses=None) if row.serial in planned.locks else row
        tasks.move(tx, before, transitions.cancelled(row, tx.now, own_reason), "cancelled", key_id, **data)
        if planned.under[row.serial]:
            descendants = {(row.task_id, own_reason): planned.under[row.serial]}
            reasons |= _cancel_all(tx, key_id, descendants, data={}, keeping_locks=planned.locks)
    if planned.branches:
        reasons |= _cancel_all(tx, key_id, planned.branches, data, planned.locks)
    held_locks.keep(tx, planned.locks.values())
    cleanups = [planned.cleanups[serial] for serial in reasons if serial in planned.cleanups]
    write_cleanups(tx, cleanups, reasons, key_id)
    stored_jobs.request_stop(tx, planned.running, planned.family, key_id)
    _pass_on_budget_questions(tx, planned.family.values())
    release_waiters(tx, planned.waiters)


def _waiters_of(tx: Transaction, serials: list[int]) -> list[Waiter]:
    """Return the tasks that are waiting for any task in `serials`, a list of task row numbers."""
    if not serials:
        return []
    ended = json_text(serials)
    waiting: list[HeldBack] = tx.all("awaiting", serials=ended)
    rows = tasks.numbered(tx, (row.serial for row in waiting))
    has_suspended = any(row.is_suspended for row in waiting)
    woken = {row.value for row in tx.all("woken_by", serials=ended)} if has_suspended else ()
    return [
        Waiter(rows[row.serial], row.children, row.dependencies, row.serial in woken, ended)
        if row.is_suspended
        else Waiter(rows[row.serial], row.children, row.dependencies)
        for row in waiting
    ]


def _with_blockers(tx: Transaction, waiters: list[Waiter], failed: dict[int, int]) -> list[Waiter]:
    """Note which of `waiters` need a failing task. `failed` has the new states of those tasks by serial."""
    blockers = blocked_tasks.blocked_by(tx, (waiter.task for waiter in waiters), failed) if failed else {}
    return (
        [replace(waiter, blocker=blockers.get(waiter.task.serial)) for waiter in waiters]
        if blockers
        else waiters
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
    return [replace(waiter, inherits=tuple(inherited.get(waiter.task.serial, ()))) for waiter in waiters]


def release_waiters(tx: Transaction, waiters: list[Waiter]) -> None:
    """Decrease the number of unfinished children and dependencies of each task in `waiters`.

    A task that has nothing left to wait for becomes ready. One that needs a failed task is parked.
    """
    ended = None
    for waiter in waiters:
        task = waiter.task
        ended = ended or waiter.ended
        ended_dependencies = waiter.dependencies - len(waiter.inherits)
        after = transitions.resolved(task, tx.now, waiter.children, ended_dependencies, waiter.wakes)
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
    candidates: list[tuple[Cause, Descendant]],
    changed: Mapping[int, TaskRow],
) -> dict[Cause, list[Descendant]]:
    """Add the `candidates` to `family`, then their parts, and so on. Return the added tasks by cause.

    `changed` has the rows that the caller saves before the cancellation, which may end some of the tasks.
    """
    branches: dict[Cause, list[Descendant]] = {}
    while candidates:
        added = []
        for cause, task in candidates:
            state = changed.get(task.serial, task).state
            if state not in ENDED and task.serial not in family:
                added.append(structs.replace(task, state=state))
                family[task.serial] = added[-1]
                branches.setdefault(cause, []).append(added[-1])
        candidates = _parts_of(tx, added)
    return branches


def _parts_of(tx: Transaction, cancelled: Collection[TaskRow | Descendant]) -> list[tuple[Cause, Descendant]]:
    """Return the unfinished tasks that were delegated for `cancelled`, and their unfinished descendants."""
    ever_leased = [task for task in cancelled if task.fencing_token]  # the others had no agent
    if not ever_leased:
        return []
    causes = {
        origin_of(task.task_id): (task.task_id, PART_CANCELLED.format(task.task_id)) for task in ever_leased
    }
    # Search only newer tasks, as a part is always newer than the task that delegated it. A forged label then
    # cannot make a parent a part of its own child.
    oldest = min(task.serial for task in ever_leased)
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
        descendant_data = json_text({"under": root})
        for task in branch:
            is_part = data and label_text.value_of(task.labels, ORIGIN)
            event_data = json_text({"under": root, **data}) if is_part else descendant_data
            token = task.fencing_token or None
            tx.event("cancelled", task.queue, task.task_id, task.worker, token, key_id, event_data)
    cancelled = list(chain.from_iterable(branches.values()))
    label_index.save(tx, cancelled, CANCELLED)
    if leased := [task for task in cancelled if task.state == LEASED]:
        tx.write("end_leases", serials=json_text([task.serial for task in leased]))
        task_groups.freed(tx, [task for task in leased if task.serial not in keeping_locks])
    reservations.withdraw(tx, [task for task in cancelled if task.state == READY and task.uses])
    for (queue, state), number in Counter((task.queue, task.state) for task in cancelled).items():
        tx.count(queue, state, CANCELLED, number)
    return reasons


def _pass_on_budget_questions(tx: Transaction, cancelled: Iterable[TaskRow | Descendant]) -> None:
    """Move the cancelled tasks' open requests for a label's budget to other tasks that wait for it."""
    if serials := [task.serial for task in cancelled if task.labels]:
        move = SimpleNamespace(serials=json_text(serials), awaited=suspensions.FOR_BUDGET)
        tx.save_any("pass_budget_questions", [move])


def cleanup_id(task_id: str) -> str:
    """Return the id of the task that cleans up after the given one."""
    return CLEANUP_PREFIX + hashlib.sha256(task_id.encode()).hexdigest()[:32]


def _plan_cleanups(tx: Transaction, serials: Collection[int]) -> dict[int, Cleanup]:
    """Build a clean-up task for each of the given tasks that needs one, keyed by that task's serial."""
    needing_cleanup = tx.all("needing_cleanup", serials=json_text(sorted(serials))) if serials else []
    if not needing_cleanup:
        return {}
    titles = {row.serial: row.title for row in needing_cleanup}
    rows = {cleanup_id(row.task_id): row for row in tasks.numbered(tx, titles).values()}
    taken = tasks.named(tx, rows) | removed_tasks.named(tx, set(rows))
    inputs = briefs.each_intact(tx, list(rows.values()))
    return {
        row.serial: (row, _cleanup_task(tx, task_id, row, inputs[row.serial], titles[row.serial] or row.kind))
        for task_id, row in rows.items()
        if task_id not in taken and row.serial in inputs
    }


def cleanups_after_crashes(tx: Transaction, lapsed: Sequence[TaskRow]) -> list[Cleanup]:
    """Build the clean-up tasks for those that an expired lease makes dead. `lapsed` has their new rows."""
    dead = {row.serial: row for row in lapsed if row.state == DEAD}
    return [
        (dead[serial], replace(new, not_before=None)) for serial, (_, new) in _plan_cleanups(tx, dead).items()
    ]


def write_cleanups(
    tx: Transaction, planned: Sequence[Cleanup], reasons: Mapping[int, str], key_id: str | None
) -> None:
    """Insert clean-up tasks with their steps. `reasons` has each cancelled task's reason, by serial."""
    if not planned:
        return
    data = {new.task_id: json_text({"cleanup_of": row.task_id}) for row, new in planned}
    tasks.add_all(tx, [new for _, new in planned], "enqueued", key_id, data)
    copies = SimpleNamespace(rows=json_text([(new.task_id, row.serial) for row, new in planned]))
    tx.save("inherit_steps", copies)
    tx.save_any("inherit_step_blobs", [copies])
    tx.save_all("insert_cancelled_step", [_last_step(row, new, reasons) for row, new in planned])


def _cleanup_task(tx: Transaction, task_id: str, row: TaskRow, brief: briefs.Brief, title: str) -> NewTask:
    from tessera.queue.state import new_tasks  # deferred: claims and submits also load this module

    # A running worker learns of the cancellation from its next heartbeat.
    terms = lease_terms.of(tasks.queue_of(tx, row), row.app_attempts)
    stopped_at = tx.now + terms.heartbeat_seconds * SECOND_US
    labels = needs.without_mark(label_text.decode(row.labels))
    labels.pop(task_addresses.SENDER, None)  # the sender does not wait for a clean-up
    return replace(
        new_tasks.copy_of(tx, row, task_id, brief, f"Clean up: {title}"[:TITLE_CHARS_MAX]),
        not_before=stopped_at if row.state == LEASED else None,
        labels=label_text.encode(labels),
        budget=None,
    )


def _last_step(row: TaskRow, new: NewTask, reasons: Mapping[int, str]) -> SimpleNamespace:
    """Build the recorded step that tells a clean-up task's worker how the task `row` has ended."""
    ending = (
        {"reason": row.last_error, "crashed": True} if row.state == DEAD else {"reason": reasons[row.serial]}
    )
    output = json_text({"task_id": row.task_id, **ending})
    documents = b"[]", _DETAIL.encode(), output.encode()
    return SimpleNamespace(
        task_id=new.task_id,
        size=sum(map(len, documents)) + STEP_OVERHEAD_BYTES,
        attempt=max(row.attempts, 1),
        sha256=step_hash("cancelled", *documents),
        detail=_DETAIL,
        output=output,
    )
