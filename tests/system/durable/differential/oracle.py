"""Search for an order of events in which plain asyncio does what a durable run did.

A step is a plain call here, with the outcome of its last execution in the durable run. Until the first crash
or retry, events must happen at the tick at which they are due. After that they may happen in any order.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from random import Random
from types import ModuleType
from typing import Any

from tessera.durable import ApprovalTimeout, MessageTimeout
from tests.support.simulation.loops import SeededLoop
from tests.system.durable.differential.durable_run import DurableRun
from tests.system.durable.differential.effects import Effect, Trace
from tests.system.durable.differential.loops import TICK_SECONDS
from tests.system.durable.differential.programs import Program

ORDERS_MAX = 20_000


@dataclass(eq=False)
class Event:
    """A timer, or the end of a call."""

    name: str
    due: int
    is_cancelled: Callable[[], bool]
    fire: Callable[[], object] | None  # None for a call that never ended in the durable run


class PlainContext:
    """`TaskContext` without durability."""

    def __init__(self, module: ModuleType) -> None:
        self._module = module

    async def step(self, name: str, function: Any, *args: Any, **kwargs: Any) -> Any:
        return await function(*args, **kwargs)

    def options(self, uses: str) -> PlainContext:
        return self

    async def receive(self, message_type: Any, mailbox: Any, timeout: float | None) -> Any:
        try:
            return await self.approval(mailbox, message_type, timeout)
        except ApprovalTimeout as error:
            raise MessageTimeout(str(error)) from None

    async def sleep(self, seconds: float) -> None:
        await asyncio.sleep(seconds)

    async def approval(self, request: Any, answer_type: Any, timeout: float | None = None) -> Any:
        # Before Python 3.11.3, `asyncio.timeout` does not work in a task that was once cancelled.
        answer = asyncio.create_task(self._module.outside.perform(request))
        try:
            await asyncio.wait([answer], timeout=timeout)
            if not answer.done():
                raise ApprovalTimeout(request.label)
            return answer_type(answer.result())
        finally:
            answer.cancel()

    async def call(self, task: Any, request: Any) -> Any:
        return await task(self, request)

    async def map(self, task: Any, requests: list[Any]) -> list[Any]:
        calls = [asyncio.create_task(task(self, request)) for request in requests]
        await asyncio.gather(*calls, return_exceptions=True)
        return [call.result() for call in calls]


class PlainRun(SeededLoop):
    """An event loop and outside world in which timers and calls end in a chosen order."""

    def __init__(self, module: ModuleType, durable: DurableRun) -> None:
        super().__init__(Random(0), lambda _: self.stop())
        self._durable, self._log, self._punctual_until = durable, durable.log, durable.punctual_until
        self._events: list[Event] = []
        self._tick = 0
        self._position = 0  # in the durable run's log, of the latest outcome that was delivered here
        self._unexplained = {label for label in self._log.effects if not label.startswith("message")}
        self._has_returned = False
        self.mismatch = ""
        module.outside = self
        self._main = self.create_task(module.main(PlainContext(module)))
        self._settle()

    @property
    def agrees(self) -> bool:
        return self._has_returned and not self._unexplained and not self.mismatch

    def choices(self) -> list[Event]:
        """Return the events that can happen next."""
        events = sorted((each for each in self._events if not each.is_cancelled()), key=lambda each: each.due)
        if events and self._is_punctual(events[0].due):
            events = [each for each in events if each.due == events[0].due]
        possible = [each for each in events if each.fire]
        if not possible and self._has_returned:
            self._differ(f"never calls {sorted(self._unexplained)}")
        elif not possible:
            self._differ(f"waits for {[each.name for each in events]}")
        return [] if self.mismatch else possible

    def happen(self, event: Event) -> None:
        self._events.remove(event)
        self._tick = max(self._tick, event.due)
        while self._tick in self._durable.outages:
            self._tick += 1
        event.fire()
        self._settle()

    def time(self) -> float:
        return 0

    def call_at(self, when: float, callback: Any, *args: Any, context: Any = None) -> asyncio.TimerHandle:
        timer = asyncio.TimerHandle(when, callback, args, self, context)
        fire = partial(self.call_soon, callback, *args, context=context)
        self._events.append(
            Event("a timer", self._tick + math.ceil(when / TICK_SECONDS), timer.cancelled, fire)
        )
        return timer

    def begin(self, trace: Trace) -> None:
        self.trace = trace.entries

    def question(self, request: Any) -> Any:
        return request

    def received(self, request: Any, text: str) -> None:
        """Accept any reply: plain asyncio cannot mix them up."""

    async def perform(self, request: Any) -> str:
        label, start, ended = request.label, self._tick, self.create_future()
        effects = self._log.effects.get(label, [])
        self._check_start(request, effects)
        last = effects[-1] if effects and effects[-1].state in ("done", "failed") else None
        self._events.append(
            Event(label, start + request.ticks, ended.cancelled, last and partial(ended.set_result, None))
        )
        try:
            await ended
        except asyncio.CancelledError:
            if self._is_punctual(self._tick) and self._tick > start and not effects:
                self._differ(f"also calls {label}")
            # A child learns of its cancellation at its next heartbeat.
            if (
                last
                and not label.startswith("message")  # the sender does not know
                and self._is_punctual(self._tick)
                and last.end.tick > self._tick + label.startswith("child")
            ):
                self._differ(f"cancels {label} at tick {self._tick}")
            if label.startswith(("step", "item")):  # other events of this tick can overtake the unwinding
                stopped = self.create_future()
                self._events.insert(
                    0, Event(label, self._tick, stopped.cancelled, partial(stopped.set_result, None))
                )
                await stopped
            raise
        first = next(each for each in effects if each.state == "failed") if last.state == "failed" else last
        self._position = max(self._position, first.end.position)
        if last.state == "failed":
            raise ConnectionError(f"{last.text} failed")
        return last.text

    def _check_start(self, request: Any, effects: list[Effect]) -> None:
        self._unexplained.discard(request.label)
        if request.label.startswith("message"):  # waiting for one has no effect
            return
        if any(effect.request.input != request.input for effect in effects):
            self._differ(f"passes {request.input!r} to {request.label}")
        if effects and effects[0].start.position < self._position:
            self._differ(f"starts {request.label} only after: {self._log.lines[self._position - 1]}")
        if effects and self._is_punctual(self._tick) and effects[0].start.tick != self._tick:
            self._differ(f"starts {request.label} at tick {self._tick}")

    def _is_punctual(self, tick: int) -> bool:
        return tick < self._punctual_until and not self._main.done()

    def _settle(self) -> None:
        self.run_forever()
        if self.trace != self._log.trace[: len(self.trace)]:
            self._differ(f"observes {self.trace}")
        if self._main.done() and not self._has_returned:
            self._has_returned = True
            has_failed = self._main.cancelled() or self._main.exception()
            if (result := None if has_failed else self._main.result()) != self._durable.result:
                self._differ(f"returns {result}")
            self._events.append(Event("the shutdown", 0, lambda: False, self._cancel_leftovers))

    def _cancel_leftovers(self) -> None:
        for task in asyncio.all_tasks(self):
            if not task.cancelling():
                task.cancel()

    def _differ(self, how: str) -> None:
        self.mismatch = self.mismatch or f"plain asyncio {how}"


def difference(program: Program, durable: DurableRun) -> str | None:
    """Return None if some order of events explains the durable run, or else how the closest order differs."""
    module = program.load(0, None)
    orders: list[list[int]] = [[]]
    closest = (-1, "")
    for _ in range(ORDERS_MAX):
        order, run = orders.pop(), PlainRun(module, durable)
        try:
            for index in order:
                run.happen(run.choices()[index])
            while not run.agrees and (events := run.choices()):
                orders += [[*order, index] for index in range(len(events) - 1, 0, -1)]
                order.append(0)
                run.happen(events[0])
            if run.agrees:
                return None
            closest = max(closest, (len(order), run.mismatch))
        finally:
            run.close()
        if not orders:
            return closest[1]
    return f"{closest[1]}, in the closest of the first {ORDERS_MAX} orders"
