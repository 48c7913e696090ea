"""Enforce the resource limits that apply across all queues.

Each queue counts its own use of a resource, and this module adds up the counts. A claim locks each resource
that it reads, so that concurrent claims cannot exceed a limit.

When a resource is at its limit, the queues that need it take turns, longest wait first.

Tasks whose steps need such a resource wait in a *line*. A task keeps its *place* there while it is suspended,
and is *called* (woken) when its turn comes. If it does not ask again within `CALL_SECONDS`, those behind it
may pass. They pass immediately if it is paused.

Why: docs/decisions/limits.md#a-shared-limit-adds-up-the-queues-counters

Why: docs/decisions/applications.md#limits-on-steps
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Sequence
from copy import copy
from functools import partial
from types import SimpleNamespace
from typing import Final

import msgspec
from msgspec import Struct, structs
from msgspec.structs import replace

from tessera.core.canonical_json import json_text
from tessera.core.limits import CONCURRENCY_MAX, NEVER_US, PAGE_DEFAULT, SECOND_US
from tessera.queue.limits.reservations import in_parts
from tessera.queue.limits.resources import INSIDE, USED_INSIDE
from tessera.queue.limits.rows import LimitStateRow, Place
from tessera.queue.limits.rules import Rule, SharedRules, recent_starts
from tessera.queue.models import StepUsage
from tessera.queue.rows import QueueRow, TaskRow
from tessera.storage.port import Transaction

SHARED_TURN_SECONDS: Final = 5  # how long a free slot of a shared resource is kept for a waiting queue
_ASKED_REFRESH_US: Final = 30 * SECOND_US  # a more recent `asked_at` is not rewritten
CALL_SECONDS: Final = 5
CALL_US: Final = CALL_SECONDS * SECOND_US
FRONT_TASKS_MAX: Final = 50  # no request reads more of a line


class Turn(Struct, frozen=True, array_like=True, order=True):
    """One queue's place in line for a resource that several queues compete for.

    The queue that has waited longest sorts first.
    """

    since: int
    queue: int
    asked_at: int  # when one of the queue's claims was last blocked
    ends_at: int = 0  # when the queue loses the slot that is kept for it; 0 while no slot is free


_TURNS = msgspec.json.Decoder(list[Turn])


class SharedUsage:
    """The usage of one resource in all queues, including tasks started in this transaction."""

    def __init__(self, limit: Rule, rows: Iterable[LimitStateRow], turns: Iterable[Turn], now: int) -> None:
        self.limit = limit
        self.rows = {row.queue: row for row in rows}
        self.turns = [turn for turn in turns if turn.ends_at <= 0 or turn.ends_at > now]
        self.started_in: tuple[int, ...] = ()  # the queue of each task started in this transaction
        self.leased = sum(row.leased + row.alone for row in self.rows.values())
        self.paused_until = max((row.paused_until or 0 for row in self.rows.values()), default=0)
        starts = {queue: recent_starts(row.started, now) for queue, row in self.rows.items()}
        self._starts = sorted(start for of_queue in starts.values() for start in of_queue)
        self._users = {
            queue
            for queue, row in self.rows.items()
            if row.leased or row.alone or starts[queue] or now < (row.paused_until or 0)
        }

    def copy(self) -> SharedUsage:
        """Return an independent copy, for trying out whether more tasks could start."""
        return copy(self)  # `start` replaces the attributes that it changes

    def update(self, row: LimitStateRow) -> None:
        """Replace one queue's counters with the newer `row`, and adjust the total for all queues."""
        # On PostgreSQL, another transaction can end a lease after the counters were loaded. With the stale
        # total, we could mark tasks as waiting for that lease to end, and nothing would ever unblock them.
        old = self.rows.get(row.queue)
        if old is not None:
            self.leased += row.leased + row.alone - old.leased - old.alone
            self.rows[row.queue] = row

    def is_full(self) -> bool:
        """Return True if the concurrency limit is reached."""
        return self.limit.at_once is not None and self.leased >= self.limit.at_once

    def is_contended(self, queue: int) -> bool:
        """Return True if any queue other than `queue` is using, pausing or waiting for this resource."""
        return bool({*self._users, *self.started_in, *(turn.queue for turn in self.turns)} - {queue})

    def opens_at(self, queue: int, mark: str, now: int) -> int:
        """Return the earliest time at which this cross-queue limit lets `queue` start another task.

        Return 0 if a task may start now. Return the constant `NEVER_US` if the time is unknown, because a
        running task must end first or other queues have waited longer.

        `mark` says how the task uses the limited resource, such as `+` (shared) or `!` (exclusive).
        """
        if mark == USED_INSIDE:
            return 0
        if now < self.paused_until:
            return self.paused_until
        if mark == INSIDE:
            return 0
        if self.is_full():
            return NEVER_US
        if at := self.limit.rate_opens_at(self._starts):
            return at
        ahead = next((place for place, turn in enumerate(self.turns) if turn.queue == queue), len(self.turns))
        return NEVER_US if ahead >= self._free_slots(now) else 0

    def start(self, queue: int, now: int) -> None:
        """Count one more running task from `queue` against this cross-queue limit.

        If `queue` was waiting for a free slot, remove it from the waiting list.
        """
        self.leased += 1
        self.started_in += (queue,)
        self._starts = [*self._starts, (now, 1)]
        self.turns = [turn for turn in self.turns if turn.queue != queue]

    def wait(self, queue: int, since: int, now: int) -> None:
        """Add `queue` to this resource's wait list, as if it had been waiting since `since`."""
        turn = next((turn for turn in self.turns if turn.queue == queue), Turn(since, queue, now))
        asked_at = turn.asked_at if now < turn.asked_at + _ASKED_REFRESH_US else now
        others = (other for other in self.turns if other.queue != queue)
        self.turns = sorted([*others, Turn(since, queue, asked_at, turn.ends_at)])

    def timed_turns(self, now: int) -> list[Turn]:
        """Return the waiting list for this cross-queue limit, with each entry's deadline updated.

        When a slot becomes free for a waiting queue, the queue has `SHARED_TURN_SECONDS` to start a task.
        After that deadline, it is dropped from the list.
        """
        free = self._free_slots(now)
        ends_at = now + SHARED_TURN_SECONDS * SECOND_US
        return [
            structs.replace(turn, ends_at=(turn.ends_at or ends_at) if place < free else 0)
            for place, turn in enumerate(self.turns)
        ]

    def _free_slots(self, now: int) -> int:
        free = 0 if now < self.paused_until else CONCURRENCY_MAX
        if self.limit.at_once is not None:
            free = min(free, self.limit.at_once - self.leased)
        if self.limit.per_minute is not None:
            free = min(free, self.limit.per_minute - sum(tasks for _, tasks in self._starts))
        return free


class SharedResources:
    """A per-transaction cache of how much of each cross-queue limit is in use."""

    def __init__(
        self, tx: Transaction, require_current: Callable[[Transaction, QueueRow], None] | None = None
    ) -> None:
        """Create an empty cache of the usage of cross-queue limits.

        Args:
            require_current: Called to make sure that a queue's usage is up to date. It raises `Overdue` if
                expired leases are still being counted. Required when claiming tasks. Omit it for read-only
                use, which ignores the order in which queues are waiting for a resource.
        """
        self._tx = tx
        self._require_current = require_current
        self.rules = SharedRules(tx)
        self.usages: dict[str, SharedUsage] = {}
        self._stored: dict[str, str] = {}  # the `waiting` column of each resource that has one
        self.has_locked_rows = False  # a claim has locked resource rows of some queue

    def read(self, names: Iterable[str]) -> None:
        """Load the usage of each resource in `names` that has a limit across all queues."""
        if not self.rules:
            return
        tx = self._tx
        unloaded = {name: rule for name in names if name not in self.usages and (rule := self.rules.of(name))}
        rows: dict[str, list[LimitStateRow]] = {name: [] for name in unloaded}
        for part in in_parts(sorted(unloaded)):
            for row in tx.all("shared_states", resources=part, now=tx.now):
                rows[row.resource].append(row)
            self._stored |= {row.resource: row.waiting for row in tx.all("shared_turns", resources=part)}
        for name, rule in unloaded.items():
            turns = self._turns(name) if self._require_current else ()
            self.usages[name] = SharedUsage(rule, rows[name], turns, tx.now)
        if self._require_current is not None:  # an expired lease may be in a queue that no worker polls
            full = (row for name in unloaded if self.usages[name].is_full() for row in rows[name])
            for queue in sorted({row.queue for row in full if row.leased or row.alone}):
                self._require_current(tx, tx.one("queue_numbered", queue=queue))

    def wait(self, queue: int, blocking: Iterable[str], needed: Iterable[str]) -> None:
        """Add `queue` to the waiting list of each resource in `blocking`.

        Args:
            blocking: The unavailable resources that keep one of the queue's tasks from starting.
            needed: All the resources that this task needs.
        """
        # Use the same waiting-since time in every list. Otherwise two queues could each be first for one
        # resource and block each other.
        turns = [turn for name in needed if name in self.usages for turn in self.usages[name].turns]
        last = max([self._tx.now, *(turn.since + 1 for turn in turns)])
        since = min((turn.since for turn in turns if turn.queue == queue), default=last)
        for name in blocking:
            # A queue that has just started a task may have no idle worker left, so keep no slot for it.
            if queue not in self.usages[name].started_in:
                self.usages[name].wait(queue, since, self._tx.now)

    def last_asked_at(self, queue: int) -> int:
        """Return the last time that a worker asked `queue` for a task but hit a cross-queue limit.

        Only the limits already loaded into this cache are considered. Return 0 if `queue` is not waiting for
        any of them.
        """
        turns = (turn for name in self._stored for turn in self._turns(name))
        return max((turn.asked_at for turn in turns if turn.queue == queue), default=0)

    def write(self) -> None:
        """Save the wait lists that have changed. They record which queues wait for each resource."""
        for name, usage in self.usages.items():
            waiting = msgspec.json.encode(usage.timed_turns(self._tx.now)).decode()
            if usage.turns and waiting != self._stored.get(name):
                self._tx.write("save_shared_turns", resource=name, waiting=waiting)
            elif not usage.turns and name in self._stored:
                self._tx.write("remove_shared_turns", resource=name)

    def _turns(self, name: str) -> list[Turn]:
        return _TURNS.decode(self._stored.get(name, "[]"))


def apply_to(tx: Transaction, queues: Iterable[QueueRow | None]) -> bool:
    """Return True if a cross-queue limit might apply to tasks in any of the `queues`."""
    for queue in queues:
        if queue is not None and queue.limited:
            return bool(SharedRules(tx))
    return False


def lock(tx: Transaction, *, exclusive: bool = False) -> None:
    """Keep the shared limits unchanged until the commit or, if `exclusive`, wait for all that use them."""
    tx.one("hold_shared_rules", exclusive=exclusive)


def wake_waiting_queues(tx: Transaction, names: Sequence[str]) -> None:
    """Wake the workers of every queue that is waiting for one of the resources in `names`.

    Call this after freeing the resources. On Cloudflare D1, nobody is woken, and the workers find out at
    their next poll.
    """
    tx.follow_up(partial(_wake, tx, names), exclusive=False)


def _wake(tx: Transaction, names: Sequence[str]) -> None:
    rules = SharedRules(tx)
    if rules and (shared := sorted({name for name in names if rules.of(name)})):
        for row in tx.all("shared_turns", resources=json_text(shared)):
            for turn in _TURNS.decode(row.waiting):
                tx.ready(turn.queue)


def _overdue_before(tx: Transaction) -> int:
    """Return the time before which a task must have been due to no longer hold up its line."""
    return tx.now - CALL_US


def front_params(resource: str, now: int) -> dict[str, object]:
    """Return the parameters of the query `line_front`."""
    return dict(resource=resource, now=now, call_us=CALL_US, limit=FRONT_TASKS_MAX)


def front_of_line(tx: Transaction, resource: str) -> list[Place]:
    """Return the first places of a resource's line, in order."""
    return tx.all("line_front", **front_params(resource, tx.now))


def next_call_due(tx: Transaction, task: TaskRow) -> tuple[str | None, float]:
    """Return the resource that a task must ask for next, and the seconds until then."""
    places = tx.all("places_of_task", task_id=task.task_id)
    waiting = (stored for stored in places if stored.is_waiting and stored.due_at > _overdue_before(tx))
    place = min(waiting, key=lambda stored: stored.due_at, default=None)
    return (place.resource, max(0, place.due_at - tx.now) / SECOND_US) if place else (None, 0)


def confirm_uncalled(tx: Transaction, task: TaskRow, seconds: float) -> None:
    """Check that a task being suspended has not been called since `next_call_due` returned `seconds`."""
    if seconds:
        due_at = tx.now + round(seconds * SECOND_US)
        tx.expect_none("places_due_between", serial=task.serial, after=_overdue_before(tx), before=due_at)


def line_counts(tx: Transaction, queue: int = 0) -> list[StepUsage]:
    """Return the running steps and the waiting tasks of each resource, in one queue or by default in all."""
    rows = tx.all("permit_counts", queue=queue, now=tx.now, overdue=_overdue_before(tx), limit=PAGE_DEFAULT)
    return [StepUsage(row.resource, row.running, row.waiting) for row in rows]


def call_from_lines(tx: Transaction, places: Iterable[Place]) -> None:
    """Notify tasks that their turn has come. One that is about to be suspended continues immediately."""
    if uncalled := [replace(place, due_at=tx.now) for place in places if place.due_at > tx.now]:
        tx.save_any("call_place", uncalled)
        _wake_called(tx, {place.queued_in for place in uncalled if place.queued_in})


def lines_affected_by_pause(tx: Transaction, queues: Collection[int], resource: str = "") -> list[Place]:
    """Return the tasks to call when `queues`, or a kind or `resource` in them, are about to be paused.

    A line may be relying on a task that the pause stops, so the first task of each kind in each queue asks
    again. Those that are paused do so when the pause ends.
    """
    names = [row.value for row in tx.all("lines_of_queues", queues=json_text(sorted(queues)))]
    return tx.all("first_of_lanes", resources=json_text(names), paused=resource, now=tx.now) if names else []


def next_params(permits: Collection[str], now: int) -> dict[str, object]:
    """Return the parameters of the query `queues_next_in_line`."""
    return dict(permits=json_text(sorted(permits)), now=now, limit=len(permits))


class Returns:
    """Gives back the permits of steps that have ended, and wakes one waiting task for each.

    A *permit* counts one running step against a limit (see `permits.py`). The constructor only reads.

    The database picks these tasks as it writes, so that concurrent transactions call different ones.
    """

    def __init__(self, tx: Transaction, returned: Sequence[SimpleNamespace]) -> None:
        self._returned = returned
        self._permits = {entry.permit: entry for entry in returned}
        rows = tx.all("queues_next_in_line", **next_params(self._permits, tx.now))
        self._queues = {row.value for row in rows}

    def write(self, tx: Transaction) -> None:
        """End the permits, and wake the tasks. A step that never started leaves its line instead."""
        tx.save_any("withdraw_place", self._returned)
        tx.save_any("call_next", list(self._permits.values()))
        tx.save_any("end_permit", self._returned)
        _wake_called(tx, self._queues)


def _wake_called(tx: Transaction, queues: Iterable[int]) -> None:
    tx.save_any("wake_called", [SimpleNamespace(now=tx.now)])
    for queue in queues:
        tx.alarm(queue, tx.now)
        tx.ready(queue)
