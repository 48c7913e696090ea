"""Hold a step back until its workflow's budget and its provider's limits let it start.

The step asks the store for a *permit* for the resources in its `uses`. If it is refused, it waits in *line*,
and is *called* (woken) when its turn may have come.

A long wait suspends a task that has run no step yet. Any other task waits *in place*, on its worker, because
a replay would not restore what its steps have left in temporary files or open connections. Meanwhile it lends
its concurrency slot to another task, unless the worker has only one.

Why: docs/decisions/applications.md#waiting-in-place
"""

from __future__ import annotations

import asyncio
from bisect import insort
from collections.abc import Callable, Sequence
from concurrent.futures import Future
from dataclasses import dataclass
from functools import partial
from itertools import islice, takewhile
from typing import Final
from weakref import WeakValueDictionary

from tessera import models
from tessera.core.system.asyncio_waits import wait_until_set
from tessera.durable.costs.usage import running_step
from tessera.durable.errors import OverBudget
from tessera.durable.history.calls import Call
from tessera.durable.running.execution import Execution
from tessera.worker.context import Context
from tessera.worker.reports import log
from tessera.worker.store_access import on_call

POLL_SECONDS_MIN: Final = 0.02
POLL_SECONDS_MAX: Final = 0.5
NOTIFIED_POLL_FACTOR: Final = 8  # if the store sends wake-ups, polls only make up for lost ones
KEEP_PLACE_SECONDS: Final = 4.0  # between the polls of a task that is not next; the store waits 5 s for it
LEND_AFTER_SECONDS: Final = 1.0  # unless the store specifies a time
WARN_AFTER_SECONDS: Final = 120.0  # longer than the window of a rate limit
BUDGET_POLL_SECONDS: Final = 1.0
REACTION_SECONDS: Final = 0.1  # for a branch to get from one step to its next
CALLED_WAITERS: Final = 2  # woken by each waiter that leaves, so that a limit with much room fills quickly


@dataclass
class Request:
    """One try of a step that wants to start.

    Attributes:
        suspend: Suspends the task if it has nothing to do but wait for limits.
        stop: Ends the wait of a synchronous step that is stoppable.
    """

    call: Call
    uses: Sequence[str]
    permit: str | None
    ignores_budget: bool
    suspend: Callable[[], object]
    stop: Future[None] | None


async def admit(execution: Execution, request: Request) -> bool:
    """Return True when a step may start, or False when it or its run ends. Call this on the worker's loop.

    If the budget is spent, the run ends with `OverBudget`. A step inside another step waits instead, because
    the outer step would have to run again. It never waits for a label's budget, which would block other
    tenants.
    """
    while (verdict := await _Turn(execution, request).take()) and verdict.is_over_budget:
        if running_step.get() is None:
            await _end_over_budget(execution, request.call)
        else:
            execution.worker.progress("waiting for more budget")
            await asyncio.sleep(BUDGET_POLL_SECONDS)
    return verdict is not None


async def _end_over_budget(execution: Execution, call: Call) -> None:
    """End the run, unless other branches are still at work. Their next steps may need no budget."""
    with execution.waiting_for_budget(call):
        async with execution.budget_turn:
            for _ in range(round(BUDGET_POLL_SECONDS / REACTION_SECONDS)):
                if execution.must_stop() or execution.is_refusing:
                    return
                # The run is idle if every unfinished step is waiting for the budget.
                was_idle = execution.begun <= execution.unfunded
                entry_count = len(execution.history.entries)
                if call.branch is not execution.root or len(execution.labels) > 1 or not was_idle:
                    await asyncio.sleep(REACTION_SECONDS)
                is_idle = execution.begun <= execution.unfunded
                if was_idle and is_idle and entry_count == len(execution.history.entries):
                    execution.end_early(OverBudget())


class _Turn:
    """A step's wait for its limits."""

    def __init__(self, execution: Execution, request: Request) -> None:
        self._execution = execution
        self._request = request
        self._line = execution.line_for(request.uses)
        self._slot = execution.worker._attempt.slot
        self._waiter: Waiter | None = None  # once the store has refused the step
        self._clock = asyncio.get_running_loop().time  # a test's fake clock would not advance during a sleep
        self._pause = POLL_SECONDS_MIN
        self._entry_count = 0
        self._idle_since = 0.0
        self._has_warned = False

    async def take(self) -> models.StepAdmission | None:
        """Ask until the step may start or the budget is spent. Return None if the wait ends otherwise."""
        execution = self._execution
        request = self._request
        line = self._line
        line.calls.add(request.call)
        try:
            async with line.turn:
                self._note_activity()
                # The slot comes first: a permit that is not used immediately would distort a rate limit.
                while await execution.worker._attempt.enter_slot(self._is_over):
                    verdict = await execution.held.request(self._ask)
                    if verdict.may_start or verdict.is_over_budget:
                        self._slot.end_loan()
                        return verdict
                    await self._wait(verdict)
            return None
        finally:
            line.calls.remove(request.call)
            if self._waiter is not None:
                self._waiter.leave()

    def _is_over(self) -> bool:
        execution = self._execution
        stop = self._request.stop
        return execution.must_stop() or execution.is_refusing or bool(stop and stop.done())

    async def _ask(self, token: int) -> models.StepAdmission:
        held = self._execution.held
        request = self._request
        waiter = self._waiter
        pass_late = bool(waiter and waiter.may_pass)
        if waiter is not None:
            waiter.called.clear()  # a call that arrives during the request counts
        ask = partial(
            held.link.store.start_step,
            held.lease.task_id,
            token,
            uses=request.uses,
            permit=request.permit,
            nested=bool(held.lease.labels and running_step.get()),
            ignore_budget=request.ignores_budget,
        )
        if request.uses:
            return await ask(join_line=True, hold=True, pass_late=pass_late)
        return await ask()

    async def _wait(self, verdict: models.StepAdmission) -> None:
        """Sleep until it is time to ask again."""
        execution = self._execution
        line = self._line
        waiter = self._waiter = self._waiter or Waiter(
            execution.worker, self._request.uses, str(self._request.permit)
        )
        if execution.has_run_step or verdict.suspend_after_seconds is None:
            waiter.join(verdict.place or [])
        deadline = self._clock() + KEEP_PLACE_SECONDS
        line.is_refused = True
        try:
            while self._clock() < deadline:
                execution.held.checkpoint_saved()  # waiting here does not mean that a task is stuck
                self._make_room(verdict.suspend_after_seconds)
                if self._is_over():
                    return
                polls = waiter.is_first or not self._slot.is_lent
                if await waiter.sleep(min(self._poll_seconds(waiter, verdict), POLL_SECONDS_MAX)):
                    self._pause = POLL_SECONDS_MIN
                    return
                if polls:
                    self._pause = min(1.25 * self._pause, POLL_SECONDS_MAX)
                    return
        finally:
            line.is_refused = line.is_long = False

    def _poll_seconds(self, waiter: Waiter, verdict: models.StepAdmission) -> float:
        """Return how long to wait for a call."""
        if waiter.place and not waiter.is_first:
            return POLL_SECONDS_MAX
        return verdict.wait_seconds or self._pause * (NOTIFIED_POLL_FACTOR if waiter.is_notified else 1)

    def _make_room(self, suspend_after: float | None) -> None:
        """Suspend the task or lend its slot, if it has done nothing but wait for long enough."""
        execution = self._execution
        patience = LEND_AFTER_SECONDS if suspend_after is None else suspend_after
        with execution.history.lock:  # no thread begins a step meanwhile
            if not self._slot.is_lent:
                if execution.worker.activity.steps or self._entry_count != len(execution.history.entries):
                    self._note_activity()
                    return
                if self._clock() - self._idle_since < patience:
                    return
            if not execution.only_waits_for_limits:
                return
            if execution.has_run_step or suspend_after is None:
                self._slot.lend()
                self._warn_if_blocking()
                return
            for line in execution.lines.values():
                line.is_long = line.is_refused
            self._request.suspend()

    def _warn_if_blocking(self) -> None:
        """Log a long wait in the worker's only slot, which looks the same as a deadlock."""
        if self._slot.is_lent or self._has_warned or self._clock() - self._idle_since < WARN_AFTER_SECONDS:
            return
        self._has_warned = True
        log.warning(
            "%s: step %r has waited %.0f s for a limit, and this worker runs no other task meanwhile. If a "
            "step that holds the limit waits for such a task, start another worker or raise `parallel`",
            self._execution.held.lease.task_id,
            self._request.call.name,
            WARN_AFTER_SECONDS,
        )

    def _note_activity(self) -> None:
        self._entry_count = len(self._execution.history.entries)
        self._idle_since = self._clock()


class _Waiters(list["Waiter"]):
    """A worker's part of a line, in the store's order. A plain list allows no weak references."""


_LINES: Final[WeakValueDictionary[tuple[object, ...], _Waiters]] = WeakValueDictionary()


class Waiter:
    """A task's place among those of its worker. Use it on the worker's loop.

    Of the tasks that wait in place for the same limits, only the first polls the store often.

    Attributes:
        called: Set when the task should ask the store without delay.
        is_notified: True if the store itself calls the task.
        place: The sort key from the store. It is empty until the task joins.
    """

    def __init__(self, worker: Context, uses: Sequence[str], permit: str) -> None:
        self.called = asyncio.Event()
        self.is_notified = on_call(worker.held_lease.link.store, permit, self.called)
        self.place: list[int] = []
        self._slot = worker._attempt.slot
        self._line = _LINES.setdefault((id(worker.held_lease.link), *uses), _Waiters())

    @property
    def is_first(self) -> bool:
        """True if no task is ahead. A task that has a slot passes those that cannot get one."""
        ahead = takewhile(lambda waiter: waiter is not self, self._line)
        return all(waiter._slot.is_awaited and not self._slot.is_lent for waiter in ahead)

    @property
    def may_pass(self) -> bool:
        """True if the task is next among those that wait in place, and so may take a late task's turn."""
        return bool(self.place) and (self.is_first or (self.is_notified and self.called.is_set()))

    def join(self, place: list[int]) -> None:
        """Take a place, or move to it."""
        if self in self._line:
            if place == self.place:
                return
            self._line.remove(self)
        self.place = place
        insort(self._line, self, key=lambda waiter: waiter.place)

    def leave(self) -> None:
        """Give up the place, if there is one. Call the next tasks, unless the store will."""
        if self in self._line:
            self._line.remove(self)
            uncalled = (other for other in self._line if not other.called.is_set())
            for waiter in islice(uncalled, CALLED_WAITERS):
                if not waiter.is_notified:
                    waiter.called.set()

    async def sleep(self, seconds: float) -> bool:
        """Sleep for up to `seconds`. Return True if the task was called."""
        await wait_until_set(self.called, seconds)
        return self.called.is_set()
