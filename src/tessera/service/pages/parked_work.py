"""The pages under `/work`, where people answer parked tasks and workers' questions."""

from __future__ import annotations

from http import HTTPStatus

from msgspec import Raw
from msgspec.json import decode, encode

from tessera import models
from tessera.access.guard import Guarded
from tessera.core.errors import InvalidRequest
from tessera.queue import dashboard_queries, input_schema
from tessera.queue.models import Resume, TaskRef
from tessera.service.pages import reviews, schema_form
from tessera.service.pages.attention import PARKED
from tessera.service.pages.handlers import Handlers
from tessera.service.pages.page_request import PageRequest, check_query, redirect
from tessera.service.pages.templates_rendering import path_of, seconds_between
from tessera.service.responses import Response

_PARKED_TASK = Guarded(dashboard_queries.parked_task, None)
_MODES = ("fields", "text", "json")


class Work(Handlers):
    """Handlers for listing and answering parked tasks and questions."""

    async def tasks(self, request: PageRequest) -> Response:
        """List the parked tasks and questions that the signed-in key may answer."""
        check_query(request.fields, "queue", "resumed")
        queue = request.fields.get("queue") or None
        found: dashboard_queries.ParkedTasks = await self._actions.read(
            request, PARKED, dashboard_queries.AskParked(queue)
        )
        return await self._attention.page(
            request,
            "work.html",
            found=found,
            queue=queue,
            resumed=request.fields.get("resumed"),
            open_questions=await self._attention.open_questions(request, queue),
        )

    async def task(self, request: PageRequest) -> Response:
        """Show a parked task and the form for answering it."""
        check_query(request.fields, "as")
        mode = request.fields.get("as")
        if mode not in (None, *_MODES):
            raise InvalidRequest("the parameter `as` must be fields, text or json")
        return await self._form(request, mode, None)

    async def resume(self, request: PageRequest) -> Response:
        """Resume a parked task with the submitted answer."""
        mode = request.form_value("mode")
        try:
            fields = _fields(await self._load_task(request)) if mode == "fields" else None
            params = Resume(
                task_id=request.path_params["task_id"],
                input=Raw(_answer_json(request, mode, fields)),
                park=_park(request),
            )
            task: models.TaskView = await self._actions.write(request, "resume", params)
        except InvalidRequest as error:
            return await self._form(request, mode if mode in _MODES else None, error.detail)
        self._attention.invalidate(request)
        return redirect(path_of("work", resumed=task.task_id))

    async def question(self, request: PageRequest) -> Response:
        """Show a non-blocking question and the form for answering it."""
        check_query(request.fields, "as")
        return await self._question(request, request.fields.get("as"), None)

    async def answer(self, request: PageRequest) -> Response:
        """Answer a question. The worker receives the answer with its lease."""
        mode = request.form_value("mode")
        fields = _fields_of(await self._load_question(request))
        try:
            answer = Raw(_answer_json(request, mode, fields))
            params = models.AnswerQuestion(question_id=request.path_params["question_id"], answer=answer)
            await self._actions.write(request, "answer", params)
        except InvalidRequest as error:
            return await self._question(request, mode, error.detail)
        self._attention.invalidate(request)
        return redirect(path_of("work", "questions", params.question_id))

    async def _load_question(self, request: PageRequest) -> models.Question:
        params = models.convert(request.path_params, models.QuestionRef)
        return await self._actions.read(request, "question", params)

    async def _question(self, request: PageRequest, mode: str | None, form_error: str | None) -> Response:
        question = await self._load_question(request)
        if path := reviews.path_for(question):
            return redirect(path)
        fields = _fields_of(question)
        if mode not in _MODES or (mode == "fields" and fields is None):
            mode = "fields" if fields else "text" if _schema_of(question) is None else "json"
        return await self._attention.page(
            request,
            "question.html",
            HTTPStatus.OK if form_error is None else HTTPStatus.BAD_REQUEST,
            question=question,
            fields=fields or [],
            mode=mode,
            form_error=form_error,
            given=request.form,
            entered=request.form_value("input"),
        )

    async def _load_task(self, request: PageRequest) -> dashboard_queries.ParkedTask:
        return await self._actions.read(request, _PARKED_TASK, TaskRef(task_id=request.task_id()))

    async def _form(self, request: PageRequest, mode: str | None, form_error: str | None) -> Response:
        """Render the form for answering a parked task. After an error, the form keeps the submitted values.

        `mode` selects separate fields, plain text or JSON. The default is separate fields, if they can be
        generated from the task's schema.
        """
        found = await self._load_task(request)
        if path := await reviews.path_for_task(self._actions, request, found.view):
            return redirect(path)
        fields = _fields(found)
        if mode is None or (mode == "fields" and fields is None):
            mode = "fields" if fields is not None else "text" if found.schema is None else "json"
        status = HTTPStatus.OK if form_error is None else HTTPStatus.BAD_REQUEST
        left = None if found.due is None else seconds_between(found.due, found.now)
        return await self._attention.page(
            request,
            "parked.html",
            status,
            found=found,
            task=found.view,
            fields=fields or [],
            mode=mode,
            form_error=form_error,
            left=left,
            given=request.form,
            entered=request.form_value("input"),
        )


def _answer_json(request: PageRequest, mode: str, fields: list[schema_form.Field] | None) -> bytes:
    """Return the submitted answer as JSON. `mode` says whether it was entered as fields, text or JSON."""
    if mode == "text":
        return encode(request.form_value("input").replace("\r\n", "\n"))
    if mode == "json":
        return schema_form.json_of(request.form_value("input"), "Input")
    if mode != "fields" or fields is None:
        raise InvalidRequest("this form cannot be used for the task; submit the answer as text or as JSON")
    return schema_form.input_of(fields, request.form)


def _schema_of(question: models.Question) -> str | None:
    schema = bytes(question.answer_schema)
    return None if input_schema.is_absent(decode(schema)) else schema.decode()


def _fields_of(question: models.Question) -> list[schema_form.Field] | None:
    schema = _schema_of(question)
    return None if schema is None else schema_form.fields_of(schema)


def _fields(found: dashboard_queries.ParkedTask) -> list[schema_form.Field] | None:
    return None if found.schema is None else schema_form.fields_of(found.schema)


def _park(request: PageRequest) -> int:
    """Return the form's `park` number, which identifies the question that the form answers.

    A task can be parked several times. The number is 1 for the first time, 2 for the second, and so on.
    """
    text = request.form_value("park")
    if not text.isascii() or not text.isdigit() or not 0 < len(text) < 16:
        raise InvalidRequest("the form does not say which question it answers; reload the page")
    return int(text)
