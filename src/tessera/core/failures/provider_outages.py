"""Decide how long a task waits for an overloaded, failing or unreachable LLM provider."""

from __future__ import annotations

from typing import Final

# The pauses of one task, about four hours in all. After that the task itself may be the cause, so it fails.
OUTAGE_PAUSES_SECONDS: Final = (5, 10, 20, 40, 80, 160, *[300] * 48)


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
