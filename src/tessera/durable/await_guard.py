"""Catch an approval that is tested without `await`.

A coroutine is truthy, so `if context.approval(...):` would count as "yes" without asking anyone.
"""

from __future__ import annotations

from collections.abc import Coroutine, Generator
from typing import Any, Final

from tessera.durable.execution import Execution
from tessera.worker.outcomes import Failed

_NOT_AWAITED: Final = "an approval was used without `await`; write `await context.approval(...)`"


class GuardedApproval(Coroutine[Any, Any, Any]):
    """An approval's coroutine. If it is tested for truth and then discarded unused, the task fails.

    The test alone is not an error, because `if pending: await pending` is correct.
    """

    def __init__(self, coroutine: Coroutine[Any, Any, Any], execution: Execution) -> None:
        self._coroutine, self._execution = coroutine, execution
        self._is_tested = self._is_used = False

    def __bool__(self) -> bool:
        self._is_tested = True
        return True

    def __del__(self) -> None:
        execution = self._execution
        if self._is_tested and not (self._is_used or execution.is_over):
            self._coroutine.close()
            execution.interruption = execution.interruption or Failed(_NOT_AWAITED, retry=False)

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
