"""Count steps against the limits that apply across all queues.

A step takes a permit for each resource that it uses, and returns it when it has ended. A permit no longer
counts as running once its lease has ended and its worker has stopped holding it. Steps and tasks are counted
separately.

Why: docs/decisions/applications.md#limits-on-steps
"""

from __future__ import annotations

from collections.abc import Sequence
from types import SimpleNamespace
from typing import Final

from msgspec.structs import replace

from tessera.core.limits import SECOND_US
from tessera.features.queue.limits import lines, resources, shared_usage, turns
from tessera.features.queue.limits.rows import PermitUsage, Place
from tessera.features.queue.limits.rules import MINUTE_US
from tessera.features.queue.limits.shared_usage import SharedResources, SharedUsage
from tessera.features.queue.rows import TaskRow
from tessera.storage.port import Transaction

ASSUMED_TOKENS: Final = 10_000  # of a step, until one has ended
LINGER_SECONDS: Final = 1.0  # a shorter wait is not worth a suspension
LINGERING_TASKS_MAX: Final = 16
# Nothing calls a task when a worker dies or the tasks before it are cancelled, so it also polls.
RECHECK_SECONDS: Final = 30
RECHECK_SECONDS_MAX: Final = 3_600


class Permits:
    """A step's request for permits. The constructor only reads.

    Attributes:
        wait_seconds: None if the step may start. Otherwise the time until it may, or 0 if that is unknown.
        suspend_after_seconds: How long a task in line should keep its worker, or None if it must keep it.
    """

    wait_seconds: float | None = None
    suspend_after_seconds: float | None = None

    def __init__(
        self, tx: Transaction, task: TaskRow, permit: str, uses: Sequence[str], *, in_line: bool
    ) -> None:
        shared, self._task, self._permit = SharedResources(tx), task, permit
        shared_usage.lock(tx)
        shared.read(uses)
        tenant = turns.tenant_of(task, uses)
        names = dict.fromkeys(uses) if in_line else shared.usages
        self._gates = [_Gate(tx, name, shared.usages.get(name), permit) for name in names]
        if any(gate.is_held for gate in self._gates):  # the request is a repeat
            self._gates = [gate for gate in self._gates if gate.is_limited and not gate.is_held]
        for gate in self._gates if in_line else ():
            gate.line_up(tx, task, tenant)
        closed = max(
            (each for each in self._gates if each.ahead >= each.free),
            key=lambda each: each.opens_at,
            default=None,
        )
        # A task holds up only the line of the limit that blocks it, but keeps its places in the others.
        self._left = [gate for gate in self._gates if gate is not closed and gate.stored]
        self._saved = [replace(gate.place, is_waiting=0) for gate in self._left if gate.place.is_waiting]
        if closed is not None:
            self.wait_seconds = (closed.opens_at - tx.now) / SECOND_US
            if in_line:
                self._wait(tx, closed, self.wait_seconds)
        # A task that leaves a line calls one more task than can start, which then watches the limit.
        counts = ((gate, gate.free - (closed is None) + (gate in self._left)) for gate in self._gates)
        self._calls = lines.Calls(tx, (place for gate, count in counts for place in gate.others[:count]))

    def write(self, tx: Transaction, held_until: int | None) -> None:
        """Take the permits if the step may start, or else save the task's place in line."""
        task = self._task
        if self.wait_seconds is None:
            shared = dict(
                permit=self._permit,
                serial=task.serial,
                attempt=task.attempts,
                now=tx.now,
                held_until=held_until,
            )
            limited = (gate.name for gate in self._gates if gate.is_limited)
            if rows := [
                SimpleNamespace(resource=name, since=tx.now - MINUTE_US, **shared) for name in limited
            ]:
                tx.save_any("forget_permits", rows)
                tx.save_all("insert_permit", rows)
            if self._left:
                stale = tx.now - RECHECK_SECONDS_MAX * SECOND_US
                tx.save_any("leave_line", [replace(gate.place, due_at=stale) for gate in self._left])
        elif self._saved:
            tx.save_all("save_place", self._saved)
        self._calls.write(tx, task.key_id)

    def _wait(self, tx: Transaction, gate: _Gate, known_seconds: float) -> None:
        old = gate.place
        waited = (tx.now - old.joined_at) / SECOND_US
        if gate.ahead > gate.free:
            seconds = min(max(waited, RECHECK_SECONDS), RECHECK_SECONDS_MAX)
        else:
            seconds = min(
                known_seconds or max(0 if gate.free else waited, lines.CALL_SECONDS), RECHECK_SECONDS
            )
        new = replace(old, permit=self._permit, due_at=tx.now + round(seconds * SECOND_US), is_waiting=1)
        if not (old.is_waiting and old.permit == new.permit and tx.now < old.due_at <= new.due_at):
            self._saved.append(new)
        # A suspension would release the task's locks in the middle of its function.
        if all(mark != resources.ALONE for mark, _ in resources.marked(self._task.uses or "[]")):
            is_long = known_seconds > LINGER_SECONDS or gate.ahead >= LINGERING_TASKS_MAX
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

    def __init__(self, tx: Transaction, name: str, shared: SharedUsage | None, permit: str) -> None:
        self.name, self.is_limited, self.is_held = name, shared is not None, False
        self.free, self.opens_at, self.ahead = lines.FRONT_TASKS_MAX, tx.now, 0
        self.others: list[Place] = []
        if shared is not None:
            usage = tx.one("permit_usage", resource=name, permit=permit, now=tx.now, since=tx.now - MINUTE_US)
            rooms = _rooms(shared, usage, tx.now)
            self.free = max(0, min(self.free, *(room for room, _ in rooms)))
            self.opens_at = max([tx.now, *(opens_at for room, opens_at in rooms if room <= 0)])
            self.is_held = bool(usage.is_held)

    def line_up(self, tx: Transaction, task: TaskRow, tenant: str) -> None:
        """Find the task's place in the resource's line."""
        self.others = [each for each in lines.front(tx, self.name) if each.serial != task.serial]
        self.stored = tx.one("place_of_task", resource=self.name, serial=task.serial)
        self.place = self.stored or lines.new_place(tx, task, self.name, tenant, self.others)
        self.ahead = sum(each.order < self.place.order for each in self.others) if self.is_limited else 0


def _rooms(shared: SharedUsage, usage: PermitUsage, now: int) -> list[tuple[int, int]]:
    """Return how many steps each part of a limit lets start, and when it opens again (0 if unknown)."""
    limit = shared.limit
    rooms = [(0 if shared.paused_until > now else lines.FRONT_TASKS_MAX, shared.paused_until)]
    if limit.per_minute is not None:
        rooms.append((limit.per_minute - usage.started, usage.first_started_at + MINUTE_US))
    if limit.at_once is not None:
        rooms.append((limit.at_once - usage.running, 0))
    if limit.tokens_per_minute is not None:
        # A step's tokens are known only when it ends, so running steps count as average ones.
        average = ASSUMED_TOKENS if usage.average_tokens is None else max(usage.average_tokens, 1)
        fitting = max((limit.tokens_per_minute - usage.tokens) // average, not usage.tokens)
        rooms.append((fitting - usage.running, 0 if usage.running else usage.first_ended_at + MINUTE_US))
    return rooms
