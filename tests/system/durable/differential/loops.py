"""An event loop whose time passes in ticks, so that a run can be compared with plain asyncio."""

from __future__ import annotations

import asyncio
import math
from collections.abc import Callable
from contextvars import Context
from random import Random
from threading import Thread
from typing import Any
from unittest.mock import patch

from tessera.testing import World
from tests.support.simulation.loops import SeededLoop

TICK_SECONDS = 60
LATENCIES_SECONDS = (0, 0, 0.001, 0.005)


def ticks(count: int) -> float:
    """Return a delay that ends in the clock's jump to the `count`th next tick, which absorbs latencies."""
    return max(0, count - 0.5) * TICK_SECONDS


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
