"""Prevent starvation of tasks that need an exclusive lock.

A task that is waiting to lock a resource reserves the resource by storing a *lock request*. Tasks further
back in the queue then have to wait their turn.

A task that cannot run must not block others forever. Its reservation is therefore ignored while the task is
paused, or while no worker is polling for that kind of task.

Polling is recorded by *lane*: a queue's tasks of one kind and effect class. A *rank* is a task's sort key in
its queue. A *marked* resource is a name with a prefix for its access mode, such as `!db` (see
`resources.py`).

Why: docs/decisions/limits.md#a-waiting-lock-is-reserved
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence
from typing import Final, Protocol

from msgspec import Struct

from tessera.core.canonical_json import json_text
from tessera.core.limits import GROUPS_RECHECKED, PRIORITY_MAX, SECOND_US
from tessera.queue.limits import resources
from tessera.queue.limits.resources import ALONE, INSIDE
from tessera.queue.limits.rows import LaneRow, NamedRank
from tessera.queue.rows import QueueRow, TaskRow
from tessera.storage.port import Transaction

# The values of a queue's `limited` column: which checks its claims make. Each includes the ones before it.
RESOURCE_LIMITS: Final = 1
QUEUE_LIMITS: Final = 2  # limits on the whole queue or on a task kind
LOCKING: Final = 3  # the queue has had a task with an exclusive lock
LANE: Final = "*"  # followed by a lane number: the resource name that records the lane's last claim
LAST: Final = "~"  # sorts after every rank
NAMES_PER_STATEMENT_MAX: Final = 1_000  # keeps a JSON parameter below the size that D1 accepts
# Lifetime of a claim record. When it expires, blocked groups are reopened.
CLAIM_RECORD_US: Final = 90 * SECOND_US
CLAIM_REFRESH_US: Final = 20 * SECOND_US  # a more recent record is not rewritten
# A record stops counting this long before it expires, so that no claim still relies on it at that moment.
CLAIM_MARGIN_US: Final = 10 * SECOND_US


class Requesting(Protocol):
    """The task fields that are needed to work out which resources a task uses or locks."""

    @property
    def task_id(self) -> str: ...
    @property
    def queue(self) -> int: ...
    @property
    def uses(self) -> str | None: ...


class Moment(Struct, frozen=True):
    """Parameters for SQL statements that need only a queue and the current time."""

    queue: int
    now: int


class _Request(Struct, frozen=True):
    task_id: str
    marked: str


class _Lines(Struct, frozen=True):
    queue: int
    resources: str
    limit: int = GROUPS_RECHECKED


def rank(task: TaskRow) -> str:
    """Return a task's sort key: a string that orders tasks by priority, age and id.

    The format must match the sort keys that are built in SQL, because the two are compared.
    """
    return f"{priority_rank(task.priority)}{task.created_at:020}{task.task_id}"


def priority_rank(priority: int) -> str:
    """Encode a priority as the prefix of a task's sort key (see `rank`).

    Higher priorities get smaller prefixes, so that they sort first.
    """
    return f"{PRIORITY_MAX - priority:04}"


def in_parts(items: Sequence[object]) -> Iterable[str]:
    """Split a list into JSON arrays, each small enough to be one SQL parameter."""
    size = NAMES_PER_STATEMENT_MAX
    return (json_text(items[first : first + size]) for first in range(0, len(items), size))


class Reservations:
    """Tracks which resources are reserved for tasks that are waiting to lock them.

    An instance covers one queue, and loads reservations on demand within one transaction.
    """

    def __init__(self, tx: Transaction, queue: QueueRow, paused_kinds: Collection[str]) -> None:
        self._tx = tx
        self._queue = queue.queue
        lanes: list[LaneRow] = tx.all("lanes_of_queue", queue=queue.queue) if queue.limited == LOCKING else []
        self._lanes_with_requests = [lane for lane in lanes if lane.has_requests]
        self._paused = {lane.lane for lane in lanes if lane.kind in paused_kinds}
        self._active_lanes = {
            lane.lane
            for lane in self._lanes_with_requests
            if tx.now < (lane.claimed_until or 0) - CLAIM_MARGIN_US
        } - self._paused
        self._claimed: set[int] = set()
        self._first: dict[str, str] = {}  # by marked resource

    def note_claim(self, lanes: Collection[int]) -> None:
        """Record that a worker is polling `lanes`, so that their tasks keep their lock reservations.

        A lane is a subdivision of a queue, by task kind and allowed side effects.
        """
        self._claimed.update(lane.lane for lane in self._lanes_with_requests if lane.lane in lanes)
        if new := self._claimed - self._active_lanes - self._paused:
            self._active_lanes |= new
            self._read(sorted(self._first))

    def read(self, used: Iterable[tuple[str, str]]) -> None:
        """Load the first task in line to lock each resource in `used`, for later calls to `first`.

        `used` holds (access mode, resource name) pairs, such as `("+", "db")` for shared use of `db`.
        """
        if self._lanes_with_requests:
            wanted = {conflict for mark, name in used for conflict in _conflicting(mark, name)}
            self._read(sorted(wanted - self._first.keys()))

    def first(self, mark: str, name: str) -> str:
        """Return the sort key of the first task that is waiting to lock the resource `name`.

        If no task is waiting, return `LAST`, which sorts after every key. Call `read` first.

        Args:
            mark: The caller's access mode. If it is `ALONE` (exclusive), tasks that are waiting to lock a
                part of the resource, such as `db/users` for `db`, count too.
        """
        return (
            min(self._first[conflict] for conflict in _conflicting(mark, name))
            if self._lanes_with_requests
            else LAST
        )

    def write(self) -> None:
        """Renew the lock reservations of the tasks that a worker has just polled for.

        Reservations expire unless renewed, so that a task with no worker cannot block other tasks forever.
        """
        due = self._tx.now + CLAIM_RECORD_US
        for lane in self._lanes_with_requests:
            if lane.lane in self._claimed and (lane.claimed_until or 0) <= due - CLAIM_REFRESH_US:
                self._tx.write("note_lane_claimed", queue=self._queue, resource=f"{LANE}{lane.lane}", due=due)
                self._tx.alarm(self._queue, due)

    def _read(self, marked: Sequence[str]) -> None:
        self._first |= dict.fromkeys(marked, LAST)
        if self._active_lanes:
            lanes = json_text(sorted(self._active_lanes))
            for part in in_parts(marked):
                rows: list[NamedRank] = self._tx.all(
                    "first_lock_requests", marked=part, lanes=lanes, now=self._tx.now
                )
                self._first |= {row.name: row.rank or LAST for row in rows}


def request(tx: Transaction, tasks: Iterable[Requesting]) -> None:
    """Reserve each exclusive lock that `tasks` need, by storing a lock request.

    The tasks must already be saved in the database, in the `ready` state and with no start delay.
    """
    requests = [(task.task_id, mark + name) for task in tasks for mark, name in _locks(task)]
    for part in in_parts(requests):
        tx.write("add_lock_requests", requests=part)


def fulfil(tx: Transaction, tasks: Iterable[Requesting]) -> None:
    """Remove the lock requests of `tasks`, now that they are leased and hold their locks."""
    if requests := [_Request(task.task_id, mark + name) for task in tasks for mark, name in _locks(task)]:
        tx.save_any("remove_lock_requests", requests)


def withdraw(tx: Transaction, tasks: Sequence[Requesting]) -> None:
    """Cancel the lock reservations of `tasks`, and unblock the tasks that were waiting behind them.

    Call this before ending or editing tasks that are still queued.
    """
    locked: dict[int, set[str]] = {}
    for task in tasks:
        for _, name in _locks(task):
            locked.setdefault(task.queue, set()).add(name)
    if not locked:
        return
    fulfil(tx, tasks)
    for queue, names in sorted(locked.items()):
        for part in in_parts(sorted(names)):
            # On PostgreSQL, the first statement waits for concurrent claims, so the other two see those
            # claims' waiting lists.
            for statement in ("flag_lines", "flag_lines", "reopen_lines"):
                tx.save_any(statement, [_Lines(queue, part)])
        tx.ready(queue)


def recheck(tx: Transaction, queue: int) -> None:
    """Flag the tasks in `queue` that are waiting for a lock, so that they are checked again.

    Call this when the first task in line for a lock may have lost its place, for example because it was
    paused. The tasks behind it may now be able to start.
    """
    tx.save_any("recheck_lines", [Moment(queue, tx.now)])
    tx.alarm(queue, tx.now)
    tx.ready(queue)


def recheck_from(tx: Transaction, queue: int, other: int) -> None:
    """Schedule a recheck of the tasks in `queue` that are waiting for a lock.

    Call this when the queue `other` pauses or resumes a resource that `queue` also uses. A paused task loses
    its place in line for a lock, so the order may have changed.

    The recheck runs in a later transaction, because updating both queues in one could deadlock on PostgreSQL.
    """
    tx.write("note_lane_claimed", queue=queue, resource=f"{LANE}queue {other}", due=tx.now)
    tx.alarm(queue, tx.now)
    tx.ready(queue)


def _locks(task: Requesting) -> list[tuple[str, str]]:
    if task.uses is None or not resources.has_lock(task.uses):
        return []
    return [(mark, name) for mark, name in resources.marked(task.uses) if mark in (ALONE, INSIDE)]


def _conflicting(mark: str, name: str) -> tuple[str, ...]:
    """Return the keys of the lock reservations that can block access to the resource `name`.

    `mark` is the access mode. For the resource `src`, the keys are:

    - `!src`, a reservation of `src` itself. It blocks any access.
    - `/src`, a reservation of a part, such as `src/api`. It blocks only exclusive access (`ALONE`).
    """
    return (ALONE + name, INSIDE + name) if mark == ALONE else (ALONE + name,)
