"""Enforce the resource limits that apply across all queues.

Each queue counts its own use of a resource, and this module adds up the counts. A claim locks each resource
that it reads, so that concurrent claims cannot exceed a limit.

When a resource is at its limit, the queues that need it take turns, longest wait first.

Why: docs/decisions/limits.md#a-shared-limit-adds-up-the-queues-counters
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from copy import copy
from functools import partial
from typing import Final

import msgspec
from msgspec import Struct, structs

from tessera.core.canonical_json import json_text
from tessera.core.limits import CONCURRENCY_MAX, NEVER_US, SECOND_US
from tessera.queue.limits.reservations import in_parts
from tessera.queue.limits.resources import INSIDE, USED_INSIDE
from tessera.queue.limits.rows import LimitStateRow
from tessera.queue.limits.rules import Rule, SharedRules, recent_starts
from tessera.queue.rows import QueueRow
from tessera.storage.port import Transaction

SHARED_TURN_SECONDS: Final = 5  # how long a free slot of a shared resource is kept for a waiting queue
_ASKED_REFRESH_US: Final = 30 * SECOND_US  # a more recent `asked_at` is not rewritten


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
        self.turns = [turn for turn in turns if not 0 < turn.ends_at <= now]
        self.started_in: tuple[int, ...] = ()  # the queue of each task started in this transaction
        self.leased = sum(row.leased + row.alone for row in self.rows.values())
        self.paused_until = max((row.paused_until or 0 for row in self.rows.values()), default=0)
        starts = {queue: recent_starts(row.started, now) for queue, row in self.rows.items()}
        self._starts = sorted(start for each in starts.values() for start in each)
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
        new = {name: rule for name in names if name not in self.usages and (rule := self.rules.of(name))}
        rows: dict[str, list[LimitStateRow]] = {name: [] for name in new}
        for part in in_parts(sorted(new)):
            for row in tx.all("shared_states", resources=part, now=tx.now):
                rows[row.resource].append(row)
            self._stored |= {row.resource: row.waiting for row in tx.all("shared_turns", resources=part)}
        for name, rule in new.items():
            turns = self._turns(name) if self._require_current else ()
            self.usages[name] = SharedUsage(rule, rows[name], turns, tx.now)
        if self._require_current is not None:  # an expired lease may be in a queue that no worker polls
            full = (row for name in new if self.usages[name].is_full() for row in rows[name])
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
