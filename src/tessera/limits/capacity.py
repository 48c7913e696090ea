"""Decide whether a lock, a limit, a pause or a reservation blocks a task group.

A task group is a set of tasks with the same queue, kind, effect class, priority and resources. A reservation
keeps a resource free for an earlier task that needs to lock it. The code that claims tasks and the code that
counts blocked tasks both use this module, so the two always agree.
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
from tessera.limits.rows import GroupRow
from tessera.limits.usage import Rules, Target, Usage, usage_of
from tessera.queue.rows import QueueRow
from tessera.storage.port import Transaction

QUEUE: Final[Target] = ("", "")
SKIPPED_MAX: Final = 16  # each costs a scan of the open groups
Group = TypeVar("Group", bound=GroupRow)


class Hold(Struct, frozen=True):
    """A block on all tasks that use `resource` in one way.

    `mark` says which way, such as shared use or an exclusive lock (see `resources.py`).
    """

    resource: str
    mark: str
    until: int  # `NEVER_US` if the hold has no expiry time
    after: str = ""  # the rank of the reservation that blocks later tasks; empty if all are blocked

    @property
    def key(self) -> str:
        """The value to store in the `held` column of a task group that this block stops.

        For shared use that no reservation blocks, the value is the resource name. Otherwise it is
        `resource*mark`, the name of a waiting list that is kept in claim order.
        """
        return self.resource if self.mark == TOGETHER and not self.after else f"{self.resource}*{self.mark}"

    @property
    def needle(self) -> str:
        """The substring to search for in a task's `uses` column to find out whether this block applies.

        The substring starts with a comma. To match the first entry too, the query replaces the column's
        opening `[` with a comma.
        """
        return "," + json_text((INSIDE if self.mark == USED_INSIDE else self.mark) + self.resource)


class Capacity:
    """The usage and reservations of one queue, loaded on demand within a transaction."""

    def __init__(self, tx: Transaction, queue: QueueRow, *, locking: bool) -> None:
        """Load the queue's state. With `locking`, rows stay locked until the transaction ends."""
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

        Return the names of the newly requested resources.

        On PostgreSQL, only the first read waits for locked rows. Later reads skip locked rows, because taking
        locks out of order could deadlock.
        """
        names = {name for group in groups for _, name in resources.marked(group.uses)}
        new = sorted(name for name in names if ("", name) not in self.usages)
        statement = "resource_states" if self._may_wait else "resource_states_unless_locked"
        self._may_wait = self._may_wait and not new
        for part in in_parts(new):
            for row in self._tx.all(
                statement if self._locking else "states_named", queue=self._queue, resources=part
            ):
                self.usages["", row.resource] = usage_of(self._tx, self.rules, row)
        self.reservations.read(
            used
            for group in groups
            if group.head is not None and self._in_use(group.uses) is None
            for used in resources.marked(group.uses)
        )
        return new

    def free(self, groups: Sequence[Group]) -> list[Group]:
        """Return the task groups whose first task may start. Call `read` on the groups first.

        If one resource blocks many of the groups, add that block to `skipped`, so that later queries filter
        such groups out.
        """
        holds = [self.hold(group) for group in groups]
        blocking = Counter(hold for hold in holds if hold is not None)
        for hold, number in blocking.most_common(SKIPPED_MAX - len(self.skipped)):
            if 2 * number >= GROUPS_CLOSED_EACH_MAX and self._may_skip(hold) and hold not in self.skipped:
                self.skipped.append(hold)
        return [group for group, hold in zip(groups, holds, strict=True) if group.head and hold is None]

    def skip(self) -> str | None:
        """Encode the blocks in `skipped` as JSON for the SQL parameter `skip`.

        Return None if there are none.
        """
        return json_text([(hold.needle, hold.after) for hold in self.skipped]) if self.skipped else None

    def hold(self, group: GroupRow) -> Hold | None:
        """Return what blocks the first task of a group, or None if nothing does.

        Call `read` on the group first.
        """
        if group.head is None:
            return None
        if (hold := self._in_use(group.uses)) is not None:
            return hold
        rank, mark, name = self._first_request(group.uses)
        return self._hold(name, mark, NEVER_US, rank) if rank < group.head else None

    def last_admitted(self, uses: str) -> str:
        """Return the highest rank (position in claim order) at which a task with these resources may start.

        Later tasks must wait, because an earlier task has reserved a lock. Call this only for a task group
        that the current usage of its resources does not block.
        """
        return self._first_request(uses)[0]

    def opens_at(
        self, targets: Sequence[tuple[str, Target]], tried: Mapping[Target, Usage] | None = None
    ) -> int:
        """Return the earliest time at which all the given limits allow a task to start, or 0 for now.

        Each target is the queue, a kind or a resource. If `tried` has a usage for a target, that usage
        replaces the current usage.
        """
        latest = 0
        for mark, target in targets:
            if (usage := (tried or self.usages).get(target) or self.usages.get(target)) is not None:
                latest = max(latest, usage.opens_at(mark, self._tx.now))
        return latest

    def blocked_kinds(self) -> list[str]:
        """Return the kinds that are paused or at their limit."""
        return sorted(
            target[0] for target in self.usages if target[0] and self.opens_at([(TOGETHER, target)])
        )

    def _first_request(self, uses: str) -> tuple[str, str, str]:
        marked = resources.marked(uses)
        return min(((self.reservations.first(*used), *used) for used in marked), default=(LAST, "", ""))

    def _in_use(self, uses: str) -> Hold | None:
        """Return the block caused by the resource in `uses` that stays unavailable the longest.

        Return None if all the resources are available.
        """
        hold = None
        for mark, name in resources.marked(uses):
            usage = self.usages.get(("", name))
            if usage is not None and (at := usage.opens_at(mark, self._tx.now)) > (hold.until if hold else 0):
                hold = self._hold(name, mark, at)
        return hold

    def _hold(self, name: str, mark: str, until: int, after: str = "") -> Hold:
        """Build a `Hold` for one way of using a resource.

        `INSIDE` is replaced by `USED_INSIDE`, so that tasks with either mark wait in the same list. During a
        pause the two stay separate, because a pause blocks only `INSIDE`.
        """
        return Hold(name, USED_INSIDE if mark == INSIDE and until == NEVER_US else mark, until, after)

    def _may_skip(self, hold: Hold) -> bool:
        """Return True if queries may filter out blocked task groups by searching for `hold.needle`.

        That is unsafe for the mark `INSIDE`. The search would also match `USED_INSIDE`, which a pause does
        not block.
        """
        return hold.mark != INSIDE


def used_by(uses: str) -> list[tuple[str, Target]]:
    """Return a (mark, target) pair for each resource in a task's `uses` column.

    The mark says how the task uses the resource. The target is the resource's key in `Capacity.usages`.
    """
    return [(mark, ("", name)) for mark, name in resources.marked(uses)]
