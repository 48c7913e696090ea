"""The question that asks a person to accept a task that delivered nothing."""

from __future__ import annotations

import shlex
from typing import Any, Final

REPORT: Final = "report"  # a key in a brief; if it is true, the task only asks for an answer
ACCEPT: Final = "accept"
REFUSE: Final = "refuse"
_TAG: Final = "acceptance:"


def schema_for(task_id: str) -> dict[str, Any]:
    """Return the answer schema of the question about `task_id`."""
    return {"$comment": _TAG + task_id, "enum": [ACCEPT, REFUSE]}


def task_of(schema: Any) -> str | None:
    """Return the id of the task that a question asks to accept, or None for any other question's schema."""
    comment = str(schema.get("$comment")) if isinstance(schema, dict) else ""
    return comment.removeprefix(_TAG) if comment.startswith(_TAG) else None


def command_for(task_id: str) -> str:
    """Return the command that accepts a task."""
    return f"tessera accept {shlex.quote(task_id)}"
