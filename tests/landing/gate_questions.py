"""A check that a change can weaken, and the question that the gates then ask."""

from __future__ import annotations

from tests.support.team.project import Project

MATCHES = "grep -qxf value.expected value"


def answer(project: Project, landing: str, verdict: str) -> str:
    """Answer a landing's open question, and return its text."""
    (asked,) = (q for q in project.store.handover(landing).questions if q.answered_at is None)
    project.store.answer(asked.question_id, verdict)
    return asked.question
