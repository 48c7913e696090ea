"""Measure the work that a call does, in ways that do not depend on what else the machine is doing."""

from __future__ import annotations

import sys
import time
import timeit
import tracemalloc
from collections.abc import Callable


def python_steps(call: Callable[[], object]) -> int:
    """Return the number of lines, calls and returns that the interpreter executes in this thread."""
    steps = 0

    def trace(*_: object) -> object:
        nonlocal steps
        steps += 1
        return trace

    before = sys.gettrace()
    sys.settrace(trace)
    try:
        timeit.timeit(call, number=1)  # without garbage collection, which runs other tests' finalizers
    finally:
        sys.settrace(before)
    return steps


def peak_bytes(call: Callable[[], object]) -> int:
    """Return the most memory that was allocated at one time during the call."""
    tracemalloc.start()
    try:
        call()
        return tracemalloc.get_traced_memory()[1]
    finally:
        tracemalloc.stop()


def cpu_seconds(call: Callable[[], object]) -> float:
    """Return this thread's CPU time for the fastest of three calls, without garbage collection.

    Use it only for work that cannot be counted, such as the backtracking of a regular expression.
    """
    return min(timeit.repeat(call, timer=time.thread_time, repeat=3, number=1))
