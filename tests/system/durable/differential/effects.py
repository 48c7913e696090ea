"""What a program does to the outside world, and what it observes in return."""

from __future__ import annotations

import asyncio
import re
import sys
import zlib
from collections import defaultdict
from dataclasses import dataclass
from typing import Any, NamedTuple

from tessera.durable import emit, idempotency_key, record_cost
from tests.system.durable.differential.loops import ticks


def digest(*values: object) -> str:
    return f"{zlib.crc32(repr(values).encode()):08x}"


def describe(value: object) -> str:
    """Describe a value. A failed call looks the same whether a step or a child made it."""
    if isinstance(value, BaseExceptionGroup):
        return " and ".join(sorted(map(describe, value.exceptions)))
    if isinstance(value, BaseException):
        failure = re.search(r"\S+#\d+ failed", str(value))
        return failure[0] if failure else type(value).__name__
    return str(value)


class Trace:
    """The observations of one run of the task function, in order, across all of its branches."""

    def __init__(self, outside: Any) -> None:
        self._outside = outside
        self._has_ended = False
        self.entries: list[str] = []
        self.shared_failures: set[str] = set()
        outside.begin(self)

    def digest(self) -> str:
        """Summarise what all branches have observed, as state that they share."""
        self.shared_failures |= {entry for entry in self.entries if " failed" in entry}
        return digest(self.entries)

    def note(self, seen: str, *values: object) -> str:
        entry = " ".join(map(describe, values))
        if not self._has_ended:
            self.entries.append(entry)
        return digest(seen, entry)

    def check(self, request: Any, reply: Any) -> str:
        self._outside.received(request, reply.text)
        return reply.text

    def receive(self, seen: str, request: Any, reply: Any) -> str:
        return self.note(seen, self.check(request, reply))

    def end(self) -> None:
        self.note("", "end", sys.exception())
        self._has_ended = True


class Moment(NamedTuple):
    position: int  # in the log
    tick: int


@dataclass
class Effect:
    """One execution of a step's function, or one question."""

    request: Any
    text: str  # the reply, which differs between executions
    key: str | None
    start: Moment
    end: Moment | None = None
    state: str = "running"  # then "done", "failed" or "cancelled"
    is_received: bool = False
    is_interrupted: bool = False  # the worker stopped, possibly before it could record the outcome


class EffectLog:
    """The effects of a task across all workers, with the rules that hold whatever the order of events."""

    def __init__(self) -> None:
        self.allows_reruns = False
        self.tick = 0
        self.lines: list[str] = []
        self.violations: list[str] = []
        self.effects: defaultdict[str, list[Effect]] = defaultdict(list)
        self.questions: dict[str, Any] = {}
        self.traces: list[Trace] = []
        self.last_rerun = 0  # the position of the last replay for a clean-up that had awaited a retry
        self.last_retry = 0  # the position at which an attempt last failed or was interrupted

    @property
    def trace(self) -> list[str]:
        """The observations of the latest run."""
        return self.traces[-1].entries if self.traces else []

    @property
    def has_lost_shared_failure(self) -> bool:
        """True if a caught failure reached a call through shared state, and a retry has withdrawn it."""
        return bool(self.last_retry) and any(each.shared_failures - set(self.trace) for each in self.traces)

    def write(self, line: str) -> Moment:
        self.lines.append(f"{self.tick:3} {line}")
        return Moment(len(self.lines), self.tick)

    def start(self, request: Any, key: str | None = None) -> Effect:
        earlier = self.effects[request.label]
        text = f"{request.label}({request.input})#{len(earlier) + 1}"
        if not self.allows_reruns:
            if earlier and not self._may_repeat(earlier[-1]):
                self.violations.append(f"repeated effect: {text}")
            if key and any(
                each.key == key
                for others in self.effects.values()
                if others is not earlier
                for each in others
            ):
                self.violations.append(f"shared idempotency key: {text}")
        earlier.append(Effect(request, text, key, self.write(f"{text} started")))
        return earlier[-1]

    def end(self, effect: Effect, state: str) -> None:
        effect.state, effect.end = state, self.write(f"{effect.text} {state}")

    def failures(self) -> list[Effect]:
        return [each for effects in self.effects.values() for each in effects if each.state == "failed"]

    def _may_repeat(self, effect: Effect) -> bool:
        is_retried = effect.state == "cancelled" and self.last_retry > effect.end.position
        return effect.state == "failed" or effect.is_interrupted or is_retried


class Outside:
    """The outside world as one worker process reaches it, until that process dies."""

    def __init__(self, log: EffectLog, is_application: bool) -> None:
        self._log, self._is_application = log, is_application
        self._started: list[Effect] = []
        self.is_alive = True
        self.has_run = False  # under the current lease

    def die(self) -> None:
        self.is_alive = False
        for effect in self._started:
            effect.is_interrupted = not effect.is_received and (
                not effect.end or effect.end.tick == self._log.tick
            )

    def begin(self, trace: Trace) -> None:
        if self.is_alive:
            moment = self._log.write("the function starts")
            if self.has_run:
                self._log.last_rerun = moment.position
            self.has_run = True
            self._log.traces.append(trace)

    def question(self, request: Any) -> str:
        if self.is_alive:
            self._log.questions[request.label] = request
        return request.label

    def received(self, request: Any, text: str) -> None:
        if not self.is_alive:
            return
        if not text.startswith(f"{request.label}({request.input})#"):
            fault = "stale approval" if text.startswith("question") else "another call's result"
            self._log.violations.append(f"{fault}: {request.label}({request.input}) received {text}")
        for effect in self._log.effects.get(request.label, ()):
            if effect.text == text and not effect.is_received:
                effect.is_received, effect.is_interrupted = True, False
                self._log.write(f"{text} received")

    async def perform(self, request: Any) -> str:
        if not self.is_alive:
            raise asyncio.CancelledError
        effect, state = self._log.start(request, idempotency_key()), "cancelled"
        self._started.append(effect)
        if self._is_application:
            record_cost(input_tokens=1)
            emit(effect.text)
        try:
            if request.ticks:
                await asyncio.sleep(ticks(request.ticks))
            state = "failed" if len(self._log.effects[request.label]) <= request.failures else "done"
        finally:
            if self.is_alive:
                self._log.end(effect, state)
        if state == "failed":
            raise ConnectionError(f"{effect.text} failed")
        if self._is_application:
            emit(".")
        return effect.text
