"""Event loops that depend on no real clock, thread or memory address."""

from __future__ import annotations

import asyncio
import math
import selectors
from collections.abc import Callable
from contextvars import Context
from random import Random
from threading import Thread
from typing import Any
from unittest.mock import patch

from tessera.testing import World

TICK_SECONDS = 60
LATENCIES_SECONDS = (0, 0, 0.001, 0.005)
CANCELLATIONS_MAX = 1000


def ticks(count: int) -> float:
    """Return a delay that ends in the clock's jump to the `count`th next tick, which absorbs latencies."""
    return max(0, count - 0.5) * TICK_SECONDS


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

    def __init__(self, loop: SeededLoop, coroutine: Any, **options: Any) -> None:
        self._hash = loop.random.getrandbits(32)
        super().__init__(coroutine, loop=loop, **options)

    def __hash__(self) -> int:
        return self._hash


class SeededLoop(asyncio.SelectorEventLoop):
    def __init__(self, random: Random, on_idle: Callable[[Any], None]) -> None:
        super().__init__(IdleSelector(on_idle))
        self.random = random
        self.set_task_factory(SeededTask)
        self.set_exception_handler(lambda *_: None)  # programs abandon failed branches

    def abandon(self) -> None:
        """Unwind all tasks and close the loop."""
        for _ in range(CANCELLATIONS_MAX):
            if not (tasks := asyncio.all_tasks(self)):
                break
            self.stop()
            self.run_forever()
            for task in tasks:
                task.cancel()
        self.close()


class VirtualLoop(SeededLoop):
    """Shares the store's fake clock, and runs the store's operations inline after a random latency."""

    def __init__(self, world: World, random: Random) -> None:
        self._world = world
        self.requests_in_flight = 0
        super().__init__(random, lambda seconds: world.pass_seconds(math.ceil(seconds * 1e6 + 1) / 1e6))

    def time(self) -> float:
        return self._world.elapsed_us / 1e6

    def run_forever(self) -> None:
        """Pause the loop while a synchronous step's thread runs, so that the clock cannot overtake it."""
        real_start = Thread.start

        def run(thread: Thread) -> None:
            real_start(thread)
            thread.join()

        def start(thread: Thread) -> None:
            if thread.name == "tessera-checkpoint":  # lives as long as the store
                real_start(thread)
            else:
                self.call_soon(run, thread, context=Context())

        with patch.object(Thread, "start", start):
            super().run_forever()

    def run_in_executor(self, executor: Any, function: Any, *args: Any) -> asyncio.Future[Any]:
        future = self.create_future()

        def run() -> None:
            try:
                self._after_latency(deliver, future.set_result, function(*args))
            except Exception as error:
                self._after_latency(deliver, future.set_exception, error)

        def deliver(resolve: Callable[[Any], None], outcome: Any) -> None:
            self.requests_in_flight -= 1
            if not future.done():
                resolve(outcome)

        self.requests_in_flight += 1
        self._after_latency(run)
        return future

    def _after_latency(self, *call: Any) -> None:
        super().call_at(self.time() + self.random.choice(LATENCIES_SECONDS), *call, context=Context())
