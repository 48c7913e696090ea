"""The room and the line of each shared limit, as the steps in one transaction find and change them.

Why: docs/decisions/applications.md#limits-on-steps
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Sequence
from functools import cached_property
from types import SimpleNamespace
from typing import Final

from msgspec.structs import asdict, replace

from tessera.queue.limits import lines
from tessera.queue.limits.rows import PermitUsage, Place
from tessera.queue.limits.rules import MINUTE_US, Rule, SharedRules
from tessera.queue.rows import TaskRow
from tessera.storage.port import Transaction

ASSUMED_TOKENS: Final = 10_000  # of a step, until one has ended


def demand(uses: Iterable[Sequence[str]]) -> Counter[str]:
    """Count the steps that use each resource, given the resources of each step."""
    return Counter(name for names in uses for name in set(names))


def usage_params(name: str, rule: Rule, wanted: int, now: int) -> dict[str, object]:
    """Return the parameters of the query `contended_usage`."""
    constants = dict(assumed_tokens=ASSUMED_TOKENS, call_us=lines.CALL_US)
    return asdict(rule) | constants | dict(resource=name, wanted=wanted, now=now)


class StepLimit:
    """One resource. Its state includes the decisions of this transaction, which are not written yet.

    Attributes:
        rule: None if the resource has no limit.
        granted: The permits that this transaction has given.
        called: The places whose turn has come, by task serial.
    """

    def __init__(self, tx: Transaction, name: str, wanted: int) -> None:
        self._tx = tx
        self.name = name
        self.rule = SharedRules(tx).of(name)
        rows = tx.all("contended_usage", **usage_params(name, self.rule, wanted, tx.now)) if self.rule else []
        self._usage: PermitUsage | None = rows[0] if rows else None  # None if all `wanted` steps may start
        self._changed: dict[int, Place | None] = {}  # by task serial; None if the task has left the line
        self.granted: set[str] = set()
        self.called: dict[int, Place] = {}

    @cached_property
    def _front(self) -> list[Place]:
        return [] if self.rule and not self._usage else lines.front(self._tx, self.name)

    def room(self) -> tuple[int, int]:
        """Return how many steps may start, and when the next one may (now, if that is unknown)."""
        now = self._tx.now
        if self.rule is None or self._usage is None:
            return lines.FRONT_TASKS_MAX, now
        rooms = _rooms(self.rule, self._usage, now)
        if len(self._front) == lines.FRONT_TASKS_MAX:  # no step may pass the places that were not read
            rooms.append((len(self._waiting(self._front)), 0))
        free = max(0, min(room for room, _ in rooms))
        return free, max([now, *(opens_at for room, opens_at in rooms if room <= 0)])

    @property
    def opens_on_returns(self) -> bool:
        """True if `at_once` leaves the least room, so that only a step's end can make more."""
        if self.rule is None or self.rule.at_once is None or self._usage is None:
            return False
        free, _ = self.room()
        return self.rule.at_once - self._usage.running <= free

    def others(self, task: TaskRow) -> list[Place]:
        """Return the first places of the other tasks in line, in order."""
        places = self._waiting([*self._front, *filter(None, self._changed.values())])
        return sorted((each for each in places if each.serial != task.serial), key=lambda each: each.order)

    def _waiting(self, places: list[Place]) -> list[Place]:
        """Return the current versions of those `places` that still hold up the line."""
        current = {each.serial: self._changed.get(each.serial, each) for each in places}
        return [each for each in current.values() if each and each.is_waiting]

    def place_of(self, task: TaskRow, stored: Iterable[Place]) -> Place | None:
        """Return a task's place, if it has one. `stored` has its places in all lines."""
        place = next((each for each in stored if each.resource == self.name), None)
        return self._changed.get(task.serial, place)

    def new_place(self, task: TaskRow, tenant: str, line: list[Place]) -> Place:
        """Return a place one turn after the tenant's last task, or else after the head of the line."""
        tx = self._tx
        turns = [each.turn for each in line if each is line[0] or each.tenant == tenant]
        if line and (last := tx.one("last_turn_of_tenant", resource=self.name, tenant=tenant)):
            turns.append(last.value)
        turn = max(turns, default=0) + 1
        return Place(self.name, task.serial, "", tenant, task.priority, turn, tx.now, tx.now, is_waiting=0)

    def move(self, task: TaskRow, place: Place | None) -> None:
        """Record a task's new place, or None if it has left the line."""
        self._changed[task.serial] = place
        self.called.pop(task.serial, None)

    def grant(self, permit: str) -> None:
        """Count a step as started."""
        self.granted.add(permit)
        if usage := self._usage:
            self._usage = replace(
                usage,
                running=usage.running + 1,
                started=usage.started + 1,
                first_started_at=usage.first_started_at or self._tx.now,
            )


class StepLimits:
    """The limits of the steps in one transaction. Each is read on first use."""

    def __init__(self, tx: Transaction, uses: Iterable[Sequence[str]]) -> None:
        self._tx = tx
        self._demand = demand(uses)
        self._limits: dict[str, StepLimit] = {}

    def __getitem__(self, name: str) -> StepLimit:
        if name not in self._limits:
            self._limits[name] = StepLimit(self._tx, name, self._demand[name])
        return self._limits[name]

    def call(self) -> None:
        """Notify the tasks whose turn has come."""
        lines.call(self._tx, (each for limit in self._limits.values() for each in limit.called.values()))

    def confirm(self) -> None:
        """Check, after the new permits are written, that no other transaction has taken the same room."""
        for name, limit in self._limits.items():
            if limit.rule and limit.granted:
                self._tx.expect_none("contended_usage", **usage_params(name, limit.rule, 0, self._tx.now))

    def forget_old_permits(self) -> None:
        """Delete the permits that no longer count, of the resources that get new ones."""
        names = (name for name, limit in self._limits.items() if limit.granted)
        if rows := [SimpleNamespace(resource=name, since=self._tx.now - MINUTE_US) for name in names]:
            self._tx.save_any("forget_permits", rows)


def _rooms(limit: Rule, usage: PermitUsage, now: int) -> list[tuple[int, int]]:
    """Return how many steps each part of a limit lets start, and when it opens again (0 if unknown)."""
    rooms = [(0 if usage.paused_until > now else lines.FRONT_TASKS_MAX, usage.paused_until)]
    if limit.per_minute is not None:
        rooms.append((limit.per_minute - usage.started, usage.first_started_at + MINUTE_US))
    if limit.at_once is not None:
        rooms.append((limit.at_once - usage.running, 0))
    if limit.tokens_per_minute is not None:
        # A step's tokens are known only when it ends, so running steps count as average ones.
        average = max(usage.average_tokens, 1)
        fitting = max((limit.tokens_per_minute - usage.tokens) // average, not usage.tokens)
        rooms.append((fitting - usage.running, 0 if usage.running else usage.first_ended_at + MINUTE_US))
    return rooms
