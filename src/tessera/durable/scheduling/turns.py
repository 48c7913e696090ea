"""Deliver entries to a task function one at a time, each once it has finished reacting to the last."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine
from contextlib import suppress
from contextvars import Context
from functools import partial
from typing import Any, Final

from tessera.durable.history import entries as events
from tessera.durable.history.branches import Branch
from tessera.durable.history.calls import Call
from tessera.durable.history.entries import Entry
from tessera.durable.inputs.comparison import Inputs
from tessera.durable.running.execution import Execution
from tessera.durable.running.waits import Wait
from tessera.durable.scheduling.loop_hooks import clock_at, unobserved
from tessera.durable.scheduling.tasks import Branches, StartOrder, Task

# Code that spins on `asyncio.sleep(0)` never comes to rest. It gets the next entry after this many rounds.
SPINS_MAX: Final = 2_000
# A branch that only ticks, such as a progress display, must not keep its task awake or fill the history.
PUNCTUAL_TICKS_MAX: Final = 20
RECORDED_TICKS_MAX: Final = 100
TICK_SECONDS_MAX: Final = 3_600
_SLEEP: Final = "_set_result_unless_cancelled"  # the callback of `asyncio.sleep`
_NO_INPUTS: Final = Inputs.of_data(None)


class Turns:
    """Calls `advance` whenever the task function has come to rest: the loop has no callback of it left.

    Attributes:
        blocked: The calls that branches are awaiting, with the futures and tasks that await them.
        cause: The set of entries behind whatever happens in this turn.
        timers: The timers that are set, with the tasks that set them.
    """

    def __init__(self, execution: Execution, advance: Callable[[], None]) -> None:
        self.loop = asyncio.get_running_loop()
        self.context = unobserved()
        self.branches = Branches(execution, self._after_branch)
        self.blocked: dict[Call, tuple[asyncio.Future[Entry | None], Task]] = {}
        self.timers: dict[Timer, Task] = {}
        self.requests: dict[str, Task] = {}
        self.is_closed = False
        self._execution = execution
        self._advance = advance
        self._is_moving = self._is_checking = self._is_advancing = False
        self.cause = 0
        self._order = StartOrder(self.branches)
        self._reminder: asyncio.TimerHandle | None = None

    def scheduled(self, soon: Any, callback: partial[Any], context: Context | None, *, by_lock: bool) -> Any:
        """Note a callback of the function. A branch that it wakes is influenced by whatever led to it."""
        run: Callable[[], None] = callback
        owner = getattr(callback.func, "__self__", None)
        if isinstance(owner, asyncio.Task):
            is_new = owner not in self.branches.by_task
            self._execution.sharing.is_unordered &= len(self.branches.by_task) > 1  # or all have joined again
            if is_new and context and (other := self._order.place(owner, partial(context.run, callback))):
                run = other
                context = Context()
            branch = self.branches.of(owner)
            waker = self.branches.running()
            is_reaction = self.cause and self._execution.sharing.is_in_function
            is_from_outside = waker is None and not (is_reaction or self._is_advancing)
            self._execution.sharing.is_unordered |= is_from_outside and len(self.branches.by_task) > 1
            if not by_lock:  # a lock passes on no data
                branch.seen |= self.cause if waker is None else waker.seen
        handle = soon(self._execution.sharing.run_function, run, context=context)
        if self._is_checking:
            self._is_moving = True
        elif self.blocked or self.timers or self._execution.is_open:
            self.wake()
        return handle

    def wake(self) -> None:
        """Call `advance` as soon as the function is at rest."""
        if not (self._is_checking or self.is_closed):
            self._is_checking = True
            self._is_moving = False
            self.loop.call_soon(self._check, 0, context=self.context)

    def wake_in(self, seconds: float) -> None:
        """Call `advance` after a delay, replacing an earlier such request."""
        if self._reminder is not None:
            self._reminder.cancel()
        self._reminder = self.loop.call_later(seconds, self.wake, context=self.context)

    async def block(self, call: Call) -> Entry | None:
        """Wait until `resume` is called for `call`."""
        task = asyncio.current_task()
        future = self.loop.create_future()
        assert task is not None
        if self.is_closed:
            raise asyncio.CancelledError
        self.blocked[call] = future, task
        self.wake()
        try:
            return await future
        finally:
            del self.blocked[call]

    def is_awaited(self, call: Call) -> bool:
        """Return True unless the call was cancelled or resumed."""
        return call in self.timers or (call in self.blocked and not self.blocked[call][0].done())

    def resume(self, call: Call, entry: Entry | None) -> None:
        """Give a call its outcome. Without an entry, let a call start, or fire a timer unrecorded."""
        if not self.is_awaited(call):
            return
        branch = call.branch if isinstance(call, Timer) else self.branches.of(self.blocked[call][1])
        if entry is not None:
            self._execution.deliver(call, entry)
            branch.seen |= entry.bit
            self.cause = branch.seen
        if isinstance(call, Timer):
            del self.timers[call]
            call.fire()
        else:
            self.blocked[call][0].set_result(entry)

    def request(self, name: str, send: Callable[[], Coroutine[Any, Any, None]]) -> None:
        """Run a store request in the background, unless one with this name is in progress."""

        async def run() -> None:
            try:
                with suppress(Exception):  # it has become the run's interruption
                    await self._execution.on_loop(send())
            finally:
                del self.requests[name]
                self.wake()

        if name not in self.requests:
            self.requests[name] = self.loop.create_task(run(), context=self.context.copy())

    def close(self) -> None:
        """Stop taking turns."""
        self.is_closed = True
        self._advance = self.branches.on_finish = lambda: None  # frees the run without the cycle collector
        if self._reminder is not None:
            self._reminder.cancel()

    def _after_branch(self) -> None:
        if self.branches.by_task or self._execution.is_open or self._is_checking:
            self.wake()
        else:  # nothing is left to come to rest, and there is no order to record
            self._is_moving = False
            self._check(0)

    def _check(self, spins: int) -> None:
        # Callbacks run in order, so all that were scheduled before this one have run.
        if self._is_moving and spins < SPINS_MAX:
            self._is_moving = False
            self.loop.call_soon(self._check, spins + 1, context=self.context)
            return
        self._is_checking = False
        self.cause = 0
        self._is_advancing = True
        self._advance()
        self._is_advancing = False


class Timer(Wait):
    """A timer that a task function has set, as `asyncio.sleep` does. It acts as an `asyncio.TimerHandle`.

    It enters the history only if it fires, or if the task is suspended while it is set.

    Attributes:
        tick: Counts the timers of this kind that the branch has set since its last step or wait.
    """

    def __init__(
        self,
        branch: Branch,
        when: float,
        callback: partial[Any],
        context: Context,
        forget: Callable[[Timer], None],
    ) -> None:
        self.is_sleep = getattr(callback.func, "__name__", "") == _SLEEP
        super().__init__("timer", "asyncio.sleep" if self.is_sleep else "timeout", _NO_INPUTS)
        self.tick = branch.count(self.name)
        self.branch = branch
        self.ordinal = f"{branch.calls}.{self.tick}"
        self._when = when
        self._callback = callback
        self._context = context
        self._forget = forget
        self._loop = asyncio.get_running_loop()
        self._is_cancelled = False

    @property
    def is_recorded(self) -> bool:
        """True if the timer's expiry belongs in the history."""
        return self.tick <= RECORDED_TICKS_MAX or self.start is not None

    @property
    def slack_seconds(self) -> float:
        """The least time for which the timer lets a suspended task rest."""
        excess = min(self.tick, RECORDED_TICKS_MAX) - PUNCTUAL_TICKS_MAX
        return min(1.5**excess, TICK_SECONDS_MAX) if self.is_sleep and excess > 0 else 0

    def fire(self) -> None:
        """Run the callback soon, whatever the time."""
        self._loop.call_soon(self._run, context=self._context)

    def release(self) -> None:
        """Leave the timer to the event loop, because the run has ended."""
        handle = self._loop.call_at(self._when, self._run, context=self._context)
        self._forget = lambda timer: handle.cancel()

    def cancel(self) -> None:
        """Cancel the timer."""
        self._is_cancelled = True
        self._forget(self)

    def cancelled(self) -> bool:
        """Return True if the timer was cancelled."""
        return self._is_cancelled

    def when(self) -> float:
        """Return the deadline on the event loop's clock."""
        return self._when

    def _run(self) -> None:
        if not self._is_cancelled:
            with clock_at(self._loop, self._when):
                self._callback()

    def _expiry(self) -> events.End:
        record = self.branch.latest and self.branch.latest.record
        return events.Expired(self.identity, during=record.identity.key if record and not record.end else "")
