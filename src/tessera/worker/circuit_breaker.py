"""Stop `tessera work` when a setup problem makes the command fail for one task after another."""

from __future__ import annotations

from typing import Final

from tessera.triage.causes import cause_of

FAILURES_AT_FIRST: Final = 3  # similar failures allowed before the command's first success
FAILURES_LATER: Final = 10  # consecutive similar failures allowed after a success; some tasks may be at fault
PAUSE_SECONDS: Final = 1.0  # delay before a released task can be claimed again, so that others go first


class CircuitBreaker:
    """Counts failures that probably come from the worker's setup, such as a missing program.

    If the command has never succeeded, the worker releases the task and the task's failure count stays the
    same. Once the command has succeeded, such a failure counts like any other. After too many similar
    failures, the breaker opens and the worker must stop.
    """

    def __init__(self) -> None:
        self._has_succeeded = False
        self._cause = ""
        self._failures = 0

    @property
    def spares_tasks(self) -> bool:
        """True if a setup failure should not count against the task."""
        return not self._has_succeeded or self.is_open

    @property
    def is_open(self) -> bool:
        """True if so many similar setup failures have occurred that the worker must stop."""
        return self._failures >= (FAILURES_LATER if self._has_succeeded else FAILURES_AT_FIRST)

    def succeeded(self) -> None:
        """Record that the command completed a task."""
        self._has_succeeded = True
        self._failures = 0

    def failed(self, error: str | None) -> None:
        """Record a failure.

        `error` describes the suspected setup problem, or is None if no problem is suspected.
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
    """Opens at the first setup failure of a command that has never succeeded.

    It suits a worker that reports the problem and keeps trying, instead of stopping.
    """

    @property
    def is_open(self) -> bool:
        """True if the last setup failure must be reported."""
        return super().is_open or (self._failures > 0 and not self._has_succeeded)

    def reason(self, cause: str) -> str:
        """Describe the last failure."""
        return f"the command cannot run: {cause}"
