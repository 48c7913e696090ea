"""Groups of tasks that use the same, and the resources that ended leases leave free.

A claim looks only at groups that are open. It closes one when it sees that none of its tasks may start.
Whoever makes a start possible opens it again: `ready` when a task may be leased, `freed` when leases have
ended. An open group is never wrong, for a claim looks whether its tasks may start.

Why: docs/decisions/limits.md#a-claim-looks-at-groups
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Protocol

from msgspec import Struct

from tessera.core.limits import GROUPS_LOOKED_AT_AGAIN
from tessera.limits import reservations, resources
from tessera.limits.resources import ALONE, INSIDE, TOGETHER, USED_INSIDE
from tessera.queue.rows import QueueRow
from tessera.storage.port import Transaction


class ReadyTask(Protocol):
    """A task that may be leased, new or not."""

    @property
    def task_id(self) -> str: ...
    @property
    def queue(self) -> int: ...
    @property
    def kind(self) -> str: ...
    @property
    def effect(self) -> int: ...
    @property
    def priority(self) -> int: ...
    @property
    def created_at(self) -> int: ...
    @property
    def uses(self) -> str | None: ...


class Using(Protocol):
    """A task, as far as what it uses goes."""

    @property
    def queue(self) -> int: ...
    @property
    def uses(self) -> str | None: ...


class Opened(Struct, frozen=True):
    """A group that has a task to lease."""

    queue: int
    kind: str
    effect: int
    priority: int
    uses: str
    created_at: int


class Known(Struct, frozen=True, order=True):
    """A resource that some task uses."""

    queue: int
    resource: str
    kind: str = ""


class Freed(Struct, frozen=True):
    """How many leases that have ended used a resource, and how; then the groups that wait for it are looked
    at again, the first of them.
    """

    queue: int
    resource: str
    leased: int
    alone: int
    inside: int
    limit: int = GROUPS_LOOKED_AT_AGAIN


def unlimited(tx: Transaction, new: Iterable[Using]) -> list[tuple[int, int]]:
    """Return the queues whose claims have to check more because of some new tasks, each with the value that
    its `limited` must have.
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
    """Write what `unlimited` returned."""
    for queue, limited in queues:
        tx.write("limit_queue", queue=queue, limited=limited)


def added(tx: Transaction, new: Iterable[ReadyTask]) -> None:
    """Make known what new tasks use."""
    used = {
        Known(task.queue, name)
        for task in new
        if task.uses is not None
        for _, name in resources.marked(task.uses)
    }
    if used:
        tx.save_any("add_limit_state", sorted(used))


def ready(tx: Transaction, tasks: Sequence[ReadyTask]) -> None:
    """Some tasks may be leased from now on: to be said of each that becomes ready and has no delay, or that
    moves to another queue, kind or priority while it is.
    """
    opened: dict[tuple[object, ...], Opened] = {}
    for task in tasks:
        if task.uses is not None:
            group = task.queue, task.kind, task.effect, task.priority, task.uses
            opened.setdefault(group, Opened(*group, task.created_at))
    if opened:
        tx.save_all("open_groups", list(opened.values()))
        reservations.request(tx, tasks)


def freed(tx: Transaction, tasks: Iterable[Using]) -> None:
    """Leases of some tasks have ended: to be said once of each, in the transaction that ends it."""
    counts: dict[tuple[int, str], dict[str, int]] = {}
    for task in tasks:
        if task.uses is not None:
            for mark, name in resources.marked(task.uses):
                count = counts.setdefault((task.queue, name), {TOGETHER: 0, ALONE: 0, INSIDE: 0})
                count[INSIDE if mark == USED_INSIDE else mark] += 1
    if counts:
        rows = [
            Freed(queue, name, one[TOGETHER], one[ALONE], one[INSIDE])
            for (queue, name), one in sorted(counts.items())
        ]
        tx.save_all("free_resource", rows)
        tx.save_any("look_again", rows)
