"""Decide what blocks a task group: a lock, a limit, a pause or a reservation.

Claims and the counts of blocked tasks both use this module, so they always agree.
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
    """The reason that tasks cannot start when they use a resource with a particular mark."""

    resource: str
    mark: str
    until: int  # `NEVER_US` if the hold has no expiry time
    after: str = ""  # the rank of the reservation that blocks later tasks; empty if all are blocked

    @property
    def key(self) -> str:
        """The value of a blocked group's `held` column: the resource name or one of its wait lines."""
        return self.resource if self.mark == TOGETHER and not self.after else f"{self.resource}*{self.mark}"

    @property
    def needle(self) -> str:
        """The substring that matches this use in a stored `uses`, with its `[` replaced by a comma."""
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
        """Load the usage of the groups' resources, and return the names that were not loaded before.

        On PostgreSQL, only the first read waits for locked rows. Later reads skip them, because taking locks
        out of order could deadlock.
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
        """Return the groups whose first task may start. Call `read` on the groups first.

        A hold that blocks many groups is added to `skipped`.
        """
        holds = [self.hold(group) for group in groups]
        blocking = Counter(hold for hold in holds if hold is not None)
        for hold, number in blocking.most_common(SKIPPED_MAX - len(self.skipped)):
            if 2 * number >= GROUPS_CLOSED_EACH_MAX and self._may_skip(hold) and hold not in self.skipped:
                self.skipped.append(hold)
        return [group for group, hold in zip(groups, holds, strict=True) if group.head and hold is None]

    def skip(self) -> str | None:
        """Return `skipped` as a JSON statement parameter."""
        return json_text([(hold.needle, hold.after) for hold in self.skipped]) if self.skipped else None

    def hold(self, group: GroupRow) -> Hold | None:
        """Return the hold that blocks a loaded group's first task, or None."""
        if group.head is None:
            return None
        if (hold := self._in_use(group.uses)) is not None:
            return hold
        rank, mark, name = self._first_request(group.uses)
        return self._hold(name, mark, NEVER_US, rank) if rank < group.head else None

    def last_admitted(self, uses: str) -> str:
        """Return the last rank that reservations allow to start, for a group not blocked by usage."""
        return self._first_request(uses)[0]

    def opens_at(
        self, targets: Sequence[tuple[str, Target]], tried: Mapping[Target, Usage] | None = None
    ) -> int:
        """Return the time at which all the given targets allow a start, or 0 for now.

        Entries in `tried` override the current usage.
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
        """Return the hold from the resource whose usage blocks a group the longest, or None."""
        hold = None
        for mark, name in resources.marked(uses):
            usage = self.usages.get(("", name))
            if usage is not None and (at := usage.opens_at(mark, self._tx.now)) > (hold.until if hold else 0):
                hold = self._hold(name, mark, at)
        return hold

    def _hold(self, name: str, mark: str, until: int, after: str = "") -> Hold:
        """Build a hold. `INSIDE` and `USED_INSIDE` share a wait line, except during a pause."""
        return Hold(name, USED_INSIDE if mark == INSIDE and until == NEVER_US else mark, until, after)

    def _may_skip(self, hold: Hold) -> bool:
        """Return False for `INSIDE`: its needle also matches `USED_INSIDE`, which a pause does not block."""
        return hold.mark != INSIDE


def used_by(uses: str) -> list[tuple[str, Target]]:
    """Return a (mark, target) pair for each resource in a task's `uses` column."""
    return [(mark, ("", name)) for mark, name in resources.marked(uses)]
