"""Keep a command in an agent's shell from answering a question that is meant for a person.

This stops an agent that oversteps by mistake. It is not a security boundary, as a shell can unset a variable.

An agent is recognized by a marker: an environment variable that its program sets. The command is allowed if
that program asks its user for permission before running it.

Why: docs/decisions/questions.md#agents-answer-only-ordinary-questions
"""

from __future__ import annotations

import os
import shlex
import sys
from pathlib import Path
from typing import TYPE_CHECKING

from tessera.agent_programs import PROGRAMS, marker_in
from tessera.core.errors import Forbidden
from tessera.core.limits import PAGE_MAX
from tessera.core.purposes import SENDER_MAY_ANSWER, is_for_person
from tessera.core.task_addresses import sender_of
from tessera.team.setup import mcp_config

if TYPE_CHECKING:
    from tessera.library import Tessera


def require_right_to_answer(store: Tessera, question_id: str) -> None:
    """Raise `Forbidden` if an agent runs this command unasked, and the question is for a person."""
    if not (marker := _unasked_marker()):
        return
    question = store.question(question_id)
    is_delegated = question.purpose in SENDER_MAY_ANSWER and bool(
        sender_of(store.task(question.task_id).labels)
    )
    if is_for_person(question.purpose, question.subject, is_delegated=is_delegated):
        raise Forbidden(
            f"only the user can answer this question, but {marker} shows that an agent runs this command."
            f" The user can run `tessera answer {question_id}` in a separate terminal, or use the web UI."
            " A lead can call its answer tool with only question_id, which asks the user"
        )


def require_right_to_resume(store: Tessera, task_id: str) -> None:
    """Raise `Forbidden` if an agent runs this command unasked, and the task waits for a person."""
    if marker_in(os.environ):
        for question in store.questions(task_id, open=True, limit=PAGE_MAX).questions:
            if question.park:  # the task is suspended until this question is answered
                require_right_to_answer(store, question.question_id)


def _unasked_marker() -> str | None:
    """Return the variable of an agent whose program has not asked its user about this command, or None."""
    if not marker_in(os.environ):
        return None
    command = shlex.join(["tessera", *sys.argv[1:]])
    asking = [
        program for name, program in PROGRAMS.items() if mcp_config.asks_before(name, command, Path.cwd())
    ]
    # Ignore the markers of the programs that have asked.
    return marker_in({**os.environ, **{name: "" for program in asking for name in program.marker_variables}})
