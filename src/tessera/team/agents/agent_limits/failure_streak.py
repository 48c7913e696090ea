"""Slow a worker down, and then stop it, when different tasks keep failing with the same error.

Such failures are unlikely to be the tasks' fault. If the worker kept going, every task in the queue would run
out of retries.
"""

from __future__ import annotations

from contextlib import suppress
from typing import Final

from tessera.core.errors import Forbidden, NotFound
from tessera.core.failures.causes import cause_of, error_summary
from tessera.core.limits import SECOND_US
from tessera.core.runtime import Runtime
from tessera.team.agents.agent_limits.approvals import LimitApprovals

FAILURES_PREFIX: Final = "failures:"  # of the task ids of its questions
SLOW_AFTER_TASKS: Final = 3
STOP_AFTER_TASKS: Final = 5
BACKOFF_SECONDS: Final = 2  # doubles with each further task
ERROR_CHARS_SHOWN: Final = 300


class FailureStreak:
    """Slows down and then stops a worker when task after task fails with the same error."""

    def __init__(self, approvals: LimitApprovals, runtime: Runtime) -> None:
        self._approvals = approvals
        self._runtime = runtime
        self._tasks: set[str] = set()
        self._error = ""
        self._backoff_until_us = 0
        self._question: str | None = None  # the id of the task that asks a person for approval to continue

    def add(self, task_id: str, error: str) -> None:
        """Record that a task failed with `error`. A different cause of failure restarts the count."""
        if cause_of(error) != cause_of(self._error):
            self._tasks.clear()
        self._error = error
        self._tasks.add(task_id)
        if len(self._tasks) >= STOP_AFTER_TASKS:
            self._question = self._question or self._runtime.new_id(FAILURES_PREFIX)
        elif (doublings := len(self._tasks) - SLOW_AFTER_TASKS) >= 0:
            self._backoff_until_us = self._runtime.elapsed_us() + BACKOFF_SECONDS * 2**doublings * SECOND_US

    def reset(self) -> None:
        """Reset the count of consecutive failures."""
        self._tasks.clear()

    def blocks_claims(self) -> bool:
        """Return True if the worker must not claim tasks now, because too many have failed in a row.

        After 3 failures the worker backs off briefly. After 5 failures, this method posts a question that
        asks a person whether to continue, and returns True until they agree.
        """
        if self._question is not None:
            text = (
                f"May the agents of {self._approvals.worker} continue? {STOP_AFTER_TASKS} tasks in a row have"
                f" failed with: {error_summary(self._error)[:ERROR_CHARS_SHOWN]}"
            )
            with suppress(Forbidden, NotFound):  # this API key cannot ask questions
                if not self._approvals.is_allowed(self._question, text, {}):
                    return True
            self._question = None
            self.reset()
        return self._runtime.elapsed_us() < self._backoff_until_us
