"""Decide how long to pause for an overloaded, failing or unreachable LLM provider."""

from __future__ import annotations

from typing import Final

from tessera.core.failures.provider_outages import is_outage

REASON: Final = "provider outage"  # begins the reason of an account's pause
RETRYING: Final = "the provider is unavailable; the agent program is retrying"
# The pauses of one task, about four hours in all. After that the task itself may be the cause, so it fails.
PAUSES_SECONDS: Final = (5, 10, 20, 40, 80, 160, *[300] * 48)


class Pauses:
    """Counts the outages that each task has met in a row."""

    def __init__(self) -> None:
        self._counts: dict[str, int] = {}

    def seconds_after(self, task_id: str, error: str) -> int:
        """Return how long to pause after a task's `error`, or 0 if it counts as a failure."""
        count = self._counts.pop(task_id, 0)
        if not is_outage(error) or count == len(PAUSES_SECONDS):
            return 0
        self._counts[task_id] = count + 1
        return PAUSES_SECONDS[count]
