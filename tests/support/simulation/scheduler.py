"""Run threads one at a time, in an order that a seed decides, on a clock that jumps when all of them wait."""

from __future__ import annotations

import heapq
import math
import queue
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from itertools import count
from random import Random
from threading import Thread as RealThread
from typing import Any
from unittest.mock import patch

from tessera.core.limits import SECOND_US

UNWIND_SECONDS = 60  # of real time, in case a thread is blocked where the scheduler cannot reach it


class Ended(BaseException):
    """Raised in the threads that are left when the simulation ends."""


class Process:
    """Threads that are frozen and killed together."""

    def __init__(self, scheduler: Scheduler, name: str) -> None:
        self.scheduler, self.name = scheduler, name
        self.is_alive = True
        self.killed_at = math.inf
        self.frozen_until = 0.0

    def spawn(self, function: Callable[[], object]) -> None:
        """Run a function in a new thread of this process."""
        Thread(target=function, name=self.name, daemon=True).start_in(self)

    def kill(self) -> None:
        """Stop all threads without any clean-up, as SIGKILL does."""
        self.is_alive, self.killed_at = False, min(self.killed_at, self.scheduler.now)
        if current_process() is self:
            self.scheduler.wait(None)

    def freeze(self, seconds: float) -> None:
        """Stop all threads for a while, as SIGSTOP does."""
        self.frozen_until = self.scheduler.now + seconds
        if current_process() is self:
            self.scheduler.wait(0)


@dataclass(eq=False)
class _Runner:
    """What the scheduler knows about a thread."""

    process: Process
    turn: threading.Lock = field(default_factory=threading.Lock)  # released to let the thread run
    ticket: int | None = None  # of its latest wake-up, which replaces the earlier ones

    def __post_init__(self) -> None:
        self.turn.acquire()


class _Current(threading.local):
    runner: _Runner | None = None


_current = _Current()


def current_process() -> Process | None:
    """Return the simulated process of the calling thread, or None if the thread is not simulated."""
    return _current.runner and _current.runner.process


@contextmanager
def unsimulated() -> Iterator[None]:
    """Let the caller start and wait for real threads. To the simulation, the block is a single instant."""
    runner, _current.runner = _current.runner, None
    try:
        yield
    finally:
        _current.runner = runner


def _get_without_lock(descriptor: Any, instance: object, owner: type | None = None) -> Any:
    """Read a cached property as Python 3.12 does. In 3.11, a thread that waits in one blocks all others."""
    if instance is None:
        return descriptor
    value = instance.__dict__[descriptor.attrname] = descriptor.func(instance)
    return value


class Scheduler:
    """Passes one turn from thread to thread. A thread keeps the turn until it waits."""

    def __init__(self, random: Random) -> None:
        self.random = random
        self.now_us = 0
        self.has_ended = False
        self.errors: list[BaseException] = []  # that no code has handled
        self._main = _Runner(Process(self, "test"))
        self._threads: list[tuple[RealThread, _Runner]] = []
        self._wake_ups: list[tuple[int, float, int, _Runner]] = []
        self._tickets = count()

    @property
    def now(self) -> float:
        """The simulated seconds since the start."""
        return self.now_us / SECOND_US

    @contextmanager
    def installed(self) -> Iterator[None]:
        """Simulate the calling thread, and all threads that it starts.

        Events, futures, semaphores and queues all wait through `Condition`, so only its lock is replaced.
        Mutexes stay real. They are never contended, unless a thread waits while it holds one.
        """
        real_time = threading._time
        with (
            patch("threading.Thread", Thread),
            patch("threading._allocate_lock", lambda: Latch() if _current.runner else threading.Lock()),
            patch("threading._time", lambda: self.now if _current.runner else real_time()),
            patch("queue.SimpleQueue", queue._PySimpleQueue),
            patch("functools.cached_property.__get__", _get_without_lock),
        ):
            _current.runner = self._main
            try:
                yield
            finally:
                _current.runner = None

    def wait(self, seconds: float | None) -> None:
        """Let other threads run until `seconds` have passed, or until the caller is woken."""
        runner = _current.runner
        if not self.has_ended:
            runner.ticket = None
            if seconds is not None:
                self.wake(runner, seconds)
            self._pass_turn()
            runner.turn.acquire()
        if self.has_ended:
            assert runner is not self._main, "deadlock: all threads wait without a timeout"
            raise Ended

    def wake(self, runner: _Runner, seconds: float = 0) -> None:
        """Give a thread its next turn after `seconds`. The seed breaks ties."""
        runner.ticket = next(self._tickets)
        due_us = self.now_us + math.ceil(seconds * SECOND_US)
        heapq.heappush(self._wake_ups, (due_us, self.random.random(), runner.ticket, runner))

    def start(self, thread: RealThread, process: Process, on_exit: Callable[[], None]) -> None:
        """Start a thread, which first waits for its turn."""
        runner, run = _Runner(process), thread.run

        def run_in_turn() -> None:
            runner.turn.acquire()
            _current.runner = runner
            try:
                if not self.has_ended:
                    run()
            except BaseException as error:
                self.report(error)
            on_exit()
            if not self.has_ended:
                self._pass_turn()

        thread.run = run_in_turn
        with unsimulated():
            RealThread.start(thread)
        self._threads.append((thread, runner))
        self.wake(runner)

    def report(self, error: BaseException) -> None:
        """Record an exception that no code has handled, unless the simulation's end caused it."""
        if not self.has_ended:
            self.errors.append(error)

    def end(self) -> None:
        """Unwind the remaining threads, including those of killed processes."""
        self.has_ended = True
        while self._threads:
            thread, runner = self._threads.pop()
            runner.turn.release()
            RealThread.join(thread, UNWIND_SECONDS)

    def _pass_turn(self) -> None:
        while self._wake_ups:
            due_us, _, ticket, runner = heapq.heappop(self._wake_ups)
            if ticket == runner.ticket and runner.process.is_alive:
                self.now_us = due_us
                if runner.process.frozen_until <= self.now:
                    runner.turn.release()
                    return
                self.wake(runner, runner.process.frozen_until - self.now)
        self.has_ended = True
        self._main.turn.release()


class Latch:
    """A lock for which at most one simulated thread waits."""

    def __init__(self) -> None:
        self._is_locked = False
        self._waiter: _Runner | None = None

    def acquire(self, blocking: bool = True, timeout: float | None = None) -> bool:
        if self._is_locked and blocking:
            self._waiter = _current.runner
            self._waiter.process.scheduler.wait(timeout)
            self._waiter = None
        was_free, self._is_locked = not self._is_locked, True
        return was_free

    def release(self) -> None:
        self._is_locked = False
        if self._waiter is not None:
            self._waiter.process.scheduler.wake(self._waiter)


class Thread(RealThread):
    """A thread of a simulated process. Its position in sets is seeded, because pools keep theirs in one."""

    def __new__(cls, *args: object, **kwargs: object) -> RealThread:
        if (process := current_process()) is None:
            return RealThread(*args, **kwargs)
        thread = super().__new__(cls)
        thread._hash, thread._exited = process.scheduler.random.getrandbits(32), threading.Event()
        return thread

    def __hash__(self) -> int:
        return self._hash

    def start(self) -> None:
        self.start_in(current_process())

    def start_in(self, process: Process) -> None:
        process.scheduler.start(self, process, self._exited.set)

    def join(self, timeout: float | None = None) -> None:
        self._exited.wait(timeout)

    def is_alive(self) -> bool:
        return self.ident is not None and not self._exited.is_set()
