"""Group tasks by their requirements, so that limits are checked once per group, not once per task.

The tasks of a group have the same queue, kind, priority, resources and allowed side effects.

A group is either open or closed. A claim reads only open groups, and closes a group whose tasks cannot start.
Any change that may unblock a group must reopen the group: call `ready` when a task becomes claimable, and
`freed` when leases end. Opening a group is always safe, because claims check the limits again.

Why: docs/decisions/limits.md#claims-examine-groups-not-tasks
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Protocol

from msgspec import Struct

from tessera.core.limits import GROUPS_RECHECKED
from tessera.limits import reservations, resources, shared_usage
from tessera.limits.resources import ALONE, INSIDE, TOGETHER, USED_INSIDE
from tessera.queue.rows import QueueRow
from tessera.storage.port import Transaction


class ReadyTask(reservations.Requesting, Protocol):
    """A task, new or stored, with the fields that determine which task group it belongs to."""

    @property
    def kind(self) -> str: ...
    @property
    def effect(self) -> int: ...
    @property
    def priority(self) -> int: ...
    @property
    def created_at(self) -> int: ...


class Opened(Struct, frozen=True):
    """Parameters for the SQL statement that makes a task group visible to claims.

    A task group is the set of tasks with the same queue, kind, effect, priority and resources.
    """

    queue: int
    kind: str
    effect: int
    priority: int
    uses: str
    created_at: int


class Known(Struct, frozen=True, order=True):
    """The key of a row in `limit_states`, which holds the counters that enforce one limit."""

    queue: int
    resource: str
    kind: str = ""


class Freed(Struct, frozen=True):
    """Parameters for the SQL statements that free a resource when leases end.

    `leased`, `alone` and `inside` count the ended leases that shared the resource, locked it, or used
    something under it. `limit` caps how many groups of waiting tasks are unblocked.
    """

    queue: int
    resource: str
    leased: int
    alone: int
    inside: int
    limit: int = GROUPS_RECHECKED


def unlimited(tx: Transaction, new: Iterable[reservations.Requesting]) -> list[tuple[int, int]]:
    """Find the queues in which limit checks must be turned on before the `new` tasks can run.

    For speed, a queue skips these checks until it needs them. Return (queue, level) pairs. The level is
    `LOCKING` if a task needs an exclusive lock, and otherwise 1.
    """
    needed: dict[int, int] = {}
    for task in new:
        if resources.has_lock(task.uses):
            needed[task.queue] = reservations.LOCKING
        elif task.uses is not None:
            needed.setdefault(task.queue, 1)
    if not needed:
        return []
    rows: list[QueueRow] = [tx.one("queue_numbered", queue=queue) for queue in sorted(needed)]
    return [(row.queue, needed[row.queue]) for row in rows if row.limited < needed[row.queue]]


def limit(tx: Transaction, queues: Iterable[tuple[int, int]]) -> None:
    """Turn on limit checks in the given queues.

    `queues` holds (queue, level) pairs. Level 1 checks resource limits, and `LOCKING` also checks exclusive
    locks.
    """
    for queue, limited in queues:
        tx.write("limit_queue", queue=queue, limited=limited)


def added(tx: Transaction, new: Iterable[ReadyTask]) -> None:
    """Create a usage counter for each resource (such as `account:acme`) that the `new` tasks use."""
    used = {
        Known(task.queue, name)
        for task in new
        if task.uses is not None
        for _, name in resources.marked(task.uses)
    }
    if used:
        tx.save_any("add_limit_state", sorted(used))


def ready(tx: Transaction, tasks: Sequence[ReadyTask]) -> None:
    """Make newly ready tasks visible to claims, and add them to the wait lists of their locks.

    Call this when a task becomes ready without a delay. Also call it when the queue, kind or priority of a
    claimable task changes. Tasks that use no resources need none of this, and are ignored.
    """
    opened: dict[tuple[object, ...], Opened] = {}
    for task in tasks:
        if task.uses is not None:
            group = task.queue, task.kind, task.effect, task.priority, task.uses
            opened.setdefault(group, Opened(*group, task.created_at))
    if opened:
        tx.save_all("open_groups", list(opened.values()))
        reservations.request(tx, tasks)


def freed(tx: Transaction, tasks: Iterable[reservations.Requesting]) -> None:
    """Free the resources of tasks whose leases have ended.

    Call this once per lease, in the transaction that ends the lease.
    """
    counts: dict[tuple[int, str], dict[str, int]] = {}
    for task in tasks:
        if task.uses is not None:
            for mark, name in resources.marked(task.uses):
                count = counts.setdefault((task.queue, name), {TOGETHER: 0, ALONE: 0, INSIDE: 0})
                count[INSIDE if mark == USED_INSIDE else mark] += 1
    if counts:
        rows = [
            Freed(queue, name, by_mark[TOGETHER], by_mark[ALONE], by_mark[INSIDE])
            for (queue, name), by_mark in sorted(counts.items())
        ]
        tx.save_all("free_resource", rows)
        tx.save_any("look_again", rows)
        shared_usage.wake_waiting_queues(tx, [row.resource for row in rows])
