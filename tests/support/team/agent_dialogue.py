"""Answer an agent's question, and read the prompts that it received."""

from __future__ import annotations

from tests.support.team.project import Project


def answer(project: Project, task_id: str, text: str) -> str:
    """Answer the task's only open question, and return that question."""
    (asked,) = project.store.questions(task_id, open=True).questions
    project.store.answer(asked.question_id, text)
    return asked.question


def prompts(project: Project, task_id: str) -> list[str]:
    return [entry.text for entry in project.store.transcript(task_id).entries if entry.kind == "prompt"]
