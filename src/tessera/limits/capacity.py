"""Decides what blocks a group of tasks: a lease, a limit, a pause or a reservation.

Claims and the counts of held-back tasks share this, so they cannot disagree.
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
from tessera.limits.usage import Rules, Thing, Usage, usage_of
from tessera.queue.rows import QueueRow
from tessera.storage.port import Transaction

QUEUE: Final[Thing] = ("", "")
SKIPPED_MAX: Final = 16  # each costs a scan of the open groups
Group = TypeVar("Group", bound=GroupRow)


class Hold(Struct, frozen=True):
    """Why tasks that use a resource in one way cannot start."""

    resource: str
    mark: str
    until: int  # `NEVER_US` if time alone does not end it
    after: str = ""  # the rank of the reservation that blocks later tasks; empty if all are blocked

    @property
    def key(self) -> str:
        """What `held` becomes for a blocked group: the resource, or one of its lines."""
        return self.resource if self.mark == TOGETHER and not self.after else f"{self.resource}*{self.mark}"

    @property
    def needle(self) -> str:
        """The text that finds this use in a stored `uses` whose opening bracket is replaced by a comma."""
        return "," + json_text((INSIDE if self.mark == USED_INSIDE else self.mark) + self.resource)


class Capacity:
    """The usage and the reservations of one queue, read as far as a transaction needs them."""

    def __init__(self, tx: Transaction, queue: QueueRow, *, locking: bool) -> None:
        """With `locking`, other claims wait for every row that is read until the transaction ends."""
        self._tx = tx
        self._queue = queue.queue
        self._locking = locking
        self._may_wait = locking and not tx.settled
        self.rules = Rules(tx, queue.queue)
        rows = tx.all("queue_states" if locking else "states_of_queue", queue=queue.queue)
        self.usages: dict[Thing, Usage] = {(row.kind, ""): usage_of(tx, self.rules, row) for row in rows}
        self.reservations = Reservations(
            tx, queue, {row.kind for row in rows if (row.paused_until or 0) > tx.now}
        )
        self.skipped: list[Hold] = []  # these block so many groups that statements leave them out

    def read(self, groups: Sequence[GroupRow]) -> list[str]:
        """Read the usage of the resources of some groups. Return the names that were asked for.

        On PostgreSQL only the first read waits for locked rows. Later ones would wait out of order and could
        deadlock, so they leave such rows out.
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
        """Return those of some groups, which were read, whose first task may start. A cause that blocks many
        of the others is added to `skipped`.
        """
        holds = [self.hold(group) for group in groups]
        blocking = Counter(hold for hold in holds if hold is not None)
        for hold, number in blocking.most_common(SKIPPED_MAX - len(self.skipped)):
            if 2 * number >= GROUPS_CLOSED_EACH_MAX and self._may_skip(hold) and hold not in self.skipped:
                self.skipped.append(hold)
        return [group for group, hold in zip(groups, holds, strict=True) if group.head and hold is None]

    def skip(self) -> str | None:
        """Return `skipped` as the parameter that statements take."""
        return json_text([(hold.needle, hold.after) for hold in self.skipped]) if self.skipped else None

    def hold(self, group: GroupRow) -> Hold | None:
        """Return what blocks the first task of a group that was read, or None."""
        if group.head is None:
            return None
        if (hold := self._in_use(group.uses)) is not None:
            return hold
        rank, mark, name = self._first_request(group.uses)
        return self._hold(name, mark, NEVER_US, rank) if rank < group.head else None

    def last_admitted(self, uses: str) -> str:
        """Return the last rank that reservations allow to start, for a group that no usage blocks."""
        return self._first_request(uses)[0]

    def opens_at(
        self, things: Sequence[tuple[str, Thing]], tried: Mapping[Thing, Usage] | None = None
    ) -> int:
        """Return when all of some things let a task start, 0 for now. `tried` replaces some usages."""
        latest = 0
        for mark, thing in things:
            if (usage := (tried or self.usages).get(thing) or self.usages.get(thing)) is not None:
                latest = max(latest, usage.opens_at(mark, self._tx.now))
        return latest

    def blocked_kinds(self) -> list[str]:
        """Return the kinds that are paused or at their limit."""
        return sorted(thing[0] for thing in self.usages if thing[0] and self.opens_at([(TOGETHER, thing)]))

    def _first_request(self, uses: str) -> tuple[str, str, str]:
        marked = resources.marked(uses)
        return min(((self.reservations.first(*used), *used) for used in marked), default=(LAST, "", ""))

    def _in_use(self, uses: str) -> Hold | None:
        """Return the resource whose usage blocks a group longest, or None."""
        hold = None
        for mark, name in resources.marked(uses):
            usage = self.usages.get(("", name))
            if usage is not None and (at := usage.opens_at(mark, self._tx.now)) > (hold.until if hold else 0):
                hold = self._hold(name, mark, at)
        return hold

    def _hold(self, name: str, mark: str, until: int, after: str = "") -> Hold:
        """Only a pause treats the two marks for a parent differently, so otherwise they share a line."""
        return Hold(name, USED_INSIDE if mark == INSIDE and until == NEVER_US else mark, until, after)

    def _may_skip(self, hold: Hold) -> bool:
        """The needle of `INSIDE` also finds `USED_INSIDE`, which a pause does not block."""
        return hold.mark != INSIDE


def used_by(uses: str) -> list[tuple[str, Thing]]:
    """Return the resources of a task's row, each with its mark."""
    return [(mark, ("", name)) for mark, name in resources.marked(uses)]
