"""Decide whether a task may start, or is blocked by a limit, a pause or a lock.

`Usage` tracks one limit: that of the whole queue, of a task kind or of a resource. `Capacity` checks tasks
against all the limits of a queue. The code that claims tasks and the code that counts blocked tasks both use
it, so the two always agree.

Locks are fair: if a task is waiting to lock `db`, the tasks behind it that need `db` are blocked too. Tasks
with the same priority and requirements form a *task group*, and are checked together.

A task's `uses` column lists its resources, each with a *mark* for its access mode (see `resources.py`). A
*rank* is a task's sort key in its queue. A `Target` identifies a limit: `("", name)` is that of a resource.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence
from typing import Final, TypeVar

from msgspec import Struct, structs

from tessera.core.canonical_json import json_text
from tessera.core.limits import NEVER_US, SECOND_US
from tessera.queue.limits import resources
from tessera.queue.limits.reservations import LAST, Reservations, in_parts
from tessera.queue.limits.resources import ALONE, INSIDE, TOGETHER, USED_INSIDE
from tessera.queue.limits.rows import GroupRow, LimitStateRow
from tessera.queue.limits.rules import Rule, Rules, Starts, Target, recent_starts
from tessera.queue.limits.shared_usage import SharedResources, SharedUsage
from tessera.queue.rows import QueueRow
from tessera.storage.port import Transaction

GROUPS_CLOSED_EACH_MAX: Final = 64  # task groups that a claim blocks one by one; more are blocked in bulk
QUEUE: Final[Target] = ("", "")
SKIPPED_MAX: Final = 16  # each costs a scan of the open groups
Group = TypeVar("Group", bound=GroupRow)


class Hold(Struct, frozen=True):
    """The reason why a task cannot start yet: it must wait for `resource`.

    `mark` says how the task wants to use the resource, such as `+` for shared use or `!` for an exclusive
    lock.
    """

    resource: str
    mark: str
    until: int  # `NEVER_US` if the hold has no expiry time
    after: str = ""  # the rank of the reservation that blocks later tasks; empty if all are blocked

    @property
    def key(self) -> str:
        """The name under which the database lists the tasks that are waiting for this resource.

        This is usually just the resource's name, such as `db`. Waits that involve a lock get a suffix: tasks
        that want to lock `db` are listed under `db*!`.
        """
        return self.resource if self.mark == TOGETHER and not self.after else f"{self.resource}*{self.mark}"

    @property
    def needle(self) -> str:
        """A substring that SQL searches for to find the tasks that need this resource.

        A task's resources are stored as JSON, such as `["+api","+db"]`. The query replaces the `[` with a
        comma, so that every entry starts with one, and then searches for a string such as `,"+db"`.
        """
        return "," + json_text((INSIDE if self.mark == USED_INSIDE else self.mark) + self.resource)


class Capacity:
    """The state of one queue's limits and locks, used to decide which tasks may start.

    The state of each resource is loaded on demand and is valid for one transaction.
    """

    def __init__(self, tx: Transaction, queue: QueueRow, *, claims: SharedResources | None = None) -> None:
        """Load the queue's limits, and the current usage of the queue and of each task kind.

        Args:
            claims: The usage of the cross-queue limits. If given, the caller is assumed to be claiming tasks,
                so database rows are locked as they are read. Omit it for read-only use.
        """
        locking = claims is not None
        self.shared = claims or SharedResources(tx)
        self._tx = tx
        self._queue = queue.queue
        self._locking = locking
        self._may_wait = locking and not tx.overdue_processed
        self.rules = Rules(tx, queue.queue)
        rows = tx.all("queue_states" if locking else "states_of_queue", queue=queue.queue)
        self.usages: dict[Target, Usage] = {(row.kind, ""): _usage_of(tx, self.rules, row) for row in rows}
        self.reservations = Reservations(
            tx, queue, {row.kind for row in rows if (row.paused_until or 0) > tx.now}
        )
        self.skipped: list[Hold] = []  # holds that block so many groups that queries filter them out

    def read(self, groups: Sequence[GroupRow]) -> list[str]:
        """Load the usage of the resources that the tasks in `groups` need.

        Return the resource names that were not loaded before this call. On PostgreSQL, a resource may stay
        unloaded if another transaction has locked its row.
        """
        names = {name for group in groups for _, name in resources.marked(group.uses)}
        unloaded = sorted(name for name in names if ("", name) not in self.usages)
        self.shared.read(unloaded)
        if self.shared.rules and unloaded:  # one claim can name several queues, in any order
            self._may_wait = self._may_wait and not self.shared.has_locked_rows
            self.shared.has_locked_rows = True
        # Only the first batch of rows may wait for locks. Waiting for a later batch would take locks out of
        # order, which restarts the transaction if they are busy.
        statement = "resource_states" if self._may_wait else "resource_states_unless_locked"
        self._may_wait = self._may_wait and not unloaded
        for part in in_parts(unloaded):
            for row in self._tx.all(
                statement if self._locking else "states_named", queue=self._queue, resources=part
            ):
                if shared := self.shared.usages.get(row.resource):
                    shared.update(row)
                self.usages["", row.resource] = self.usage(row)
        self.reservations.read(
            used
            for group in groups
            if group.head is not None and self._in_use(group.uses) is None
            for used in resources.marked(group.uses)
        )
        return unloaded

    def usage(self, row: LimitStateRow) -> Usage:
        """Return the `Usage` of the resource that `row` describes.

        Load the resource's usage in other queues first, with `self.shared.read`.
        """
        known = self.usages.get(("", row.resource))
        return known or _usage_of(self._tx, self.rules, row, self.shared.usages.get(row.resource))

    def free(self, groups: Sequence[Group]) -> list[Group]:
        """Filter `groups`, keeping each group if its first task may start now.

        A group is a set of tasks that need the same resources. Call `read(groups)` first. Resources that
        block many groups are added to `self.skipped`, which later SQL queries use as a filter.
        """
        groups = [group for group in groups if not resources.is_addressed(group.uses)]
        holds = [self.hold(group) for group in groups]
        blocking = Counter(hold for hold in holds if hold is not None)
        for hold, number in blocking.most_common(SKIPPED_MAX - len(self.skipped)):
            if 2 * number >= GROUPS_CLOSED_EACH_MAX and self._may_skip(hold) and hold not in self.skipped:
                self.skipped.append(hold)
        return [group for group, hold in zip(groups, holds, strict=True) if group.head and hold is None]

    def skip(self) -> str | None:
        """Encode `self.skipped` as an SQL parameter that excludes tasks waiting for a busy resource.

        Return None if `self.skipped` is empty.
        """
        return json_text([(hold.needle, hold.after) for hold in self.skipped]) if self.skipped else None

    def hold(self, group: GroupRow) -> Hold | None:
        """Return the reason why the next task in `group` cannot start, or None if nothing blocks it.

        Call `read([group])` first, to load the usage of the task's resources.
        """
        if group.head is None:
            return None
        hold = self._in_use(group.uses)
        if hold is not None:
            return hold
        rank, mark, name = self._first_request(group.uses)
        return self._hold(name, mark, NEVER_US, rank) if rank < group.head else None

    def last_admitted(self, uses: str) -> str:
        """Return the last queue position from which a task may take the resources in `uses`.

        A task that is waiting to lock one of these resources must not be overtaken, so its position is the
        cutoff. If no task is waiting, return `LAST`. Positions are strings from `reservations.rank`.

        This does not check whether the resources are free.
        """
        return self._first_request(uses)[0]

    def opens_at(
        self, targets: Sequence[tuple[str, Target]], tried: Mapping[Target, Usage] | None = None
    ) -> int:
        """Return the earliest time at which a task may start, or 0 if it may start now.

        Args:
            targets: The limits that apply to the task, as (access mode, limit key) pairs.
            tried: Hypothetical usage to check instead of the real usage, for planning a batch of tasks.
        """
        latest = 0
        for mark, target in targets:
            usage = (tried or self.usages).get(target) or self.usages.get(target)
            if usage is not None:
                latest = max(latest, usage.opens_at(mark, self._tx.now))
        return latest

    def blocked_kinds(self) -> list[str]:
        """Return the task kinds that are paused or have reached their concurrency or rate limit."""
        return sorted(
            target[0] for target in self.usages if target[0] and self.opens_at([(TOGETHER, target)])
        )

    def _first_request(self, uses: str) -> tuple[str, str, str]:
        """Return (rank, mark, name) for the first task that waits to lock a resource in `uses`."""
        marked = resources.marked(uses)
        return min(((self.reservations.first(*used), *used) for used in marked), default=(LAST, "", ""))

    def _in_use(self, uses: str) -> Hold | None:
        """Return the reason why a task must wait for a resource in `uses`, or None if all are free.

        If several resources are unavailable, report the one with the longest wait.
        """
        hold = None
        for mark, name in resources.marked(uses):
            usage = self.usages.get(("", name))
            if usage is not None and (at := usage.opens_at(mark, self._tx.now)) > (hold.until if hold else 0):
                hold = self._hold(name, mark, at)
        return hold

    def _hold(self, name: str, mark: str, until: int, after: str = "") -> Hold:
        """Build a `Hold`, which records that a task must wait for the resource `name`."""
        # `INSIDE` means that the task locks a part of `name`, such as `src/api` in `src`. A pause on `src`
        # blocks only such tasks. A lock on `src` (no known end time) also blocks tasks that use `src/api`
        # without locking it, so the hold is widened to `USED_INSIDE`.
        return Hold(name, USED_INSIDE if mark == INSIDE and until == NEVER_US else mark, until, after)

    def _may_skip(self, hold: Hold) -> bool:
        """Return True if an SQL filter can select exactly the tasks that `hold` blocks."""
        # `INSIDE` means that a paused resource, such as `src`, blocks the tasks that lock a part of it, such
        # as `src/api`. The filter would also match tasks that only share `src/api`, which may still start.
        return hold.mark != INSIDE


def used_by(uses: str) -> list[tuple[str, Target]]:
    """Decode a task's `uses` column into one (access mode, limit key) pair per resource.

    For example, shared use of `db` gives `("+", ("", "db"))`. A limit key is (task kind, resource). The kind
    is empty because a resource's limit applies to every kind.
    """
    return [(mark, ("", name)) for mark, name in resources.marked(uses)]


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
        self.alone = row.alone  # running tasks that lock the resource
        self.inside = row.inside  # running tasks that use a part of it
        self.due = row.due  # when to recheck the blocked tasks
        self.more = row.more  # 1 if some tasks may still have to be unblocked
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
            is_locked = self.alone and not self.row.resource.startswith(resources.RECIPIENT_PREFIX)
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
        is_queue_or_kind = not self.row.resource
        started = json_text(self.starts) if self.starts else "[]"
        return structs.replace(
            self.row,
            leased=0 if is_queue_or_kind else self.leased,
            alone=self.alone,
            inside=self.inside,
            started=started,
            due=self.due,
            more=self.more,
        )


def _usage_of(tx: Transaction, rules: Rules, row: LimitStateRow, shared: SharedUsage | None = None) -> Usage:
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
