"""Tests that a KeyboardInterrupt at any point leaves other threads unblocked."""

from __future__ import annotations

import dis
import sys
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from types import FrameType
from typing import Any

import pytest

from tessera.access.grants import OWNER
from tessera.core.errors import Unavailable
from tessera.core.runtime import real_runtime
from tessera.models import Raw
from tessera.queue import queries
from tessera.queue.define_queue import define_queue
from tessera.queue.enqueue import enqueue
from tessera.queue.models import AskCounts, DefineQueue, TaskSpec
from tessera.storage.sqlite import readers, thread_engine
from tessera.storage.sqlite.thread_engine import DirectEngine

SPEC = TaskSpec(queue="q", kind="k", brief=Raw(b"{}"))
# Signal handlers can run after these opcodes: function entry, call return and backward jump.
INTERRUPTIBLE_OPCODES = frozenset({"RESUME", "CALL", "CALL_KW", "CALL_FUNCTION_EX", "JUMP_BACKWARD"})
TIMEOUT_SECONDS = 120


class Interrupt:
    """Raises KeyboardInterrupt at the nth point where a signal could arrive in the given modules."""

    def __init__(self, *modules: Any, point: int) -> None:
        self._files = {module.__file__ for module in modules}
        self._before: dict[int, str] = {}  # each frame's last instruction
        self._left = point

    @property
    def was_raised(self) -> bool:
        """True if the interrupt was raised."""
        return self._left <= 0

    def trace(self, frame: FrameType, event: str, arg: object) -> Any:
        """Count interruption points. This is the `sys.settrace` callback."""
        if event == "call":
            if frame.f_code.co_filename not in self._files:
                return None
            frame.f_trace = self.trace  # since Python 3.13, this must be set first
            frame.f_trace_opcodes = True
        if event == "opcode":
            last = self._before.get(id(frame))
            self._before[id(frame)] = dis.opname[frame.f_code.co_code[frame.f_lasti]]
            if last is not None and (last in INTERRUPTIBLE_OPCODES or "JUMP_BACKWARD" in last):
                self._left -= 1
                if self._left == 0:
                    raise KeyboardInterrupt
        elif event == "return":
            self._before.pop(id(frame), None)
        return self.trace


@contextmanager
def traced(interrupt: Interrupt) -> Iterator[None]:
    """Trace this thread with `interrupt`. The interrupt ends the block."""
    before = sys.gettrace()
    sys._getframe().f_trace_opcodes = True  # Python 3.12 traces opcodes only if a frame has asked before
    sys.settrace(interrupt.trace)
    try:
        yield
    except KeyboardInterrupt:
        pass
    finally:
        sys.settrace(before)


@pytest.fixture
def engine(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[DirectEngine]:
    """An engine with one queue."""
    engine = DirectEngine(str(tmp_path / "s.db"), real_runtime())
    engine.submit(define_queue, OWNER, DefineQueue(name="q")).result()
    yield engine
    # An interrupt can lose a reader's slot, for which closing waits. No query is running any more.
    monkeypatch.setattr(readers, "QUERY_WAIT_SECONDS_MAX", 0.1)
    engine.close()


class Round:
    """Queues three threads behind a leader: the one to interrupt, then two that enqueue."""

    def __init__(self, engine: DirectEngine) -> None:
        self._engine = engine
        self._started = threading.Event()
        self._resume = threading.Event()
        self.outcomes: list[Any] = []

    def play(self, interrupt: Interrupt) -> None:
        """Run the round, and fail if any thread is left waiting."""
        others = [threading.Thread(target=self._enqueue, daemon=True) for _ in range(2)]
        helpers = [
            threading.Thread(target=self._engine.submit, args=(self._lead,), daemon=True),
            threading.Thread(target=self._start_others, args=(others,), daemon=True),
        ]
        helpers[0].start()
        self._started.wait(TIMEOUT_SECONDS)
        helpers[1].start()
        with traced(interrupt):
            self._engine.submit(_nothing)
        if not self._resume.is_set():  # interrupted before queueing, so queue a substitute
            threading.Thread(target=self._engine.submit, args=(_nothing,), daemon=True).start()
        for thread in [*helpers, *others]:
            thread.join(TIMEOUT_SECONDS)
            assert not thread.is_alive(), "a thread is stuck"

    def _lead(self, tx: Any, runtime: Any) -> None:
        self._started.set()
        self._resume.wait(TIMEOUT_SECONDS)

    def _start_others(self, others: list[threading.Thread]) -> None:
        self._wait_until_queued(1)
        for thread in others:
            thread.start()
        self._wait_until_queued(3)
        self._resume.set()

    def _wait_until_queued(self, number: int) -> None:
        pause = threading.Event()
        for _ in range(int(TIMEOUT_SECONDS / 0.0002)):
            if len(self._engine._group_commit) >= number:
                return
            pause.wait(0.0002)

    def _enqueue(self) -> None:
        try:
            self.outcomes.append(self._engine.submit(enqueue, OWNER, SPEC).result())
        except Unavailable as error:
            self.outcomes.append(error)


def _nothing(tx: Any, runtime: Any) -> None:
    """Do nothing, as an operation."""


def test_an_interrupted_leader_strands_no_follower(engine: DirectEngine) -> None:
    """Wherever the leader is interrupted, its followers get a result or an error, and counts stay correct."""
    ready = 0
    point = 0
    was_raised = True
    while was_raised:
        point += 1
        round_ = Round(engine)
        interrupt = Interrupt(thread_engine, thread_engine, point=point)
        round_.play(interrupt)
        was_raised = interrupt.was_raised
        errors = [outcome for outcome in round_.outcomes if isinstance(outcome, Unavailable)]
        counts = engine.read(queries.counts, OWNER, AskCounts(recount=True))
        assert counts.agree
        least = ready + 2 - len(errors)
        ready = counts.queues["q"].ready
        assert least <= ready <= least + sum(not error.definite for error in errors)
    assert point > 50


def test_an_interrupted_query_leaves_a_usable_store(engine: DirectEngine) -> None:
    """Wherever a query is interrupted, later queries still work."""
    point = 0
    was_raised = True
    while was_raised:
        point += 1
        interrupt = Interrupt(readers, point=point)
        with traced(interrupt):
            engine.read(queries.counts, OWNER, AskCounts())
        was_raised = interrupt.was_raised
        assert engine.read(queries.counts, OWNER, AskCounts(recount=True)).agree, f"at point {point}"
    assert point > 10
