"""Track how much of each limit is in use, for a whole queue and for each kind and resource in the queue."""

from __future__ import annotations

from msgspec import Struct, structs

from tessera.core.canonical_json import json_text
from tessera.core.limits import NEVER_US, SECOND_US
from tessera.queue.limits import recipients
from tessera.queue.limits.resources import ALONE, INSIDE, USED_INSIDE
from tessera.queue.limits.rows import LimitStateRow
from tessera.queue.limits.rules import Rule, Rules, Starts, recent_starts
from tessera.queue.limits.shared_usage import SharedUsage
from tessera.storage.port import Transaction


class Usage:
    """Counts the running and recently started tasks of one queue, task kind or resource.

    The counts include tasks started in this transaction.
    """

    __slots__ = ("alone", "due", "inside", "leased", "limit", "more", "row", "shared", "starts")

    def __init__(
        self, row: LimitStateRow, limit: Rule, leased: int, now: int, shared: SharedUsage | None = None
    ) -> None:
        self.row = row
        self.limit = limit
        self.shared = shared  # the resource's usage in all queues, if it has a shared limit
        self.leased = leased
        self.alone = row.alone
        self.inside = row.inside
        self.due = row.due
        self.more = row.more
        self.starts: Starts = recent_starts(row.started, now) if self._counts_starts() else []

    def _counts_starts(self) -> bool:
        return self.limit.per_minute is not None or (
            self.shared is not None and self.shared.limit.per_minute is not None
        )

    def copy(self) -> Usage:
        """Return an independent copy, for trying out whether more tasks could start."""
        other = Usage.__new__(Usage)
        for name in Usage.__slots__:
            setattr(other, name, getattr(self, name))
        other.starts = list(self.starts)
        other.shared = None if self.shared is None else self.shared.copy()
        return other

    def opens_at(self, mark: str, now: int) -> int:
        """Return the earliest time, in microseconds, at which this limit lets another task start.

        Return 0 if a task may start now. Return the constant `NEVER_US` if the time is unknown, for example
        because a running task must end first.

        `mark` says how the task uses the limited resource, such as `+` (shared) or `!` (exclusive).
        """
        at = self._opens_in_queue_at(mark, now)
        return at if at or self.shared is None else self.shared.opens_at(self.row.queue, mark, now)

    def waits_for_other_queues(self, mark: str, now: int) -> bool:
        """Return True if this resource is available within this queue, but other queues block it.

        For example, they may have used up its cross-queue limit. `mark` is the access mode, such as `+`
        (shared) or `!` (exclusive).
        """
        return (
            self.shared is not None
            and self.shared.is_contended(self.row.queue)
            and not self._opens_in_queue_at(mark, now)
            and self.shared.opens_at(self.row.queue, mark, now) > 0
        )

    def _opens_in_queue_at(self, mark: str, now: int) -> int:
        if mark == USED_INSIDE:
            is_locked = self.alone and not self.row.resource.startswith(recipients.RECIPIENT_PREFIX)
            return NEVER_US if is_locked else 0
        if self.row.paused_until is not None and now < self.row.paused_until:
            return self.row.paused_until
        if self.alone or (mark == ALONE and (self.leased or self.inside)):
            return NEVER_US
        if mark == INSIDE:
            return 0
        if self.limit.at_once is not None and self.leased >= self.limit.at_once:
            return NEVER_US
        return self.limit.rate_opens_at(self.starts)

    def start(self, mark: str, now: int) -> None:
        """Count one more task as running, and record its start for the rate limit.

        `mark` says how the task uses the limited resource, such as `TOGETHER` (shared) or `ALONE` (locked).
        """
        if mark in (INSIDE, USED_INSIDE):
            self.inside += 1
            return
        if mark == ALONE:
            self.alone += 1
        else:
            self.leased += 1
        if self.shared is not None:
            self.shared.start(self.row.queue, now)
        if self._counts_starts():
            last, tasks = self.starts[-1] if self.starts else (0, 0)
            if last // SECOND_US == now // SECOND_US:  # one entry per second, so at most 61 entries
                self.starts[-1] = now, tasks + 1
            else:
                self.starts.append((now, 1))

    def recheck_at(self, instant: int) -> None:
        """Set a timer to recheck the blocked tasks at the time `instant`, unless one is due sooner.

        Does nothing if `instant` is 0 or `NEVER_US`.
        """
        if 0 < instant < NEVER_US and (self.due is None or instant < self.due):
            self.due = instant

    def used(self) -> Used:
        """Return the change in this resource's task counts since they were read from the database."""
        row = self.row
        started = json_text(self.starts) if self.starts else "[]"
        return Used(
            row.queue,
            row.resource,
            self.leased - row.leased,
            self.alone - row.alone,
            self.inside - row.inside,
            started,
            self.due,
            row.leased,
            row.alone,
            row.inside,
        )

    def after(self) -> LimitStateRow:
        """Return the `limit_states` row to save, with the updated counters.

        The `leased` column is maintained only for resources. For a queue or a task kind it is always 0.
        """
        counted = not self.row.resource
        started = json_text(self.starts) if self.starts else "[]"
        return structs.replace(
            self.row,
            leased=0 if counted else self.leased,
            alone=self.alone,
            inside=self.inside,
            started=started,
            due=self.due,
            more=self.more,
        )


def usage_of(tx: Transaction, rules: Rules, row: LimitStateRow, shared: SharedUsage | None = None) -> Usage:
    """Build a limit's `Usage` from its database row.

    For a concurrency limit on a whole queue or a task kind, this runs a query to count the leases.
    """
    limit = rules.of(row.kind, row.resource)
    leased = row.leased
    if not row.resource and limit.at_once is not None:
        leased = tx.one("leased_of_kind", queue=row.queue, kind=row.kind).value
    return Usage(row, limit, leased, tx.now, shared)


class Used(Struct, frozen=True):
    """An update to a resource's usage. The `was_*` fields hold the old counts, for a compare-and-swap."""

    queue: int
    resource: str
    leased: int
    alone: int
    inside: int
    started: str
    due: int | None
    was_leased: int
    was_alone: int
    was_inside: int
