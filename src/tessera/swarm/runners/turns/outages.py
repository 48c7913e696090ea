"""Recognize an agent program's error about an overloaded, failing or unreachable LLM provider."""

from __future__ import annotations

import re
from typing import Final

REASON: Final = "provider outage"  # begins the reason of an account's pause
RETRYING: Final = "the provider is unavailable; the agent program is retrying"
# The pauses of one task, about four hours in all. After that the task itself may be the cause, so it fails.
PAUSES_SECONDS: Final = (5, 10, 20, 40, 80, 160, *[300] * 48)
LAST_LINES: Final = 3  # earlier lines may be the output of the project's own code
_OUTAGE: Final = re.compile(
    # Claude Code
    r"API Error: (5\d\d\b|Repeated 529|Overloaded|Connection |Unable to connect|Request timed out)"
    r"|Internal error: Request timed out"
    # Codex
    r"|(unexpected status|exceeded retry limit, last status:) 5\d\d\b|stream disconnected before completion"
    r"|currently experiencing high demand|Selected model is at capacity|Connection failed: error sending"
)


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


def is_outage(error: str) -> bool:
    """Return True if an agent program's error message ends with a report of a provider outage."""
    lines = error.strip().splitlines()
    return bool(_OUTAGE.match(error)) or any(map(_OUTAGE.search, lines[-LAST_LINES:]))
