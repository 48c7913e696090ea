"""Decide whether and when to try again after a temporary failure, such as a provider's outage."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final, TypeVar

T = TypeVar("T")
# The pauses of one task, about four hours in all. After that the task itself may be the cause, so it fails.
OUTAGE_PAUSES_SECONDS: Final = (5, 10, 20, 40, 80, 160, *[300] * 48)


def retried(
    attempt: Callable[[], T],
    error: type[Exception],
    *,
    gives_up: Callable[[int], bool],
    pause: Callable[[], Any],
) -> T:
    """Call `attempt` until it no longer raises `error`, and call `pause` between tries.

    The error is raised once `gives_up`, which gets the number of failed tries, returns True.

    Why other retry loops are written out: docs/decisions/libraries.md#text-files-and-commands
    """
    from tenacity import Retrying, retry_if_exception_type  # imported lazily: it would slow short commands

    return Retrying(
        retry=retry_if_exception_type(error),
        stop=lambda state: gives_up(state.attempt_number),
        sleep=lambda _: pause(),
        reraise=True,
    )(attempt)


def retry_after_seconds(header: str, now_seconds: int) -> int | None:
    """Return the delay in a header that holds seconds or an HTTP date, or None if it is invalid."""
    try:
        if len(header.split()) <= 1:
            seconds = int(header)
            return seconds if seconds >= 0 else None
        from email.utils import mktime_tz, parsedate_tz  # imported lazily: rarely needed

        date = parsedate_tz(header)
        return max(0, mktime_tz(date) - now_seconds) if date else None
    except (ValueError, OverflowError):
        return None


class OutageBackoff:
    """Counts the outages that each task has met in a row."""

    def __init__(self) -> None:
        self._counts: dict[str, int] = {}

    def next_seconds(self, task_id: str) -> int:
        """Return how long to pause after a task has met an outage, or 0 if that counts as a failure."""
        count = self._counts.pop(task_id, 0)
        if count == len(OUTAGE_PAUSES_SECONDS):
            return 0
        self._counts[task_id] = count + 1
        return OUTAGE_PAUSES_SECONDS[count]

    def reset(self, task_id: str) -> None:
        """Record that a task's attempt has ended in another way."""
        self._counts.pop(task_id, None)
