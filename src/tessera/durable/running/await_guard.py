"""Report the steps and waits that a task function meant to run, but did not.

A call without `await` does nothing. Its coroutine is also truthy, so `if context.approval(...):` would count
as "yes" without asking anyone.
"""

from __future__ import annotations

import asyncio
import inspect
from collections.abc import Coroutine, Generator
from typing import Any, Final, TypeVar

from tessera.durable.running.dispatch import Dispatcher
from tessera.durable.running.execution import Execution
from tessera.worker.reports import log

T = TypeVar("T")
_IN_THREAD: Final = (
    "{} did not run: a thread of an async task called it without `await`. Await it in the task function, or "
    "write `asyncio.run(context.step(...))` in the thread"
)
_ON_LOOP: Final = (
    "{} did not run, because it was never awaited. Add `await`, or call its `close()` to skip it"
)
_NO_CONTEXT: Final = (
    "If this None came from current_context(): a new thread does not inherit the task's context. Pass the "
    "context as an argument, or write `pool.submit(contextvars.copy_context().run, function, ...)`"
)


def tracked(calls: Dispatcher, what: str, coroutine: Coroutine[Any, Any, T]) -> Coroutine[Any, Any, T]:
    """Return the coroutine of a step or wait, and keep it for `report_missed_calls`."""
    # True in another thread of an async task function, where nothing can await the coroutine.
    is_in_thread = asyncio._get_running_loop() is None and calls.execution.worker.loop in calls.schedulers
    calls.execution.expect_await(coroutine, what, is_in_thread)
    return coroutine


def report_missed_calls(calls: Dispatcher) -> None:
    """Report the calls that never started, once a run has ended.

    A thread cannot await, so its call fails the task. Async code only gets a warning, because it may prepare
    several calls and need only the first.
    """
    execution = calls.execution
    error = calls.execution.error
    if isinstance(error, AttributeError) and error.obj is None and error.name in ("step", "options"):
        error.args = (f"{error}. {_NO_CONTEXT}",)  # a note would be missing from the task's last error
    ended_by_itself = not (
        execution.interruption or calls.waits.is_suspending or execution.history.cancellation
    )
    problems = set()
    for coroutine, what, is_in_thread in execution.coroutines:
        if inspect.getcoroutinestate(coroutine) != inspect.CORO_CREATED:
            continue
        coroutine.close()
        if is_in_thread and ended_by_itself:
            execution.note_missing_await(_IN_THREAD.format(what))
        elif is_in_thread or ended_by_itself:
            problems.add((_IN_THREAD if is_in_thread else _ON_LOOP).format(what))
    for problem in () if execution.policy.is_dry_run else sorted(problems):
        log.warning("%s: %s", execution.held.lease.task_id, problem)


class GuardedCall(Coroutine[Any, Any, Any]):
    """A call's coroutine. If it is tested for truth and then discarded unused, the task fails with `problem`.

    The test alone is not an error, because `if pending: await pending` is correct. With `is_required`,
    the task also fails if its function returns without having used the call.
    """

    def __init__(
        self,
        coroutine: Coroutine[Any, Any, Any],
        execution: Execution,
        problem: str,
        *,
        is_required: bool = False,
    ) -> None:
        self._coroutine = coroutine
        self._execution = execution
        self._problem = problem
        self._is_required = is_required
        self._is_tested = False
        self._is_used = False

    def __bool__(self) -> bool:
        self._is_tested = True
        return True

    def __del__(self) -> None:
        execution = self._execution
        if self._is_used or not (self._is_tested or self._is_required):
            return
        self._coroutine.close()
        if execution.is_over:
            return
        execution.note_missing_await(self._problem, ends_run=self._is_tested)

    def __await__(self) -> Generator[Any, None, Any]:
        return self._use().__await__()

    def send(self, value: Any) -> Any:
        return self._use().send(value)

    def throw(self, *error: Any) -> Any:
        return self._use().throw(*error)

    def close(self) -> None:
        self._use().close()

    def _use(self) -> Coroutine[Any, Any, Any]:
        self._is_used = True
        return self._coroutine
