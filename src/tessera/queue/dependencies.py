"""Unblock waiting tasks when their children and dependencies finish.

This takes two calls, because a transaction must finish all reads before its first write. Call `awaiting` in
the read phase, and pass its result to `release` in the write phase.
"""

from __future__ import annotations

from collections.abc import Iterable

from msgspec import Struct

from tessera.core.canonical_json import json_text
from tessera.core.states import CHILDREN, WAITING
from tessera.queue import tasks, transitions
from tessera.queue.rows import HeldBack, TaskRow
from tessera.storage.port import Transaction


class Waiter(Struct, frozen=True):
    """A waiting task, with counts of its children and dependencies that are now finishing."""

    task: TaskRow
    children: int
    dependencies: int


def awaiting(tx: Transaction, ended: Iterable[TaskRow]) -> list[Waiter]:
    """Return the tasks that are waiting for any task in `ended`.

    No query runs if none of the ended tasks has a parent or dependents.
    """
    return awaiting_any(tx, [task.serial for task in ended if task.parent is not None or task.dependents])


def awaiting_any(tx: Transaction, serials: list[int]) -> list[Waiter]:
    """Return the tasks that are waiting for any task in `serials`, a list of task row numbers."""
    if not serials:
        return []
    held: list[HeldBack] = tx.all("awaiting", serials=json_text(serials))
    rows = tasks.numbered(tx, (row.serial for row in held))
    return [Waiter(rows[row.serial], row.children, row.dependencies) for row in held]


def release(tx: Transaction, waiters: list[Waiter]) -> None:
    """Decrease the number of unfinished children and dependencies of each task in `waiters`.

    A task that has nothing left to wait for becomes ready.
    """
    for waiter in waiters:
        task = waiter.task
        after = transitions.resolved(task, tx.now, waiter.children, waiter.dependencies)
        if after.state == WAITING:
            tasks.save(tx, after)
        else:
            event = "parent_ready" if task.wait_reason == CHILDREN else "dependencies_met"
            tasks.move(tx, task, after, event, None)
