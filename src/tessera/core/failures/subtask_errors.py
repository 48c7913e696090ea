"""Read the error of a task that failed because a subtask did."""

from __future__ import annotations

import re
from typing import Final

_FAILED_TASK: Final = re.compile(r"TaskFailed: task (\S+) is dead: ")


def failed_subtasks(error: str | None) -> set[str]:
    """Return the ids of the subtasks whose failures `error` passes on."""
    return set(_FAILED_TASK.findall(error or ""))


def readable_error(error: str) -> str:
    """Remove each "TaskFailed: task ID is dead: " prefix from `error`, leaving the subtask's message."""
    return _FAILED_TASK.sub("", error)
