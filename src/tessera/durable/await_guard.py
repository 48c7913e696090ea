"""Catch an approval, or a call of a coding agent, that is used without `await`.

A coroutine is truthy, so `if context.approval(...):` would count as "yes" without asking anyone.
"""

from __future__ import annotations

from collections.abc import Coroutine, Generator
from typing import Any

from tessera.durable.execution import Execution
from tessera.worker.outcomes import Failed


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
        self._coroutine, self._execution, self._problem = coroutine, execution, problem
        self._is_required, self._is_tested, self._is_used = is_required, False, False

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
        execution.unawaited = Failed(self._problem, retry=False)
        if self._is_tested:
            execution.interruption = execution.interruption or execution.unawaited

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
