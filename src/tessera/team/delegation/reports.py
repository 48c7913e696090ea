"""Describe delegated tasks to their sender. What other agents wrote is quoted, and attributed."""

from __future__ import annotations

from typing import Final

from tessera.core.canonical_json import json_text
from tessera.core.credentials.redaction import redact
from tessera.core.purposes import is_for_person
from tessera.core.task_addresses import recipient_of
from tessera.core.text.safe_text import shortened
from tessera.library import Tessera
from tessera.library.briefing.untrusted import quote
from tessera.mcp.delegation import ANSWER_CHARS_MAX, TEXT_CHARS_MAX, ask_user
from tessera.models import SentTask, TaskView

QUESTION_CHARS_MAX: Final = 3_000
_ANSWER: Final = (
    "If you know, call answer with question_id {question_id}. If only the user can decide, ask them to run: "
    "tessera answer"
)


def of_sent(store: Tessera, task: SentTask, first: int = 0) -> str:
    """Describe a task that is on its sender's list. A result is shown from the character `first`."""
    heading = f"{task.task_id} | {task.title}"
    if ending := _ending(store, task.task_id, task.state, task.reason, first):
        return f"{heading} | {ending}"
    if task.question_id:
        question = quote(shortened(redact(task.question or ""), QUESTION_CHARS_MAX))
        asked = store.question(task.question_id)
        if is_for_person(asked.purpose, asked.subject):
            return f"{heading} | waits for the user's answer:\n{question}\n{ask_user(task.question_id)}"
        advice = _ANSWER.format(question_id=task.question_id)
        return f"{heading} | its agent asks:\n{question}\n{advice}"
    if task.state == "leased":
        progress = store.handover(task.task_id).progress
        line = f": {shortened(progress.line, TEXT_CHARS_MAX)}" if progress and progress.line else ""
        return f"{heading} | {task.worker} is working on it{line}"
    if task.wait_reason:
        return f"{heading} | waits for its {task.wait_reason}"
    lines = [f"{heading} | waits for {recipient_of(task.labels) or 'a free agent'}"]
    if task.reason:
        lines += ["An attempt failed:", _excerpt(task.reason)]
    if notes := [note for note in store.handover(task.task_id).notes if note.task_id]:
        lines += [f"Last note, from {notes[-1].worker or 'somebody'}:", _excerpt(notes[-1].text)]
    return "\n".join(lines)


def of_task(store: Tessera, task: TaskView, first: int) -> str:
    """Describe any other task, such as one whose result has been read before."""
    ending = _ending(store, task.task_id, task.state, task.cancel_reason or task.last_error, first)
    return f"{task.task_id} | {ending or task.state}"


def _ending(store: Tessera, task_id: str, state: str, reason: str | None, first: int) -> str | None:
    if state == "done":
        return _result(store, task_id, first)
    if state not in ("dead", "cancelled"):
        return None
    cause = _excerpt(reason or "No reason was given.")
    return f"{'failed, and is not retried again' if state == 'dead' else 'was cancelled'}:\n{cause}"


def _excerpt(text: str) -> str:
    return quote(shortened(redact(text), TEXT_CHARS_MAX))


def _result(store: Tessera, task_id: str, first: int) -> str:
    result = next((each for each in reversed(store.results(task_id)) if each.ok), None)
    if result is None:
        return "done, but its result is no longer stored"
    text = result.output if isinstance(result.output, str) else json_text(result.output)
    part = text[first : first + ANSWER_CHARS_MAX]
    while len(quote(part).encode()) > 2 * ANSWER_CHARS_MAX:  # clients count bytes, and cut out the middle
        part = part[: len(part) // 2]
    end = first + len(part)
    rest = f"\n[For the rest, call status with task_id {task_id} and first {end}.]" if end < len(text) else ""
    return f"done by {result.worker}:\n{quote(part)}{rest}"
