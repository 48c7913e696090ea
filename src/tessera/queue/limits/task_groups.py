"""Group tasks by their requirements, so that limits are checked once per group, not once per task.

The tasks of a group have the same queue, kind, priority, resources and allowed side effects.

A group whose tasks cannot start is marked *closed*, and is skipped when workers claim tasks. Any change that
may unblock a group must therefore reopen it:

- Call `ready()` when a task becomes claimable.
- Call `freed()` when leases end.

Reopening is always safe, because the limits are checked again before a task starts.

A task's `uses` column lists its resources, each with a *mark* for its access mode (see `resources.py`). A
queue's `limited` column is the level of checks that its claims make (see `reservations.py`).

Why: docs/decisions/limits.md#claims-examine-groups-not-tasks
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Protocol

from msgspec import Struct

from tessera.core.limits import GROUPS_RECHECKED
from tessera.queue.limits import reservations, resources, shared_usage
from tessera.queue.limits.resources import ALONE, INSIDE, TOGETHER, USED_INSIDE
from tessera.queue.limits.rows import LimitStateRow
from tessera.queue.rows import QueueRow
from tessera.storage.port import Transaction


class ReadyTask(reservations.Requesting, Protocol):
    """The task fields that are needed to group a ready task with others that have the same limits."""

    @property
    def kind(self) -> str: ...
    @property
    def effect(self) -> int: ...
    @property
    def priority(self) -> int: ...
    @property
    def created_at(self) -> int: ...


class OpenGroup(Struct, frozen=True):
    """SQL parameters that mark a task group as open.

    A task group is a set of tasks with identical scheduling requirements. Workers only claim tasks from open
    groups.
    """

    queue: int
    kind: str
    effect: int
    priority: int
    uses: str
    created_at: int


class UsageKey(Struct, frozen=True, order=True):
    """Identifies a queue, task kind or resource whose usage is tracked in the `limit_states` table."""

    queue: int
    resource: str
    kind: str = ""


class Freed(Struct, frozen=True):
    """SQL parameters for freeing a resource when leases end, and unblocking the tasks that wait for it.

    Attributes:
        leased: How many of the ended leases had shared access to the resource.
        alone: How many had exclusive access.
        inside: How many used a child resource, such as `src/api` for `src`.
        limit: The maximum number of task groups to unblock.
    """

    queue: int
    resource: str
    leased: int
    alone: int
    inside: int
    limit: int = GROUPS_RECHECKED


def missing_checks(tx: Transaction, new: Iterable[reservations.Requesting]) -> list[tuple[int, int]]:
    """Find the queues in which limit checks must be turned on before the `new` tasks can run.

    For speed, a queue skips resource limits and locks until one of its tasks needs them. Pass the result to
    `enable_checks()` to turn the checks on.
    """
    needed: dict[int, int] = {}
    for task in new:
        if task.uses is None:
            continue
        if resources.has_lock(task.uses):
            needed[task.queue] = reservations.LOCKING
        elif not resources.has_only_recipient(task.uses):
            needed.setdefault(task.queue, reservations.RESOURCE_LIMITS)
    if not needed:
        return []
    rows: list[QueueRow] = [tx.one("queue_numbered", queue=queue) for queue in sorted(needed)]
    return [(row.queue, needed[row.queue]) for row in rows if row.limited < needed[row.queue]]


def enable_checks(tx: Transaction, queues: Iterable[tuple[int, int]]) -> None:
    """Turn on limit checks in the given queues.

    `queues` holds (queue id, level) pairs, where a level is a value such as `reservations.LOCKING`.
    """
    for queue, limited in queues:
        tx.write("limit_queue", queue=queue, limited=limited)


def added(tx: Transaction, new: Iterable[ReadyTask]) -> None:
    """Create a usage counter for each resource (such as `account:acme`) that the `new` tasks use."""
    used = {
        UsageKey(task.queue, name)
        for task in new
        if task.uses is not None
        for _, name in resources.marked(task.uses)
    }
    if used:
        tx.save_any("add_limit_state", sorted(used))


def ready(tx: Transaction, tasks: Sequence[ReadyTask]) -> None:
    """Index newly ready tasks by the resources that they use, and reserve the locks that they need.

    A task that uses a resource, such as `account:acme`, cannot be claimed until it is indexed.

    Call this whenever a task becomes claimable. Call it again if a claimable task's queue, kind or priority
    changes. Tasks with a recipient have their own index, and reserve no locks: the recipient may be absent.
    """
    grouped = []
    opened: dict[tuple[object, ...], OpenGroup] = {}
    for task in tasks:
        if task.uses is not None and not resources.is_addressed(task.uses):
            grouped.append(task)
            group = task.queue, task.kind, task.effect, task.priority, task.uses
            opened.setdefault(group, OpenGroup(*group, task.created_at))
    if opened:
        tx.save_all("open_groups", list(opened.values()))
        reservations.request(tx, grouped)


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


def clear_expired_limits(tx: Transaction, queue: int, due: list[LimitStateRow]) -> None:
    """Clear expired pauses and rate limit windows, so that the tasks they blocked can be claimed."""
    for row in due:
        tx.write("end_pause", queue=queue, resource=row.resource, kind=row.kind, now=tx.now)
        if row.resource:
            tx.write("end_more", queue=queue, resource=row.resource)
            tx.save_any("look_again", [Freed(queue, row.resource, leased=0, alone=0, inside=0)])
    if any(row.resource.startswith(reservations.LANE) for row in due):
        reservations.recheck(tx, queue)
    if due:
        disable_unused_checks(tx, queue)
        tx.ready(queue)


def disable_unused_checks(tx: Transaction, queue: int) -> None:
    """Turn off the limit checks that a queue no longer needs. See `enable_checks`."""
    tx.save_any("relax_queue", [reservations.Moment(queue, tx.now)])
