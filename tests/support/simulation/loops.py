"""Event loops that depend on no real clock, socket or memory address."""

from __future__ import annotations

import asyncio
import selectors
from collections.abc import Callable
from random import Random
from typing import Any

from tests.support.simulation.scheduler import Latch, Scheduler

CANCELLATIONS_MAX = 1000
PREEMPTION_CHANCE = 0.01  # per iteration of a busy loop
PREEMPTION_SECONDS = 0.002


class IdleSelector(selectors.SelectSelector):
    """Calls a function instead of blocking."""

    def __init__(self, on_idle: Callable[[Any], None]) -> None:
        super().__init__()
        self._on_idle = on_idle

    def select(self, timeout: float | None = None) -> list[Any]:
        if timeout != 0:
            self._on_idle(timeout)
        return []


class SeededTask(asyncio.Task):
    """A task with a seeded position in sets, which decide the order in which a `TaskGroup` cancels."""

    def __init__(self, coroutine: Any, *, loop: SeededLoop | None = None, **options: Any) -> None:
        self._hash = (loop or asyncio.get_running_loop()).random.getrandbits(32)
        super().__init__(coroutine, loop=loop, **options)

    def __hash__(self) -> int:
        return self._hash


class SeededLoop(asyncio.SelectorEventLoop):
    """A loop with seeded tasks. When it has nothing to do, it calls `on_idle` with its timeout."""

    def __init__(self, random: Random, on_idle: Callable[[Any], None]) -> None:
        super().__init__(IdleSelector(on_idle))
        self.random = random
        self.set_task_factory(lambda loop, coroutine, **options: SeededTask(coroutine, loop=loop, **options))
        self.set_exception_handler(lambda *_: None)  # programs abandon failed branches

    def close(self) -> None:
        """Unwind all tasks and close the loop."""
        for _ in range(CANCELLATIONS_MAX):
            if self.is_closed() or not (tasks := asyncio.all_tasks(self)):
                break
            self.stop()
            self.run_forever()
            for task in tasks:
                task.cancel()
        super().close()


class ScheduledLoop(SeededLoop):
    """The event loop of a simulated thread."""

    def __init__(self, scheduler: Scheduler) -> None:
        self._scheduler, self._woken = scheduler, Latch()
        super().__init__(scheduler.random, lambda seconds: self._woken.acquire(timeout=seconds))
        self.set_exception_handler(
            lambda _, context: scheduler.report(context.get("exception") or RuntimeError(context["message"]))
        )

    def time(self) -> float:
        return self._scheduler.now

    def _run_once(self) -> None:
        if not self._scheduler.has_ended and self.random.random() < PREEMPTION_CHANCE:
            self._scheduler.wait(PREEMPTION_SECONDS)
        super()._run_once()

    def _write_to_self(self) -> None:
        self._woken.release()
