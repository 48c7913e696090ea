"""Report a task function that hangs because of the exception that ended its run.

Tessera suspends or stops a task function by raising an exception in each further step or wait: it *refuses*
those calls. A loop with a bare `except:` swallows that exception forever. No exception can leave such a loop,
so its asyncio task is closed, or its thread is halted.
"""

from __future__ import annotations

import asyncio
import threading
from collections import defaultdict
from collections.abc import Callable, Coroutine
from concurrent.futures import Future
from typing import Any, Final

from tessera.durable.running.control_flow import stack
from tessera.worker import Context, Failed, activity
from tessera.worker.reports import log

# A loop that ends by itself is harmless, so only one that lasts is stopped.
STALL_SECONDS: Final = 10.0
SLOW_CALLS_MAX: Final = 10  # over more than `STALL_SECONDS`
BUSY_CALLS_MAX: Final = 10_000
EXIT_SECONDS_MAX: Final = 300.0
_ADVICE: Final = "If a handler such as a bare `except:` catches the interruption, it must raise it again"


class StallGuard:
    """Watches one run of a task function.

    Attributes:
        error: Why the function was stopped by force, or None.
    """

    def __init__(self, worker: Context, submit: Callable[[Coroutine[Any, Any, None]], Future[None]]) -> None:
        self.error: Failed | None = None
        self._worker = worker
        self._submit = submit
        self._refusals: dict[object, int] = defaultdict(int)
        self._first_refusal: dict[object, float] = {}
        self._watch: Future[None] | None = None

    def is_looping(self) -> bool:
        """Count a call that is refused because the run is ending. Return True if its caller persists."""
        frames = activity.user_frames(stack())
        if not frames:
            return False
        line = activity.line_of(frames)
        now = self._worker.loop.time()
        # A pool's thread starts each job in a new frame.
        caller = asyncio.current_task() if asyncio._get_running_loop() else frames[-1]
        self._refusals[caller] += 1
        is_slow = now - self._first_refusal.setdefault(caller, now) > STALL_SECONDS
        if self._refusals[caller] <= (SLOW_CALLS_MAX if is_slow else BUSY_CALLS_MAX):
            return False
        self._fail(f"the task keeps catching the exception that suspends or stops it, and is at {line}")
        return True

    def halt_caller(self, outcome: BaseException) -> None:
        """Close the calling asyncio task at its next `await`, or block the calling thread forever."""
        worker = self._worker
        if asyncio._get_running_loop() is worker.loop:
            activity.abandon_task(asyncio.current_task())
            return
        if not worker.loop.is_closed():
            worker.loop.call_soon_threadsafe(worker._attempt.abandon_thread, outcome)
        threading.Event().wait()

    def watch_exit(self) -> None:
        """Warn if the function is slow to end, and stop it eventually."""
        if self._watch is not None:
            self._watch.cancel()
        self._watch = self._submit(self._limit_exit())

    def close(self) -> None:
        """Stop watching, because the function has ended."""
        self._refusals.clear()
        self._first_refusal.clear()
        if self._watch is not None:
            self._watch.cancel()

    async def _limit_exit(self) -> None:
        """Warn about a function that has not ended, and abandon it after `EXIT_SECONDS_MAX`."""
        running = self._worker.activity
        await self._idle()
        self._warn(f"{running.position()}, {STALL_SECONDS:g} s after it was suspended or stopped. {_ADVICE}")
        seconds = STALL_SECONDS
        callers = len(self._refusals)
        while seconds < EXIT_SECONDS_MAX:
            await self._idle()
            seconds += STALL_SECONDS
            if isinstance(running.runner, asyncio.Task) and len(self._refusals) > callers + SLOW_CALLS_MAX:
                break  # a loop makes each call in a new asyncio task
        error = self._fail(f"{running.position()}, {seconds:g} s after it was suspended or stopped")
        activity.abandon_task(running.runner)
        activity.close_cancelled(running)
        self._worker._attempt.abandon_thread(error)

    async def _idle(self) -> None:
        """Sleep for `STALL_SECONDS`, and again while other threads are finishing their steps."""
        await self._sleep(STALL_SECONDS)
        while self._worker.activity.steps:
            await self._sleep(STALL_SECONDS)

    async def _sleep(self, seconds: float) -> None:
        await asyncio.sleep(seconds)
        if self._worker.activity.runner is None:  # the worker has abandoned the function
            raise asyncio.CancelledError

    def _fail(self, problem: str) -> Failed:
        if self.error is None:
            self.error = Failed(f"{problem}. {_ADVICE}", retry=False)
            self._warn(str(self.error))
        return self.error

    def _warn(self, message: str) -> None:
        log.warning("%s (%s): %s", self._worker.lease.task_id, self._worker.lease.kind, message)
