"""Count a worker's free slots. A slot is the capacity to run one handler.

A handler that only waits for a limit can *lend* its slot, so that the worker claims another task. It must
take a slot again before it continues, and waits in `line` if none is free.

Why: docs/decisions/applications.md#waiting-in-place
"""

from __future__ import annotations

import asyncio
from collections import Counter
from contextlib import suppress
from typing import Final

from tessera.core.limits import CLAIMS_PER_BATCH_MAX
from tessera.worker.activity import Activity
from tessera.worker.reports import log

LOANS_PER_SLOT_MAX: Final = 16
KIND_LOANS_PER_SLOT_MAX: Final = 4  # leaves loans for other kinds of task
# The running handlers may be blocked on a lock that a lender holds. It gets an extra slot after this long.
STALL_SECONDS: Final = 10.0
WORKING_STALL_SECONDS: Final = 600.0  # if some of them seem to be working
NO_LOANS_SECONDS: Final = 600.0  # after a stall
CHECK_SECONDS: Final = 0.5


class Slots:
    """A worker's concurrency slots: how many tasks it may claim, and which of its handlers may run.

    Only one coroutine may claim tasks for the free slots, because a slot still counts as free while a claim
    request is in flight.

    Attributes:
        may_lend: False if the worker runs one task at a time, which may then rely on process-wide state.
        claimed: The number of tasks, including those that have lent their slots.
        holders: The slots of the handlers that may run.
        line: The slots of the handlers that wait to run, oldest first.
    """

    def __init__(self, size: int, *, may_lend: bool) -> None:
        self.size = size
        self.may_lend = may_lend
        self.claimed = 0
        self.holders: set[Slot] = set()
        self.line: dict[Slot, asyncio.Event] = {}
        self.changed = asyncio.Event()  # wakes the dispatcher
        self._claim_size = 1
        self._loans: Counter[str] = Counter()  # by kind
        self._extra_slots = 0
        self._clock = asyncio.get_running_loop().time
        self._moved_at = self._worked_at = self._no_loans_until = 0.0

    @property
    def free(self) -> int:
        """The number of tasks that may be claimed. It can be negative after a loan has ended."""
        free = self.size - self.claimed
        if self._loans and self._clock() >= self._no_loans_until:
            free += min(self._loans.total(), LOANS_PER_SLOT_MAX * self.size)
        return free

    @property
    def crowded_kinds(self) -> set[str]:
        """The kinds that have reached their maximum of waiting tasks, and must not be claimed."""
        return {kind for kind, count in self._loans.items() if count >= KIND_LOANS_PER_SLOT_MAX * self.size}

    @property
    def claim_limit(self) -> int:
        """The number of tasks to claim next.

        The number starts at one, and doubles each time a claim gets as many tasks as it asked for. Starting
        small keeps one worker from taking a whole burst of tasks while others are idle.
        """
        return max(1, min(self.free, self._claim_size))

    def take(self, count: int, asked: int) -> None:
        """Occupy one slot for each of `count` newly claimed tasks.

        `asked` is the number of tasks that the claim requested. If `count` reaches `asked`, the next claim
        may ask for twice as many.
        """
        self.claimed += count
        self._claim_size = min(2 * self._claim_size, CLAIMS_PER_BATCH_MAX) if count >= asked else 1

    def give_back(self, count: int, *, found_nothing: bool = False) -> None:
        """Free up capacity for the worker to run `count` more tasks.

        Set `found_nothing` if a claim has just found no tasks for these slots. The next claim then asks for
        only one task.
        """
        if count:
            self.claimed -= count
            self._claim_size = 1 if found_nothing else self._claim_size
            self.changed.set()

    def count_loan(self, kind: str, change: int) -> None:
        """Note that a task has lent its slot (1), or has ended its loan (-1)."""
        self._loans += {kind: change}  # also drops a count of zero
        self.changed.set()

    def enter(self, slot: Slot) -> bool:
        """Return True if a handler may run. Otherwise, put it in line."""
        if slot in self.holders or len(self.holders) < self.size + self._extra_slots:
            self.holders.add(slot)
            return True
        if not self.line:
            self._moved_at = self._worked_at = self._clock()
        self.line.setdefault(slot, asyncio.Event())
        return False

    def leave(self, slot: Slot) -> None:
        """Let the next handler run in place of this one."""
        self.holders.discard(slot)
        if not self._loans:
            self._extra_slots = 0
        if self.line:
            self.line.pop(slot, None)
            self._advance()

    def break_stall(self) -> None:
        """Add a slot if the line has not moved for so long that the handlers may be deadlocked."""
        now = self._clock()
        if any(holder.activity.is_working for holder in self.holders):
            self._worked_at = now
        if now - self._worked_at < STALL_SECONDS and now - self._moved_at < WORKING_STALL_SECONDS:
            return
        log.warning(
            "a task that waited for a limit has found no free slot for %.0f s. It gets an extra one, in case "
            "it holds a lock that the running tasks need. Release locks before a step with `uses`",
            now - self._moved_at,
        )
        self._extra_slots += 1
        self._no_loans_until = now + NO_LOANS_SECONDS
        asyncio.get_running_loop().call_later(NO_LOANS_SECONDS + CHECK_SECONDS, self.changed.set)
        self._advance()

    def _advance(self) -> None:
        """Give the free slots to the handlers that are in line."""
        while self.line and len(self.holders) < self.size + self._extra_slots:
            # An extra slot is for a lender: a new task could block too.
            lenders = (waiting for waiting in self.line if waiting.is_lent) if self._extra_slots else iter(())
            slot = next(lenders, None) or next(iter(self.line))
            self.holders.add(slot)
            self.line.pop(slot).set()
            self._moved_at = self._worked_at = self._clock()


class Slot:
    """A worker's capacity to run one task. A worker with `parallel=4` has four slots.

    When the task's handler returns, the slot is either freed or reserved for the worker's next task.

    Attributes:
        activity: What the handler is doing.
        is_lent: True while the worker may claim another task in place of this one.
    """

    __slots__ = ("_kind", "_slots", "activity", "is_lent")

    def __init__(self, slots: Slots | None = None, kind: str = "") -> None:
        self._slots = slots
        self._kind = kind
        self.activity = Activity()
        self.is_lent = False

    @property
    def is_beside_free_slots(self) -> bool:
        """True if this slot is occupied and the worker has at least one free slot."""
        return self._slots is not None and self._slots.free > 0

    @property
    def is_awaited(self) -> bool:
        """True while the handler is in line for a slot."""
        return self._slots is not None and self in self._slots.line

    def enter(self) -> bool:
        """Return True if the handler may run. Otherwise, put it in line."""
        return self._slots is None or self._slots.enter(self)

    async def wait(self) -> None:
        """Wait up to `CHECK_SECONDS` in line, after `enter` has returned False."""
        assert self._slots is not None
        turn = self._slots.line[self]
        if self.is_lent:
            self._slots.break_stall()
        with suppress(TimeoutError):
            async with asyncio.timeout(CHECK_SECONDS):
                await turn.wait()

    def lend(self) -> None:
        """Let another handler run until this one enters again, unless this is the worker's only slot."""
        if self._slots is None or not self._slots.may_lend:
            return
        if not self.is_lent:
            self.is_lent = True
            self._slots.count_loan(self._kind, 1)
        self._slots.leave(self)

    def end_loan(self) -> None:
        """Stop the worker from claiming another task in place of this one."""
        if self.is_lent and self._slots is not None:
            self.is_lent = False
            self._slots.count_loan(self._kind, -1)

    def pass_on(self) -> bool:
        """Reserve a finished task's concurrency slot for the worker's next task. Return True on success.

        Returns False if the slot was already freed or reserved, or if a claimed task needs it.
        """
        slots = self._vacate()
        if slots is not None and slots.free < 0:
            slots.give_back(1)
            return False
        return slots is not None

    def free(self) -> None:
        """Free this concurrency slot, so that the worker can run another task.

        Does nothing if the slot is already free, or if `pass_on` has reserved it for the next task.
        """
        slots = self._vacate()
        if slots is not None:
            slots.give_back(1)

    def _vacate(self) -> Slots | None:
        slots = self._slots
        if slots is not None:
            self.end_loan()
            slots.leave(self)
            self._slots = None
        return slots
