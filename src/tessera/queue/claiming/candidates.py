"""Find the next tasks to lease, for all the claims in one transaction.

`CandidateTasks` reads a queue's first ready tasks. If the queue has limits or locks, `LimitCapacity` chooses
among them. Two kinds of task are skipped for some workers:

- A Python task that has a history is not given to commands and agents. Only its app can continue it.
- A *suspect* is a task that has made no progress since its lease expired. Suspects are spread over the
  workers, so that only the one that crashes its worker is dead-lettered. The more often it was lost, the
  fewer suspects may share its worker. This applies only to workers that have called `announce_worker`.

A *lane* holds a queue's tasks of one kind and effect class, so a claim's filters select whole lanes. A task's
`serial` is its row number, its `brief` is its input, and its `lapse` describes its last expired lease.

Why: docs/decisions/leases-and-claims.md#a-program-never-continues-a-python-task
Why: docs/decisions/leases-and-claims.md#suspects-are-retried-apart
"""

from __future__ import annotations

from collections import deque
from collections.abc import Sequence
from itertools import islice
from operator import attrgetter
from typing import Final

import msgspec
from msgspec import Struct, field
from msgspec.structs import replace

from tessera.access.grants import Caller
from tessera.core.canonical_json import json_text
from tessera.core.limits import RETRY_AFTER_SECONDS_MAX, SECOND_US
from tessera.queue.claiming.startable_tasks import Filters, Start, StartableTasks, first_start
from tessera.queue.lifecycle import overdue
from tessera.queue.limits import shared_usage
from tessera.queue.limits.reservations import RESOURCE_LIMITS
from tessera.queue.limits.rows import GroupedRow
from tessera.queue.limits.shared_usage import SharedResources
from tessera.queue.models import Claim, ClaimBatch
from tessera.queue.rows import HeldSuspect, QueueRow, TaskRow
from tessera.queue.state import app_kinds, briefs, lease_terms
from tessera.queue.state.lapses import read_lapse
from tessera.storage.port import Transaction

RETRY_HELD_SECONDS: Final = 5  # suggested retry delay when limits block tasks until a lease ends
RETRY_SHARED_SECONDS: Final = 2  # suggested retry delay of a queue that awaits its turn at a resource
SUSPECTS_SKIPPED_MAX: Final = 1_024  # how far a claim searches past crashed tasks that it may not take
_LAPSE = attrgetter("lapse")
Scan = tuple[int, Filters]  # the first item is a queue's number
SUSPECT_SLOT_DIVISORS: Final = {1: 2, 2: 8}  # by crashes: such tasks may fill 1/n of a worker's slots


class CandidateTasks(Struct):
    """A per-transaction cache of the ready tasks that can be leased to workers.

    One transaction can serve several claim requests. Requests with the same queue and filters share one
    query, and each task goes to only one request.
    """

    tx: Transaction
    requests: Sequence[tuple[Caller, Claim]]
    capacity: LimitCapacity
    taken: set[int] = field(default_factory=set)  # serials of the tasks already given to a claim
    intact_briefs: dict[int, briefs.Brief] = field(default_factory=dict)  # by task serial
    # The first tasks of each scan, and True if there are no more.
    _scans: dict[Scan, tuple[deque[TaskRow], bool]] = field(default_factory=dict)
    _demands: dict[tuple[object, ...], int] = field(default_factory=dict)  # tasks wanted, by claim signature
    suspects: _Suspects | None = None  # set once a claim finds a task that has lost a lease
    has_skipped_suspects: bool = False

    def first(self, queue: QueueRow, filters: Filters, caller: Caller, request: Claim) -> list[TaskRow]:
        """Return the queue's next ready tasks, except those already assigned in this transaction."""
        ready = self._first_admitted(queue, filters, caller, request)
        runs_programs = request.runner in ("program", "swarm")
        while runs_programs and (narrower := _without_python_tasks(self.tx, queue, filters, request, ready)):
            filters = narrower
            ready = self._first_admitted(queue, filters, caller, request)
        return ready

    def _first_admitted(
        self, queue: QueueRow, filters: Filters, caller: Caller, request: Claim
    ) -> list[TaskRow]:
        """Return the next tasks, searching past the suspects that this worker may not take."""
        depth = limit = tasks_wanted(request)
        demand = self._demand(caller, request, limit)
        ready = self._first(queue, filters, limit, demand)
        while any(map(_LAPSE, ready)):
            suspects = self.suspects = self.suspects or _Suspects(self.tx)
            fitting = (task for task in ready if not task.lapse or suspects.admit(request.worker, task))
            admitted = list(islice(fitting, limit))
            if len(admitted) == limit or len(ready) < depth or depth >= SUSPECTS_SKIPPED_MAX:
                self.has_skipped_suspects |= not admitted
                return admitted
            depth = min(16 * depth, SUSPECTS_SKIPPED_MAX)
            ready = self._first(queue, filters, depth, max(depth, demand))
        return ready[:limit]

    def _first(self, queue: QueueRow, filters: Filters, limit: int, demand: int) -> list[TaskRow]:
        if queue.limited or filters.addresses:
            return self._first_within_limits(queue, filters, limit, demand)
        scan = (queue.queue, filters)
        if scan not in self._scans:
            self._read(scan, demand)
        while True:
            ready, exhausted = self._scans[scan]
            while ready and ready[0].serial in self.taken:
                ready.popleft()
            if limit == 1 and ready:
                return [ready[0]]
            free = list(islice((task for task in ready if task.serial not in self.taken), limit))
            if len(free) == limit or exhausted:
                return free
            self._read(scan, limit)

    def skipped_locked(self, queue: QueueRow, filters: Filters) -> bool:
        """Return True if ready tasks were skipped because another transaction has locked them."""
        if queue.name in filters.only_addressed:
            return False
        taken = json_text(sorted(self.taken | self.capacity.own_tasks(queue, filters)))
        if filters.has_all_lanes:
            was_skipped = self.tx.one("passed_over", queue=queue.queue, taken=taken)
        else:
            lanes = filters.lanes(self.tx, queue.queue)
            was_skipped = self.tx.one("passed_over_in_lanes", lanes=lanes, taken=taken)
        return bool(was_skipped.value)

    def _demand(self, caller: Caller, request: Claim, limit: int) -> int:
        """Return how many tasks to prefetch for `request`.

        One transaction can serve several claim requests. The result is the total number of tasks wanted by
        those that have the same API key and filters as `request`.
        """
        if len(self.requests) == 1:
            return limit
        if not self._demands:
            for other_caller, other in self.requests:
                signature = claim_signature(other_caller, other)
                self._demands[signature] = self._demands.get(signature, 0) + tasks_wanted(other)
        return self._demands[claim_signature(caller, request)]

    def _first_within_limits(
        self, queue: QueueRow, filters: Filters, limit: int, demand: int
    ) -> list[TaskRow]:
        single = len(self.requests) == 1 and limit == 1
        startable = self.capacity.first(queue, filters, limit, demand, self.taken, single=single)
        if startable and isinstance(startable[0], GroupedRow):  # the fast path reads the brief with the task
            brief = briefs.read(startable[0])
            if brief is not None:
                self.intact_briefs[startable[0].serial] = brief
        elif unread := [task for task in startable if task.serial not in self.intact_briefs]:
            self.intact_briefs |= briefs.each_intact(self.tx, unread)
        return startable

    def _read(self, scan: Scan, count: int) -> None:
        """Read up to `count + len(self.taken)` ready tasks from the database.

        Tasks that were assigned earlier in this transaction (`self.taken`) are not saved as leased yet. The
        query may return them again, so it asks for that many extra rows.
        """
        queue, filters = scan
        limit = count + len(self.taken)
        if filters.has_all_lanes:
            ready = self.tx.all("next_ready", queue=queue, limit=limit)
        else:
            lanes = filters.lanes(self.tx, queue)
            ready = self.tx.all("next_ready_in_lanes", lanes=lanes, limit=limit)
        self._scans[scan] = deque(ready), len(ready) < limit
        if ready:
            self.intact_briefs |= briefs.each_intact(self.tx, ready)


class LimitCapacity(Struct):
    """Enforces concurrency limits, rate limits and locks for all the claims in one transaction."""

    tx: Transaction
    _by_queue: dict[int, StartableTasks] = field(default_factory=dict)
    _fast_starts: dict[int, Start] = field(default_factory=dict)  # by task serial
    _fast_start_taken: Start | None = None
    _shared: SharedResources | None = None

    def first(
        self, queue: QueueRow, filters: Filters, limit: int, demand: int, taken: set[int], *, single: bool
    ) -> list[TaskRow]:
        """Return up to `limit` tasks that may start now, given the queue's limits and locks.

        Args:
            demand: How many tasks to prefetch. Later claims in the same transaction use the extra tasks.
            single: True if the whole transaction claims just one task, which allows a fast path.
        """
        startable = self._by_queue.get(queue.queue)
        if startable is None:
            shared = self._shared = self._shared or SharedResources(self.tx, overdue.require_none)
            if (
                single
                and queue.limited == RESOURCE_LIMITS
                and not shared.rules
                and not filters.addresses
                and (start := first_start(self.tx, queue, filters))
            ):
                self._fast_starts[start.task.serial] = start
                return [start.task]
            startable = self._by_queue[queue.queue] = StartableTasks(self.tx, queue, shared)
        return startable.first(filters, limit, demand, taken)

    def own_tasks(self, queue: QueueRow, filters: Filters) -> frozenset[int]:
        """Return the serials of the tasks that `first` skipped because the claiming agent has sent them."""
        return self._by_queue[queue.queue].own_tasks(filters) if filters.addresses else frozenset()

    def admits(self, task: TaskRow) -> bool:
        """Return True if the cross-queue limits still allow `task` to start.

        The result can change during a transaction, because tasks from other queues use up the same limits.
        """
        return not (self._shared and self._shared.usages) or self._by_queue[task.queue].admits(task)

    def take(self, task: TaskRow) -> None:
        """Count a claimed task against the limits of its queue."""
        if task.queue in self._by_queue:
            self._by_queue[task.queue].take(task)
        else:
            self._fast_start_taken = self._fast_starts[task.serial]

    def try_take(self, queue: QueueRow, task: TaskRow) -> bool | None:
        """Count the transaction's only task against its limits, with `StartableTasks.try_take`."""
        if shared_usage.apply_to(self.tx, [queue]):
            shared_usage.lock(self.tx)
        self._shared = SharedResources(self.tx, overdue.require_none)
        self._by_queue[queue.queue] = StartableTasks(self.tx, queue, self._shared)
        return self._by_queue[queue.queue].try_take(task)

    def write(self) -> None:
        """Save the updated usage of every limit."""
        if self._fast_start_taken is not None:
            self._fast_start_taken.write(self.tx)
        for startable in self._by_queue.values():
            startable.write()
        if self._shared is not None:
            self._shared.write()

    def seconds_until_available(self, queue: QueueRow) -> int:
        """Return how many seconds a worker should wait after one of the queue's limits blocked its claim."""
        startable = self._by_queue.get(queue.queue)
        if startable is None:
            return RETRY_AFTER_SECONDS_MAX
        if startable.passed_over():
            return 1
        seconds = retry_after(startable.soonest(), self.tx.now)
        if startable.waits_for_turn():
            return min(seconds, RETRY_SHARED_SECONDS)
        return min(seconds, RETRY_HELD_SECONDS) if startable.waits_for_leases() else seconds


def _without_python_tasks(
    tx: Transaction, queue: QueueRow, filters: Filters, request: Claim, ready: Sequence[TaskRow]
) -> Filters | None:
    """Return `filters` without the kinds of the Python tasks in `ready`, or None if there are none.

    A claim that names its kinds is meant to handle them, so it only avoids tasks that an app has begun.
    """
    rows = tx.all("with_python_history", serials=json_text([task.serial for task in ready])) if ready else []
    serials = {row.value for row in rows}
    python_kinds = {task.kind for task in ready if task.serial in serials}
    if not request.kinds:
        python_kinds |= app_kinds.among(tx, queue.name, {task.kind for task in ready})
    if not python_kinds:
        return None
    if filters.kinds is None:
        kinds = {lane.kind for lane in tx.all("lanes_of_queue", queue=queue.queue)}
    else:
        kinds = msgspec.json.decode(filters.kinds, type=set[str])
    return replace(filters, kinds=json_text(sorted(kinds - python_kinds)))


class _Suspect(Struct, frozen=True):
    """What decides whether a task that has lost a lease may share a worker with other such tasks."""

    crashes: int
    is_last_chance: bool  # one more crash would dead-letter it
    has_outlived: bool  # it has run twice as long as the lease that it lost


class _Suspects(Struct):
    """Decides which suspects each worker may take, for all the claims in one transaction."""

    tx: Transaction
    # By worker: how many tasks it runs concurrently (its slots), and its suspects by serial.
    _workers: dict[str, tuple[int | None, dict[int, _Suspect]]] = field(default_factory=dict)

    def admit(self, worker: str, task: TaskRow) -> bool:
        """Return True if `worker` may run `task` beside the tasks that it holds or was already offered."""
        if worker not in self._workers:
            slots = self.tx.one("slots_of_worker", worker=worker).value
            rows = self.tx.all("suspects_of_worker", worker=worker, now=self.tx.now) if slots else []
            self._workers[worker] = slots, {row.serial: self._suspect(row) for row in rows}
        slots, held = self._workers[worker]
        candidate = self._suspect(task)
        if not slots or not candidate.crashes or task.serial in held:
            return True
        others = [
            other
            for other in held.values()
            if other.crashes and (candidate.is_last_chance or other.is_last_chance or not other.has_outlived)
        ]
        divisor = SUSPECT_SLOT_DIVISORS.get(candidate.crashes, slots)
        is_full = candidate.is_last_chance or len(others) * divisor >= slots
        if any(is_full or other.is_last_chance or other.crashes != candidate.crashes for other in others):
            return False
        held[task.serial] = candidate
        return True

    def _suspect(self, task: TaskRow | HeldSuspect) -> _Suspect:
        lapse = read_lapse(task.lapse)
        now = self.tx.now
        return _Suspect(
            lapse.crashes,
            lease_terms.is_last_chance(self.tx.one("queue_numbered", queue=task.queue), task),
            now - (task.claimed_at or now) > 2 * (lapse.expires_at - lapse.claimed_at),
        )


def claim_signature(caller: Caller, request: Claim) -> tuple[object, ...]:
    """Return a key for grouping claim requests. Requests with equal keys compete for the same tasks."""
    return (
        caller.key_id,
        request.queue,
        tuple(request.queues or ()),
        tuple(request.kinds or ()),
        tuple(request.effect_classes or ()),
        addresses_of(request),
        only_addressed_in(request),
    )


def addresses_of(request: Claim) -> tuple[str, ...]:
    """Return the distinct addresses of a claim request, in order."""
    return tuple(sorted(set(request.addresses))) if request.addresses else ()


def only_addressed_in(request: Claim) -> frozenset[str]:
    """Return the names of the queues in which a claim takes only the tasks for its addresses."""
    return frozenset(request.only_addressed or ())


def tasks_wanted(request: Claim) -> int:
    """Return how many tasks a claim request asks for."""
    return request.limit if isinstance(request, ClaimBatch) else 1


def retry_after_in_queue(tx: Transaction, queue: QueueRow) -> int:
    """Return the number of seconds until the queue's next timed event, such as a retry or a lease expiry.

    The result is rounded up, and clamped to between 1 and 30.
    """
    return retry_after(tx.one("earliest_due", queue=queue.queue).value, tx.now)


def retry_after(instant: int | None, now: int) -> int:
    """Return the number of seconds until `instant`, rounded up and clamped to the range 1 to 30.

    Return 30 if `instant` is None.
    """
    if instant is None:
        return RETRY_AFTER_SECONDS_MAX
    return max(1, min(RETRY_AFTER_SECONDS_MAX, -((now - instant) // SECOND_US)))
