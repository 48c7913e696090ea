"""The worker's handler for an `@app.task` function.

It validates the task's input, runs the function, and decides whether an exception leads to a retry.
"""

from __future__ import annotations

from collections.abc import Collection
from functools import partial
from typing import Any

from tessera import models
from tessera.core.errors import StaleLease, TaskFailed
from tessera.core.limits import SECOND_US
from tessera.core.plain_json import InvalidValue
from tessera.core.runtime import Runtime
from tessera.durable.declaration import Declaration
from tessera.durable.errors import ApprovalTimeout
from tessera.durable.interception import interceptor
from tessera.durable.pauses import Limit, leaves, release_for
from tessera.durable.run import run_async, run_sync
from tessera.worker import Context, Failed, Park, Release, Split, Stopped, Unfit


class TaskHandler:
    """Runs one task function. Register `handle` with a worker."""

    def __init__(
        self, task: Declaration, limits: Collection[Limit], attempts: dict[str, int], runtime: Runtime
    ) -> None:
        """Create a handler for the declared `task`.

        `attempts` maps a queue's name to the number of attempts that `task` gets in that queue. In any other
        queue, the queue's `max_attempts` applies.
        """
        self._task, self._limits, self._attempts, self._runtime = task, limits, attempts, runtime
        self.handle = self._handle_async if task.parameters.is_async else self._handle_sync

    async def _handle_async(self, lease: models.Lease, context: Context) -> Any:
        function = self._prepare(lease)
        try:
            result = await run_async(function, context, rerun_changed=self._task.rerun_changed)
        except Exception as error:
            if (release := self._after_error(lease, error)) is None:
                raise
            return release
        return self._output(result)

    def _handle_sync(self, lease: models.Lease, context: Context) -> Any:
        function = self._prepare(lease)
        try:
            result = run_sync(function, context, rerun_changed=self._task.rerun_changed)
        except Exception as error:
            if (release := self._after_error(lease, error)) is None:
                raise
            return release
        return self._output(result)

    def _prepare(self, lease: models.Lease) -> Any:
        """Check that this attempt may run, and return the task function with its arguments bound.

        Raise `Failed` if the task's input is invalid or the task has no retries left.
        """
        # After a crash, the store retries up to the queue's `max_attempts`, which can exceed `retries`.
        if self._is_exhausted(lease, lease.failures):
            raise Failed(
                f"no retries are left: attempt {lease.attempts - 1} ended without a result, probably because "
                "its worker was killed or its lease expired",
                retry=False,
            )
        test = interceptor.get()
        call = self._task.parameters.call if test is None else partial(test.call_task, self._task)
        try:
            return partial(call, self._task.parameters.arguments(lease.brief))
        except InvalidValue as error:
            raise Failed(f"invalid arguments for {self._task.name}: {error}", retry=False) from None

    def _is_exhausted(self, lease: models.Lease, failures: int) -> bool:
        return lease.queue in self._attempts and failures >= self._attempts[lease.queue]

    def _after_error(self, lease: models.Lease, error: Exception) -> Release | None:
        """Decide what happens to the task after its function raised `error`.

        For a rate limit error, return a `Release`, which puts the task back without counting a failure. Raise
        `Failed` if the error is not retryable or no retries are left. Return None if the caller should
        re-raise `error`.
        """
        if isinstance(error, Stopped | Unfit | StaleLease) or _is_final(error):
            return None
        uses, now_seconds = self._task.fields.get("uses", ()), self._runtime.now_us() / SECOND_US
        if (release := release_for(error, self._limits, uses, now_seconds)) is not None:
            return release
        never = (TaskFailed, ApprovalTimeout, *self._task.no_retry)  # a retry would replay the first two
        final = [each for each in leaves(error) if isinstance(each, never) or _is_final(each)]
        if not final and not self._is_exhausted(lease, lease.failures + 1):
            return None
        shown = final[0] if final else error
        text = str(shown) if isinstance(shown, Failed) else f"{type(shown).__name__}: {shown}"
        raise Failed(text, retry=False) from error

    def _output(self, result: Any) -> Any:
        if isinstance(result, Split | Park | Release):
            return result
        try:
            return self._task.parameters.output(result)
        except InvalidValue as error:
            raise Failed(
                f"invalid result of {self._task.name}: {error}. The task is not retried: correct the "
                "function or its return type, then run `tessera retry`",
                retry=False,
            ) from None


def _is_final(error: BaseException) -> bool:
    return isinstance(error, Failed) and not error.retry
