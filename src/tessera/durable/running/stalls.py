"""Report a task function that hangs because of the exception that ended its run.

A loop with a bare `except:` swallows that exception forever. No exception can leave such a loop, so its
asyncio task is closed, or its thread is halted. And a step in a `finally` block raises the exception again,
which skips the rest of the block. If that would have released a lock, the next run waits for it.
"""

from __future__ import annotations

import asyncio
import sys
import threading
from collections import defaultdict
from collections.abc import Callable, Coroutine
from concurrent.futures import Future
from typing import Any, Final

from tessera.durable.running.unwinding import stack
from tessera.worker import Context, Failed, activity, guarded_tasks
from tessera.worker.reports import log

# A loop that ends by itself is harmless, so only one that lasts is stopped.
STALL_SECONDS: Final = 10.0
SLOW_CALLS_MAX: Final = 10  # over more than `STALL_SECONDS`
BUSY_CALLS_MAX: Final = 10_000
EXIT_SECONDS_MAX: Final = 300.0
_ADVICE: Final = "If a handler such as a bare `except:` catches the interruption, it must raise it again"
_skipped_cleanups: Final[dict[str, str]] = {}  # the latest line in this process, by the task's kind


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
        if sys.exception() is not None:
            self.note_skipped_cleanup()
        # A pool's thread starts each job in a new frame.
        caller = asyncio.current_task() if asyncio._get_running_loop() else frames[-1]
        self._refusals[caller] += 1
        is_slow = now - self._first_refusal.setdefault(caller, now) > STALL_SECONDS
        if self._refusals[caller] <= (SLOW_CALLS_MAX if is_slow else BUSY_CALLS_MAX):
            return False
        self._fail(f"the task keeps catching the exception that suspends or stops it, and is at {line}")
        return True

    def note_skipped_cleanup(self) -> None:
        """Remember that the calling line is about to leave an exception handler early."""
        _skipped_cleanups[self._worker.lease.kind] = activity.line_of(activity.user_frames(stack()))

    def halt_caller(self, outcome: BaseException) -> None:
        """Close the calling asyncio task at its next `await`, or block the calling thread forever."""
        worker = self._worker
        if asyncio._get_running_loop() is worker.loop:
            guarded_tasks.abandon(asyncio.current_task())
            return
        if not worker.loop.is_closed():
            worker.loop.call_soon_threadsafe(worker.activity.leave_thread, outcome)
        threading.Event().wait()

    def watch_start(self) -> None:
        """Warn if the function stalls after an earlier run has left its clean-up unfinished."""
        if line := _skipped_cleanups.get(self._worker.lease.kind):
            self._start(self._warn_of_lock(line))

    def watch_exit(self) -> None:
        """Warn if the function is slow to end, and stop it eventually."""
        self._start(self._limit_exit())

    def close(self) -> None:
        """Stop watching, because the function has ended."""
        self._refusals.clear()
        self._first_refusal.clear()
        if self._watch is not None:
            self._watch.cancel()

    def _start(self, watch: Coroutine[Any, Any, None]) -> None:
        if self._watch is not None:
            self._watch.cancel()
        self._watch = self._submit(watch)

    async def _warn_of_lock(self, line: str) -> None:
        running = self._worker.activity
        previous = ""
        position = ""
        while not position or position != previous:
            await self._sleep(STALL_SECONDS / 2)
            previous, position = position, "" if running.steps else running.position()
        self._warn(
            f"{position}, and has stalled outside a step. An earlier run left its clean-up at {line}, "
            "because steps do not run while a task is suspended or about to be retried. If the rest of that "
            "block releases a lock, use `with lock:` instead, and restart the worker"
        )

    async def _limit_exit(self) -> None:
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
        guarded_tasks.abandon(running.runner)
        guarded_tasks.close_cancelled(running)
        running.leave_thread(error)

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
