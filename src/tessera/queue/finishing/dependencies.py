"""Unblock waiting tasks when their children and dependencies finish.

This takes two calls, because a transaction must finish all reads before its first write. Call `_waiters_of` in
the read phase, and pass its result to `release_waiters` in the write phase.
"""

from __future__ import annotations

from types import SimpleNamespace

from msgspec import Struct
from msgspec.structs import replace

from tessera.core.canonical_json import json_text
from tessera.core.states import DEPENDENCIES
from tessera.queue.parking import blocked_tasks
from tessera.queue.rows import HeldBack, TaskRow
from tessera.queue.state import tasks, transitions
from tessera.storage.port import Transaction


class Waiter(Struct, frozen=True):
    """A waiting task, with counts of its children and dependencies that are now finishing."""

    task: TaskRow
    children: int
    dependencies: int
    wakes: bool | None = None  # for a suspended task: whether the groups that it waits for have ended
    ended: str | None = None  # for a suspended task: the serials of all finishing tasks, as JSON
    inherits: tuple[str, ...] = ()  # the ids of the dependencies that it takes over from cancelled tasks
    blocker: blocked_tasks.Blocker | None = None  # set if it needs one of them, which has failed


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
