"""`Timer`: an asyncio timer that a task function has set, as `asyncio.timeout` and `asyncio.sleep` do."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextvars import Context
from functools import partial
from typing import Any, Final

from tessera.durable.history import entries as events
from tessera.durable.history.branches import Branch
from tessera.durable.inputs import Inputs
from tessera.durable.scheduling.loop_hooks import clock_at
from tessera.durable.waits.kinds import Wait

# A branch that only ticks, such as a progress display, must not keep its task awake or fill the history.
PUNCTUAL_TICKS_MAX: Final = 20
RECORDED_TICKS_MAX: Final = 100
TICK_SECONDS_MAX: Final = 3_600
_SLEEP: Final = "_set_result_unless_cancelled"  # the callback of `asyncio.sleep`
_NO_INPUTS: Final = Inputs.of_data(None)


class Timer(Wait):
    """A timer, with the interface of `asyncio.TimerHandle`.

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
