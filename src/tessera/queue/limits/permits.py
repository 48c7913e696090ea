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
from tessera.queue.limits import lines, resources, turns
from tessera.queue.limits.rows import Place
from tessera.queue.limits.step_limits import StepLimit, StepLimits
from tessera.queue.rows import TaskRow
from tessera.storage.port import Transaction

LINGER_SECONDS: Final = 1.0  # a shorter wait is not worth a suspension
LINGERING_TASKS_MAX: Final = 16  # in a slow line. A suspension lets the worker add yet another task to it.
LATE_SECONDS: Final = 1
# Nothing calls a task when a worker dies or the tasks before it are cancelled, so it also polls.
RECHECK_SECONDS: Final = 30
RECHECK_SECONDS_MAX: Final = 3_600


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
        if repeated := [each for each in used if each.rule and (each.name in held or permit in each.granted)]:
            used = [each for each in used if each.rule and each not in repeated]
        self._gates = [_Gate(limit) for limit in used]
        if in_line:
            places = tx.all("places_of_task", task_id=task.task_id)
            for gate in self._gates:
                gate.line_up(task, turns.tenant_of(task, uses), places)
                if passes_late:
                    gate.pass_late(tx.now)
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
        old = gate.place
        self.place = list(old.order)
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
            is_slow = any(tx.now - each.joined_at >= LINGER_SECONDS * SECOND_US for each in gate.others)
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
        self.ahead = sum(each.order < self.place.order for each in self.others) if self.limit.rule else 0

    def pass_late(self, now: int) -> None:
        """Take the turn of the first late task, which may get no worker until this task has ended."""
        late_before = now - LATE_SECONDS * SECOND_US
        late = (index for index, each in enumerate(self.others[: self.ahead]) if each.due_at < late_before)
        self.ahead = next(late, self.ahead)
