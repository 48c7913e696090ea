"""Decide whether tasks are blocked by a lock, a limit, a pause or a reservation.

A reservation keeps a resource free for an earlier task that is waiting to lock it. Tasks are checked a group
at a time: a task group is a set of tasks with the same queue, kind, allowed side effects, priority and
resources.

The code that claims tasks and the code that counts blocked tasks both use this module, so the two always
agree.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence
from typing import Final, TypeVar

from msgspec import Struct

from tessera.core.canonical_json import json_text
from tessera.core.limits import GROUPS_CLOSED_EACH_MAX, NEVER_US
from tessera.limits import resources
from tessera.limits.reservations import LAST, Reservations, in_parts
from tessera.limits.resources import INSIDE, TOGETHER, USED_INSIDE
from tessera.limits.rows import GroupRow, LimitStateRow
from tessera.limits.rules import Rules, Target
from tessera.limits.shared_usage import SharedResources
from tessera.limits.usage import Usage, usage_of
from tessera.queue.rows import QueueRow
from tessera.storage.port import Transaction

QUEUE: Final[Target] = ("", "")
SKIPPED_MAX: Final = 16  # each costs a scan of the open groups
Group = TypeVar("Group", bound=GroupRow)


class Hold(Struct, frozen=True):
    """The reason why some tasks cannot start: they must wait for `resource`.

    `mark` is the access mode that is blocked. For example, with `ALONE`, the tasks that need an exclusive
    lock on the resource must wait.
    """

    resource: str
    mark: str
    until: int  # `NEVER_US` if the hold has no expiry time
    after: str = ""  # the rank of the reservation that blocks later tasks; empty if all are blocked

    @property
    def key(self) -> str:
        """A string that names what the blocked tasks wait for, stored in the `held` column.

        Tasks that wait for shared use of the resource `db` get the key `db`. All other tasks wait in an
        ordered list, whose key adds `*` and the access mode: `db*!` for an exclusive lock on `db`. Tasks that
        are blocked by an earlier task's pending lock always wait in an ordered list.
        """
        return self.resource if self.mark == TOGETHER and not self.after else f"{self.resource}*{self.mark}"

    @property
    def needle(self) -> str:
        """The substring to search for in the `uses` column, such as `,"+db"`.

        A task whose column contains the substring needs the unavailable resource. The query replaces the
        column's opening `[` with a comma, so that the first entry can match too.
        """
        return "," + json_text((INSIDE if self.mark == USED_INSIDE else self.mark) + self.resource)


class Capacity:
    """The state of one queue's limits and locks, used to decide which tasks may start.

    The state of each resource is loaded on demand and is valid for one transaction.
    """

    def __init__(self, tx: Transaction, queue: QueueRow, *, claims: SharedResources | None = None) -> None:
        """Load the queue's limits, and the current usage of the queue and of each task kind.

        To claim tasks, pass `claims`: the transaction's cache of the resources whose limits span all queues.
        The rows that are read then stay locked until the transaction ends. Omit `claims` for read-only use.
        """
        locking = claims is not None
        self.shared = claims or SharedResources(tx)
        self._tx = tx
        self._queue = queue.queue
        self._locking = locking
        self._may_wait = locking and not tx.overdue_processed
        self.rules = Rules(tx, queue.queue)
        rows = tx.all("queue_states" if locking else "states_of_queue", queue=queue.queue)
        self.usages: dict[Target, Usage] = {(row.kind, ""): usage_of(tx, self.rules, row) for row in rows}
        self.reservations = Reservations(
            tx, queue, {row.kind for row in rows if (row.paused_until or 0) > tx.now}
        )
        self.skipped: list[Hold] = []  # holds that block so many groups that queries filter them out

    def read(self, groups: Sequence[GroupRow]) -> list[str]:
        """Load the usage of the resources that the task groups need.

        Return the names of the resources that were not loaded before this call.

        On PostgreSQL, only the first read waits for locked rows. Later reads skip locked rows, because taking
        locks out of order could deadlock.
        """
        names = {name for group in groups for _, name in resources.marked(group.uses)}
        new = sorted(name for name in names if ("", name) not in self.usages)
        self.shared.read(new)
        if self.shared.rules and new:  # one claim can name several queues, in any order
            self._may_wait = self._may_wait and not self.shared.has_locked_rows
            self.shared.has_locked_rows = True
        statement = "resource_states" if self._may_wait else "resource_states_unless_locked"
        self._may_wait = self._may_wait and not new
        for part in in_parts(new):
            for row in self._tx.all(
                statement if self._locking else "states_named", queue=self._queue, resources=part
            ):
                self.usages["", row.resource] = self.usage(row)
        self.reservations.read(
            used
            for group in groups
            if group.head is not None and self._in_use(group.uses) is None
            for used in resources.marked(group.uses)
        )
        return new

    def usage(self, row: LimitStateRow) -> Usage:
        """Return the `Usage` of the resource that `row` describes.

        First load the resource's usage in other queues, with `self.shared.read`.
        """
        known = self.usages.get(("", row.resource))
        return known or usage_of(self._tx, self.rules, row, self.shared.usages.get(row.resource))

    def free(self, groups: Sequence[Group]) -> list[Group]:
        """Return the task groups whose first task may start. Call `read` on the groups first.

        As a side effect, a cause that blocks many of the groups (such as one locked resource) is added to
        `self.skipped`, so that later queries can filter out those groups in SQL.
        """
        holds = [self.hold(group) for group in groups]
        blocking = Counter(hold for hold in holds if hold is not None)
        for hold, number in blocking.most_common(SKIPPED_MAX - len(self.skipped)):
            if 2 * number >= GROUPS_CLOSED_EACH_MAX and self._may_skip(hold) and hold not in self.skipped:
                self.skipped.append(hold)
        return [group for group, hold in zip(groups, holds, strict=True) if group.head and hold is None]

    def skip(self) -> str | None:
        """Return the SQL parameter that excludes groups of blocked tasks from a query.

        The value is `self.skipped` as JSON, or None if that list is empty.
        """
        return json_text([(hold.needle, hold.after) for hold in self.skipped]) if self.skipped else None

    def hold(self, group: GroupRow) -> Hold | None:
        """Return the reason why the next task in `group` cannot start, or None if it can.

        Also return None if the group has no ready task. Call `read` on the group first.
        """
        if group.head is None:
            return None
        if (hold := self._in_use(group.uses)) is not None:
            return hold
        rank, mark, name = self._first_request(group.uses)
        return self._hold(name, mark, NEVER_US, rank) if rank < group.head else None

    def last_admitted(self, uses: str) -> str:
        """Return the last position in claim order at which a task that needs `uses` may start.

        The cutoff is the position of the first task that is waiting for a conflicting lock, because later
        tasks must not overtake that task. Return `LAST` if there is no cutoff. Call this only if the
        resources themselves are available.
        """
        return self._first_request(uses)[0]

    def opens_at(
        self, targets: Sequence[tuple[str, Target]], tried: Mapping[Target, Usage] | None = None
    ) -> int:
        """Return the earliest time at which the limits on all of `targets` let a task start.

        Return 0 if a task may start immediately. Each entry pairs an access mode (such as shared or
        exclusive) with the queue, a task kind or a resource.

        To ask what would happen if more tasks started, pass simulated usage in `tried`. Targets that are
        missing from `tried` use their real usage.
        """
        latest = 0
        for mark, target in targets:
            if (usage := (tried or self.usages).get(target) or self.usages.get(target)) is not None:
                latest = max(latest, usage.opens_at(mark, self._tx.now))
        return latest

    def blocked_kinds(self) -> list[str]:
        """Return the task kinds that are paused or have reached their concurrency or rate limit."""
        return sorted(
            target[0] for target in self.usages if target[0] and self.opens_at([(TOGETHER, target)])
        )

    def _first_request(self, uses: str) -> tuple[str, str, str]:
        marked = resources.marked(uses)
        return min(((self.reservations.first(*used), *used) for used in marked), default=(LAST, "", ""))

    def _in_use(self, uses: str) -> Hold | None:
        """Return a `Hold` if a resource in `uses` is unavailable, otherwise None.

        If several are unavailable, choose the one with the longest wait.
        """
        hold = None
        for mark, name in resources.marked(uses):
            usage = self.usages.get(("", name))
            if usage is not None and (at := usage.opens_at(mark, self._tx.now)) > (hold.until if hold else 0):
                hold = self._hold(name, mark, at)
        return hold

    def _hold(self, name: str, mark: str, until: int, after: str = "") -> Hold:
        """Build the `Hold` that makes tasks wait for the resource `name`.

        The access mode `mark` is kept, with one exception. While a parent resource such as `src` is locked,
        tasks that want to lock `src/api` (`INSIDE`) are blocked just like tasks that want to share it
        (`USED_INSIDE`). Both are then recorded as `USED_INSIDE`.
        """
        return Hold(name, USED_INSIDE if mark == INSIDE and until == NEVER_US else mark, until, after)

    def _may_skip(self, hold: Hold) -> bool:
        """Return True if a text search for `hold.needle` matches only tasks that are blocked.

        The search is too broad when a parent resource blocks only the locks on its children (`INSIDE`). For
        example, pausing `src` blocks a task that locks `src/api`. A task that merely shares `src/api` may
        start, but it has the same `/src` entry in its `uses` column.
        """
        return hold.mark != INSIDE


def used_by(uses: str) -> list[tuple[str, Target]]:
    """Decode a task's `uses` column into (access mode, key in `Capacity.usages`) pairs.

    For example, an exclusive lock on `db` becomes `("!", ("", "db"))`.
    """
    return [(mark, ("", name)) for mark, name in resources.marked(uses)]
