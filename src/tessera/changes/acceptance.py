"""The question that asks a person to accept a coding task whose agent has changed nothing.

Accepting it lets the task count as finished. A question's `purpose` says what kind of question it is, and its
`subject` holds details for programs, such as the task's id.
"""

from __future__ import annotations

import shlex
from typing import Final

from tessera.core.purposes import Subject

REPORT: Final = "report"  # a key in a task's input; if it is true, the task only asks for an answer
ACCEPT: Final = "accept"
REFUSE: Final = "refuse"
ANSWER_SCHEMA: Final = {"enum": [ACCEPT, REFUSE]}


def task_of(purpose: str, subject: Subject) -> str | None:
    """Return the id of the task that a question asks to accept, or None if it has another purpose."""
    return subject.get("task") if purpose == "acceptance" else None


def command_for(task_id: str) -> str:
    """Return the command that accepts a task."""
    return f"tessera answer {shlex.quote(task_id)} accept"
