"""The pages under `/work`, where people answer workers' questions.

A question is either non-blocking, or blocking: its task is then *parked*, which means that it has stopped
until the answer arrives. A task's parks are numbered, so that an answer cannot reach a later question.
"""

from __future__ import annotations

import re
from contextlib import suppress
from functools import partial
from http import HTTPStatus
from typing import Any

from msgspec import Raw, Struct, structs
from msgspec.json import decode, encode

from tessera import models
from tessera.access.guard import Guarded
from tessera.core.errors import Forbidden, InvalidRequest, InvalidState, NotFound, ScopeDenied
from tessera.core.timestamps import rfc3339
from tessera.queue import dashboard_queries
from tessera.queue.dashboard_queries import ParkedTasks
from tessera.queue.models import Resume, TaskRef
from tessera.queue.parking import input_schema
from tessera.server.http.responses import Response
from tessera.server.pages.handlers import Handlers
from tessera.server.pages.monitoring.attention import LABELS, TITLES, read_questions
from tessera.server.pages.page_request import PageRequest, check_query, done, redirect
from tessera.server.pages.questions import form_answers, reviews, schema_form
from tessera.server.pages.rendering import path_of, seconds_between, yes_or_no

_PARKED_TASK = Guarded(dashboard_queries.parked_task, None)
_MODES = ("fields", "text", "json")
WHOLE_CHARS_MAX = 500  # a longer question is cut short in the list, and can only be answered on its own page
HEADING_CHARS_MAX = 240
_BUDGET_SCHEMA = '{"enum":["allow"]}'


class Work(Handlers):
    """Handlers for the pages where people see and answer workers' questions."""

    async def tasks(self, request: PageRequest) -> Response:
        """Show the list of unanswered questions that the signed-in user may answer."""
        check_query(request.fields, "queue", "resumed", "answered", "question")
        queue = request.fields.get("queue") or None
        parked, all_questions, non_blocking = await read_questions(self._actions, request, queue)
        rows = await self._actions.engine.compute(
            partial(_question_rows, parked, non_blocking, all_questions)
        )
        answered = request.fields.get("resumed") or request.fields.get("answered") or ""
        answered = answered if answered.isprintable() else ""
        return await self._attention.page(
            request,
            "work.html",
            found=parked,
            rows=rows,
            titles=await self._actions.read(request, TITLES, [answered, *(row.task_id for row in rows)]),
            labels=await self._actions.read(request, LABELS, [row.task_id for row in rows]),
            split=_heading_and_rest,
            queue=queue,
            answered=answered,
            answer=await self._given_answer(request, answered),
            resumed="resumed" in request.fields,
        )

    async def task(self, request: PageRequest) -> Response:
        """Show a parked task (a task that is waiting for input) and the form for answering it."""
        check_query(request.fields, "as")
        mode = request.fields.get("as")
        if mode not in (None, *_MODES):
            raise InvalidRequest("the parameter `as` must be fields, text or json")
        if request.caller.is_viewer:  # the task's page has the question without the form
            return redirect(path_of("admin", "tasks", request.task_id()))
        return await self._parked_page(request, await self._load_task(request), mode, error=None)

    async def resume(self, request: PageRequest) -> Response:
        """Handle the answer form of a task that is waiting for input, and resume the task.

        Raises `InvalidState` if the task has asked another question since the page was loaded.
        """
        parked = await self._load_task(request)
        park = _park(request)
        if park != parked.view.parks:
            raise InvalidState(
                "the task has asked a new question, so your answer was not sent; reload the page"
            )
        question = await self._question_of(request, parked.view)
        question_id = question.question_id if question else None
        try:
            answer = await self._actions.engine.compute(partial(_answer_json, request, parked.schema))
            input_schema.refuse_blank(answer.decode(), parked.schema, "input")
            params = Resume(task_id=parked.view.task_id, input=Raw(answer), park=park)
            await self._actions.write(request, "resume", params)
        except InvalidRequest as error:
            _raise_unless_own_page(request, error)
            return await self._parked_page(request, parked, request.form_value("mode"), error.detail)
        self._attention.invalidate(request)
        queue = request.form_value("queue")
        return redirect(path_of("work", resumed=params.task_id, queue=queue, question=question_id))

    async def question(self, request: PageRequest) -> Response:
        """Show the answer form for a question that a worker asked without pausing its task."""
        check_query(request.fields, "as")
        question = await self._load_question(request)
        return await self._question_page(request, question, request.fields.get("as"), form_error=None)

    async def answer(self, request: PageRequest) -> Response:
        """Store the submitted answer to a question, where the task's worker can read it."""
        question = await self._load_question(request)
        try:
            convert = partial(_answer_json, request, schema_of(question))
            answer = Raw(await self._actions.engine.compute(convert))
            params = models.AnswerQuestion(question_id=question.question_id, answer=answer)
            await self._actions.write(request, "answer", params)
        except InvalidRequest as error:
            _raise_unless_own_page(request, error)
            return await self._question_page(request, question, request.form_value("mode"), error.detail)
        self._attention.invalidate(request)
        if job := request.form_value("job"):
            return done(request, path_of("admin", "tasks", job, "workflow"), "Answer sent.")
        if "queue" in request.form:  # only the list's forms have it
            shown = {"queue": request.form_value("queue"), "question": question.question_id}
            return redirect(path_of("work", answered=question.task_id, **shown))
        return redirect(path_of("work", "questions", params.question_id))

    async def _given_answer(self, request: PageRequest, task_id: str) -> str:
        """Return the answer to the question whose id is in the URL's `question` parameter, as text.

        The result is empty unless that question belongs to `task_id` and has been answered.
        """
        if question_id := request.fields.get("question"):
            with suppress(Forbidden, NotFound, ScopeDenied):
                params = models.convert({"question_id": question_id}, models.QuestionRef)
                question: models.Question = await self._actions.read(request, "question", params)
                if question.task_id == task_id and question.answered_at:
                    return answer_text(question)
        return ""

    async def _question_of(self, request: PageRequest, task: models.TaskView) -> models.Question | None:
        unanswered = models.ListQuestions(task_id=task.task_id, open=True)
        page: models.Questions = await self._actions.read(request, "questions", unanswered)
        return next((question for question in page.questions if question.park == task.parks), None)

    async def _load_question(self, request: PageRequest) -> models.Question:
        params = models.convert(request.path_params, models.QuestionRef)
        return await self._actions.read(request, "question", params)

    async def _load_task(self, request: PageRequest) -> dashboard_queries.ParkedTask:
        return await self._actions.read(request, _PARKED_TASK, TaskRef(task_id=request.task_id()))

    async def _question_page(
        self, request: PageRequest, question: models.Question, mode: str | None, form_error: str | None
    ) -> Response:
        if path := reviews.path_for(question):
            return redirect(path)
        subject = question.task_id, question.question, schema_of(question)
        return await self._form(request, "question.html", *subject, mode, form_error, question=question)

    async def _parked_page(
        self, request: PageRequest, parked: dashboard_queries.ParkedTask, mode: str | None, error: str | None
    ) -> Response:
        if path := await reviews.path_for_task(self._actions, request, parked.view):
            return redirect(path)
        task = parked.view
        seconds_left = None if parked.due is None else seconds_between(parked.due, parked.now)
        subject = task.task_id, task.park_reason or "", parked.schema
        question = await self._question_of(request, task)
        return await self._form(
            request,
            "parked.html",
            *subject,
            mode,
            error,
            found=parked,
            task=task,
            left=seconds_left,
            question=question,
        )

    async def _form(
        self,
        request: PageRequest,
        template: str,
        task_id: str,
        text: str,
        schema: str | None,
        mode: str | None,
        form_error: str | None,
        **context: Any,
    ) -> Response:
        """Render a question with its form. After an error, the form keeps the submitted values.

        `mode` is the style of form: "fields", "text" or "json". The default is "fields" if the schema allows
        it.
        """
        fields = _form_fields(schema)
        if mode not in _MODES or (mode == "fields" and fields is None):
            accepts_anything = input_schema.is_absent(decode(schema or "null"))
            mode = "fields" if fields else "text" if accepts_anything else "json"
        errors = {}
        if form_error and fields and request.form_value("mode") == "fields":
            errors = (
                await self._actions.engine.compute(partial(form_answers.Answer, fields, request.form))
            ).errors
        heading, rest = _heading_and_rest(text)
        return await self._attention.page(
            request,
            template,
            HTTPStatus.OK if form_error is None else HTTPStatus.BAD_REQUEST,
            heading=heading,
            rest=rest,
            task_id=task_id,
            task_title=(await self._actions.read(request, TITLES, [task_id])).get(task_id),
            labels=(await self._actions.read(request, LABELS, [task_id])).get(task_id),
            schema=schema,
            fields=fields or [],
            buttons=schema_form.button_field(fields) if mode == "fields" else None,
            mode=mode,
            form_error=form_error,
            errors=errors,
            given=request.form,
            entered=request.form_value("input"),
            **context,
        )


def _raise_unless_own_page(request: PageRequest, error: InvalidRequest) -> None:
    """Leave an error to the form's page if that is a job or the list, instead of the question's own."""
    if "job" in request.form or "queue" in request.form:
        raise InvalidRequest(re.sub(r"^answer: ", "input: ", error.detail)) from error


def _answer_json(request: PageRequest, schema: str | None) -> bytes:
    """Return the submitted answer as JSON, whether it was entered as fields, text or JSON."""
    mode = request.form_value("mode")
    if mode == "text":
        return encode(request.form_value("input").replace("\r\n", "\n"))
    if mode == "json":
        return form_answers.json_of(request.form_value("input"), "Input")
    if mode != "fields" or (fields := _form_fields(schema)) is None:
        raise InvalidRequest(
            "the form's fields do not match this question; reload the page, or answer as text or as JSON"
        )
    return form_answers.Answer(fields, request.form).checked()


def _form_fields(schema: str | None) -> list[schema_form.Field] | None:
    return None if schema is None else schema_form.fields_of(schema)


def _park(request: PageRequest) -> int:
    """Return the form's `park` number, which identifies the question that the form answers.

    A task can be parked (made to wait for input) several times. The number is 1 for the first time, 2 for the
    second, and so on.
    """
    text = request.form_value("park")
    if not text.isascii() or not text.isdigit() or not 0 < len(text) < 16:
        raise InvalidRequest("the form does not say which question it answers; reload the page")
    return int(text)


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
    parked: ParkedTasks, non_blocking: list[models.Question], all_questions: list[models.Question]
) -> list[QuestionRow]:
    """Build a row for each open question, starting with those whose tasks have stopped to wait.

    Args:
        parked: The tasks that have stopped to wait for an answer. Each gets a row.
        non_blocking: The questions of tasks that are still running. Each gets a row.
        all_questions: Used only to look up the question that each task in `parked` asked.
    """
    by_park = {(question.task_id, question.park): question for question in all_questions}
    rows = []
    for task in parked.tasks:
        path = path_of("work", "tasks", task.task_id)
        question = by_park.get((task.task_id, task.parks))
        text = (task.reason or "") if question is None else question.question
        location = path, task.task_id, task.queue
        row = QuestionRow(
            *location, *_cut(text), rfc3339(task.parked_at), task.parks, task.due, *ways_to_answer(question)
        )
        rows.append(structs.replace(row, question=question))
    for question in non_blocking:
        location = path_of("work", "questions", question.question_id), question.task_id, question.queue
        row = QuestionRow(
            *location,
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


def _heading_and_rest(text: str) -> tuple[str, str]:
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
    """Shorten a question for the list. Return the text, and True if it is complete."""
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
