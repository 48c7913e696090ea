"""Wait for the questions that a team asks."""

from __future__ import annotations

from tessera.queue.models import Question
from tests.support.team.project import Project
from tests.system.agents.waiting import until


def next_question(project: Project, containing: str = "") -> Question:
    """Wait for an open question that contains a text, and return it. No second one may match."""

    def matching() -> list[Question]:
        return [
            asked for asked in project.store.questions(open=True).questions if containing in asked.question
        ]

    (question,) = until(matching, "a question")
    return question
