"""Count the steps of durable tasks against the limits that apply across all queues.

A step takes a *permit* for each resource that it uses, and returns it when it has ended. A permit no longer
counts as running once its lease has ended and its worker has stopped holding it. Steps and tasks are counted
separately.

A task whose step may not start gets a *place* in the resource's *line*, in which tenants take turns. It is
*called* (notified) when its turn comes. If the wait is long, it is *suspended*: it gives up its worker.

Why: docs/decisions/applications.md#limits-on-steps
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Sequence
from functools import cached_property
from types import SimpleNamespace
from typing import Final

from msgspec.structs import asdict, replace

from tessera.core.limits import SECOND_US
from tessera.queue.limits import resources, shared_usage
from tessera.queue.limits.rows import PermitUsage, Place
from tessera.queue.limits.rules import MINUTE_US, Rule, SharedRules
from tessera.queue.rows import TaskRow
from tessera.storage.port import Transaction

LINGER_SECONDS: Final = 1.0  # a shorter wait is not worth a suspension
LINGERING_TASKS_MAX: Final = 16  # in a slow line, a task with this many ahead of it is suspended
LATE_SECONDS: Final = 1  # a task that is this late in asking again may be overtaken
# Nothing calls a task when a worker dies or the tasks before it are cancelled, so it also polls.
RECHECK_SECONDS: Final = 30
RECHECK_SECONDS_MAX: Final = 3_600
ASSUMED_TOKENS: Final = 10_000  # of a step, until one has ended


class Permits:
    """A step's request for permits. The constructor only reads.

    Attributes:
        wait_seconds: None if the step may start. Otherwise the time until it may, or 0 if that is unknown.
        suspend_after_seconds: How long a task in line should keep its worker, or None if it must keep it.
        place: The sort key of a task in line.
    """

    wait_seconds: float | None = None
    suspend_after_seconds: float | None = None
    place: list[int] | None = None

    def __init__(
        self,
        tx: Transaction,
        limits: StepLimits,
        task: TaskRow,
        permit: str,
        uses: Sequence[str],
        *,
        in_line: bool,
        passes_late: bool,
    ) -> None:
        self._task = task
        self._permit = permit
        used = [limits[name] for name in dict.fromkeys(uses)]
        held = {row.value for row in tx.all("resources_of_permit", permit=permit)}
        # A repeated request takes only the permits that it lacks.
        if already_granted := [
            limit for limit in used if limit.rule and (limit.name in held or permit in limit.granted)
        ]:
            used = [limit for limit in used if limit.rule and limit not in already_granted]
        self._gates = [_Gate(limit) for limit in used]
        if in_line:
            places = tx.all("places_of_task", task_id=task.task_id)
            for gate in self._gates:
                gate.line_up(task, resources.tenant_of(task, uses), places)
                if passes_late:
                    gate.pass_late(tx.now)
        blocking = max(
            (gate for gate in self._gates if gate.ahead >= gate.free),
            key=lambda gate: gate.opens_at,
            default=None,
        )
        # A task holds up only the line of the limit that blocks it, but keeps its places in the others.
        self._left = [gate for gate in self._gates if gate is not blocking and gate.stored]
        self._saved = [replace(gate.place, is_waiting=0) for gate in self._left if gate.place.is_waiting]
        if blocking is not None:
            self.wait_seconds = (blocking.opens_at - tx.now) / SECOND_US
            if in_line:
                self._wait(tx, blocking, self.wait_seconds)
        for gate in self._gates:
            self._apply(gate)

    def _apply(self, gate: _Gate) -> None:
        """Let the later steps of this transaction see the decision, and note whose turn has come."""
        limit = gate.limit
        starts = self.wait_seconds is None
        leaves = gate in self._left
        for place in self._saved:
            if place.resource == limit.name:
                limit.move(self._task, place)
        if starts and leaves:
            limit.move(self._task, None)
        if starts and limit.rule:
            limit.grant(self._permit)
        room = gate.free - starts
        called = gate.others[:room]
        if leaves and room < len(gate.others):
            watcher = gate.others[room]  # it must notice when the limit opens
            if watcher.queued_in or not limit.opens_on_returns:
                called.append(watcher)
        limit.called |= {place.serial: place for place in called}

    def write(self, tx: Transaction, hold_us: int | None) -> None:
        """Take the permits if the step may start, or else save the task's place in line.

        For `hold_us`, the permits count as running even if the lease ends.
        """
        task = self._task
        if self.wait_seconds is None:
            shared = dict(permit=self._permit, serial=task.serial, attempt=task.attempts, hold_us=hold_us)
            limited = (gate.limit.name for gate in self._gates if gate.limit.rule)
            if rows := [SimpleNamespace(resource=name, now=tx.now, **shared) for name in limited]:
                tx.save_all("insert_permit", rows)
            if self._left:
                stale = tx.now - RECHECK_SECONDS_MAX * SECOND_US
                tx.save_any("leave_line", [replace(gate.place, due_at=stale) for gate in self._left])
        elif self._saved:
            tx.save_all("save_place", self._saved)

    def _wait(self, tx: Transaction, gate: _Gate, known_seconds: float) -> None:
        """Put the task in line for a limit, and decide when it asks again and whether it is suspended."""
        old = gate.place
        self.place = list(old.order)
        waited = (tx.now - old.joined_at) / SECOND_US
        if gate.ahead > gate.free:
            seconds = min(max(waited, RECHECK_SECONDS), RECHECK_SECONDS_MAX)
        else:
            backoff = max(0 if gate.free else waited, shared_usage.CALL_SECONDS)
            seconds = min(known_seconds or backoff, RECHECK_SECONDS)
        new = replace(old, permit=self._permit, due_at=tx.now + round(seconds * SECOND_US), is_waiting=1)
        if not (old.is_waiting and old.permit == new.permit and tx.now < old.due_at <= new.due_at):
            self._saved.append(new)
        # A suspension would release the task's locks in the middle of its function.
        if all(mark != resources.ALONE for mark, _ in resources.marked(self._task.uses or "[]")):
            is_slow = any(tx.now - place.joined_at >= LINGER_SECONDS * SECOND_US for place in gate.others)
            is_long = known_seconds > LINGER_SECONDS or (is_slow and gate.ahead >= LINGERING_TASKS_MAX)
            self.suspend_after_seconds = 0 if is_long else LINGER_SECONDS


class _Gate:
    """One resource, as a step finds it.

    Attributes:
        free: How many steps may start.
        opens_at: When the next one may start. It is the current time if that is unknown.
        others: The first of the other tasks in line.
        ahead: How many of those come before this task.
        place: The task's place, which is new unless it is `stored`.
    """

    place: Place
    stored: Place | None = None

    def __init__(self, limit: StepLimit) -> None:
        self.limit = limit
        self.ahead = 0
        self.free, self.opens_at = limit.room()
        self.others: list[Place] = []

    def line_up(self, task: TaskRow, tenant: str, places: list[Place]) -> None:
        """Find the task's place in the resource's line. `places` has its stored places in all lines."""
        self.others = self.limit.others(task)
        self.stored = self.limit.place_of(task, places)
        self.place = self.stored or self.limit.new_place(task, tenant, self.others)
        self.ahead = sum(other.order < self.place.order for other in self.others) if self.limit.rule else 0

    def pass_late(self, now: int) -> None:
        """Take the turn of the first late task, which may get no worker until this task has ended."""
        late_before = now - LATE_SECONDS * SECOND_US
        late = (index for index, place in enumerate(self.others[: self.ahead]) if place.due_at < late_before)
        self.ahead = next(late, self.ahead)


def demand(uses: Iterable[Sequence[str]]) -> Counter[str]:
    """Count the steps that use each resource, given the resources of each step."""
    return Counter(name for names in uses for name in set(names))


def usage_params(name: str, rule: Rule, wanted: int, now: int) -> dict[str, object]:
    """Return the parameters of the query `contended_usage`."""
    constants = dict(assumed_tokens=ASSUMED_TOKENS, call_us=shared_usage.CALL_US)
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
        return [] if self.rule and not self._usage else shared_usage.front_of_line(self._tx, self.name)

    def room(self) -> tuple[int, int]:
        """Return how many steps may start, and when the next one may (now, if that is unknown)."""
        now = self._tx.now
        if self.rule is None or self._usage is None:
            return shared_usage.FRONT_TASKS_MAX, now
        rooms = _rooms(self.rule, self._usage, now)
        if len(self._front) == shared_usage.FRONT_TASKS_MAX:  # no step may pass the places that were not read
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
        return sorted(
            (place for place in places if place.serial != task.serial), key=lambda place: place.order
        )

    def _waiting(self, places: list[Place]) -> list[Place]:
        """Return the current versions of those `places` that still hold up the line."""
        current = {place.serial: self._changed.get(place.serial, place) for place in places}
        return [place for place in current.values() if place and place.is_waiting]

    def place_of(self, task: TaskRow, stored: Iterable[Place]) -> Place | None:
        """Return a task's place, if it has one. `stored` has its places in all lines."""
        place = next((each for each in stored if each.resource == self.name), None)
        return self._changed.get(task.serial, place)

    def new_place(self, task: TaskRow, tenant: str, line: list[Place]) -> Place:
        """Return a place one turn after the tenant's last task, or else after the head of the line."""
        tx = self._tx
        turns = [place.turn for place in line if place is line[0] or place.tenant == tenant]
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
        shared_usage.call_from_lines(
            self._tx, (place for limit in self._limits.values() for place in limit.called.values())
        )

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
    rooms = [(0 if usage.paused_until > now else shared_usage.FRONT_TASKS_MAX, usage.paused_until)]
    if limit.per_minute is not None:
        rooms.append((limit.per_minute - usage.started, usage.first_started_at + MINUTE_US))
    if limit.at_once is not None:
        rooms.append((limit.at_once - usage.running, 0))
    if limit.tokens_per_minute is not None:
        # A step's tokens are known only when it ends, so running steps count as average ones.
        average = max(usage.average_tokens, 1)
        fitting = max((limit.tokens_per_minute - usage.tokens) // average, 0 if usage.tokens else 1)
        rooms.append((fitting - usage.running, 0 if usage.running else usage.first_ended_at + MINUTE_US))
    return rooms
