"""Build the list of unanswered questions that the web UI shows at `/work`."""

from __future__ import annotations

from msgspec import Struct, structs
from msgspec.json import decode, encode

from tessera import models
from tessera.core.times.timestamps import rfc3339
from tessera.queue.dashboard_queries import ParkedTasks
from tessera.queue.parking import input_schema
from tessera.server.pages.questions import reviews, schema_form
from tessera.server.pages.rendering import path_of
from tessera.server.pages.wording import yes_or_no

WHOLE_CHARS_MAX = 500  # a longer question is cut short in the list, and can only be answered on its own page
HEADING_CHARS_MAX = 240
_BUDGET_SCHEMA = '{"enum":["allow"]}'


class QuestionRow(Struct, frozen=True):
    """One open question in the web UI's list of questions.

    Attributes:
        park: How many times the task has stopped for input, including this time. None if the task keeps
            running while the question is open.
        buttons: Set if the user can answer with one click, directly in the list.
        question: None if the task was parked by a release that stored no questions.
        is_budget: True if a workflow has stopped to ask for more budget.
    """

    path: str
    task_id: str
    queue: str
    text: str
    is_whole: bool
    asked_at: str
    park: int | None
    due: int | None
    is_review: bool
    buttons: schema_form.Field | None
    question: models.Question | None = None
    is_budget: bool = False


def _question_rows(
    parked: ParkedTasks, running: list[models.Question], known: list[models.Question]
) -> list[QuestionRow]:
    """Build a row for each open question, starting with those whose tasks have stopped to wait.

    Args:
        parked: The tasks that have stopped to wait for an answer. Each gets a row.
        running: The questions of tasks that are still running. Each gets a row.
        known: Used only to look up the question that each task in `parked` asked.
    """
    of_park = {(question.task_id, question.park): question for question in known}
    rows = []
    for task in parked.tasks:
        path = path_of("work", "tasks", task.task_id)
        question = of_park.get((task.task_id, task.parks))
        text = (task.reason or "") if question is None else question.question
        place = path, task.task_id, task.queue
        row = QuestionRow(
            *place, *_cut(text), rfc3339(task.parked_at), task.parks, task.due, *ways_to_answer(question)
        )
        rows.append(structs.replace(row, question=question))
    for question in running:
        place = path_of("work", "questions", question.question_id), question.task_id, question.queue
        row = QuestionRow(
            *place,
            *_cut(question.question),
            question.asked_at,
            question.park,
            None,
            *ways_to_answer(question),
        )
        rows.append(structs.replace(row, question=question, is_budget=schema_of(question) == _BUDGET_SCHEMA))
    return rows


def schema_of(question: models.Question) -> str | None:
    """Return the schema of a question's answer, or None if any answer is valid."""
    schema = bytes(question.answer_schema)
    return None if input_schema.is_absent(decode(schema)) else schema.decode()


def heading_and_rest(text: str) -> tuple[str, str]:
    """Split a question into a heading (its first line) and a body (the remaining lines).

    If the first line is too long, the heading is truncated and the body is the whole question.
    """
    first, _, rest = text.strip().partition("\n")
    if len(first) > HEADING_CHARS_MAX:
        return first[: HEADING_CHARS_MAX // 2] + "…", text
    return first or "This task needs input", rest.strip("\n")


def answer_text(question: models.Question) -> str:
    """Format a question's answer for display, such as `Yes` or `ship: No, note: later`."""
    answer = decode(question.answer)
    if isinstance(answer, dict) and answer:
        return ", ".join(f"{name}: {_in_words(value)}" for name, value in answer.items())
    return _in_words(answer)


def _in_words(value: object) -> str:
    return value if isinstance(value, str) else yes_or_no(encode(value).decode())


def _cut(text: str) -> tuple[str, bool]:
    is_whole = len(text) <= WHOLE_CHARS_MAX
    return text if is_whole else text[: WHOLE_CHARS_MAX // 2] + "…", is_whole


def ways_to_answer(question: models.Question | None) -> tuple[bool, schema_form.Field | None]:
    """Return `(is_review, buttons)` for a question's row in the question list.

    `is_review` is True for a code review. `buttons` is the form field to show as one-click answer buttons, or
    None if the user must open the question's page.
    """
    if question is None or (schema := schema_of(question)) is None:
        return False, None
    if reviews.path_for(question):
        return True, None
    is_whole = len(question.question) <= WHOLE_CHARS_MAX
    return False, schema_form.button_field(schema_form.fields_of(schema)) if is_whole else None
