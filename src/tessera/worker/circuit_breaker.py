"""When `tessera work` stops by itself: its own set-up makes the command fail for task after task."""

from __future__ import annotations

from typing import Final

from tessera.triage.causes import cause_of

FAILURES_AT_FIRST: Final = 3  # alike, while the command has not succeeded for any task
FAILURES_LATER: Final = 10  # alike and in a row, after a success: a few tasks may be at fault themselves
PAUSE_SECONDS: Final = 1.0  # before a task that was given back is claimed again, so that others come first


class CircuitBreaker:
    """Counts failures whose likely cause is the worker's set-up, such as a program that is not installed.

    Until the command has succeeded once, such a failure says nothing about the task, and the task is given
    back without a failure. After a success it counts as the task's own.
    """

    def __init__(self) -> None:
        self._has_succeeded = False
        self._cause = ""
        self._failures = 0

    @property
    def spares_tasks(self) -> bool:
        """Whether a failure of the set-up is not counted against the task."""
        return not self._has_succeeded or self.is_open

    @property
    def is_open(self) -> bool:
        """Whether the worker has to stop."""
        return self._failures >= (FAILURES_LATER if self._has_succeeded else FAILURES_AT_FIRST)

    def succeeded(self) -> None:
        """The command has done a task."""
        self._has_succeeded = True
        self._failures = 0

    def failed(self, error: str | None) -> None:
        """Count a failure. `error` says what seems wrong with the set-up; it is None if nothing does."""
        if error is None:
            if self._has_succeeded:
                self._failures = 0
            return
        cause = cause_of(error)
        self._failures = self._failures + 1 if cause == self._cause else 1
        self._cause = cause

    def reason(self, says: str) -> str:
        """Why the worker stops, and what to do; `says` tells the cause of the last failure."""
        spared = "The last task was" if self._has_succeeded else "The tasks were"
        return (
            f"stopped after {self._failures} failures for the same reason: {says}. {spared} given back"
            " without a failure. If the tasks are at fault and not this worker, use --keep-going"
        )
