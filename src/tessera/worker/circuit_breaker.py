"""Stop a misconfigured worker before it fails every task in the queue."""

from __future__ import annotations

from typing import Final

from tessera.core.failures.causes import cause_of

FAILURES_AT_FIRST: Final = 3  # similar failures allowed before the command's first success
FAILURES_LATER: Final = 10  # consecutive similar failures allowed after a success; some tasks may be at fault
PAUSE_SECONDS: Final = 1.0  # delay before a released task can be claimed again, so that others go first


class CircuitBreaker:
    """Stops a misconfigured worker before it fails every task in the queue.

    The worker runs a command for each task. The breaker counts that command's setup failures, such as a
    missing program.

    - If the command has never succeeded, the worker stops after 3 similar setup failures. They do not count
      against the tasks.
    - If the command has succeeded before, the worker stops after 10 similar setup failures in a row.
    """

    def __init__(self) -> None:
        self._has_succeeded = False
        self._cause = ""
        self._failures = 0

    @property
    def spares_tasks(self) -> bool:
        """True if a setup failure, such as a missing program, should not count against the task.

        This is the case if the worker has never completed a task, or if the same failure keeps repeating. The
        worker is then more likely to be at fault than the task.
        """
        return not self._has_succeeded or self.is_open

    @property
    def is_open(self) -> bool:
        """True if the worker must stop because its command keeps failing with the same setup problem."""
        return self._failures >= (FAILURES_LATER if self._has_succeeded else FAILURES_AT_FIRST)

    def succeeded(self) -> None:
        """Record that the command completed a task."""
        self._has_succeeded = True
        self._failures = 0

    def failed(self, error: str | None) -> None:
        """Record that the worker's command failed.

        If the worker itself seems to be at fault (for example, a program is missing), `error` describes the
        problem. Pass None for an ordinary task failure.
        """
        if error is None:
            if self._has_succeeded:
                self._failures = 0
            return
        cause = cause_of(error)
        self._failures = self._failures + 1 if cause == self._cause else 1
        self._cause = cause

    def reason(self, cause: str) -> str:
        """Explain why the worker stops and what to do. `cause` describes the last failure."""
        spared = "The last task was" if self._has_succeeded else "The tasks were"
        return (
            f"stopped after {self._failures} failures for the same reason: {cause}. {spared} released without"
            " counting a failure. If the tasks are at fault rather than this worker, use --keep-going"
        )


class ImmediateBreaker(CircuitBreaker):
    """A circuit breaker that reports a broken setup, such as a missing program, right away.

    If the worker has never completed a task, one setup failure opens the breaker. Otherwise it takes 10
    similar failures in a row. Workers that run under a supervisor use this breaker.
    """

    @property
    def is_open(self) -> bool:
        """True if the worker's setup seems to be broken, for example because a program is missing."""
        return super().is_open or (self._failures > 0 and not self._has_succeeded)

    def reason(self, cause: str) -> str:
        """Return the message to report when the breaker opens. `cause` describes the last failure."""
        return f"the command cannot run: {cause}"
