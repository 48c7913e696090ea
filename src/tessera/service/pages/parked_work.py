"""`/work`: what waits for somebody's answer, and the form that takes it."""

from __future__ import annotations

from http import HTTPStatus
from typing import Final

from msgspec import Raw
from msgspec.json import encode

from tessera import models
from tessera.access.guard import Guarded
from tessera.core.errors import InvalidRequest, NotFound
from tessera.core.timestamps import rfc3339
from tessera.queue import dashboard_queries
from tessera.queue.models import Resume, TaskRef
from tessera.service.answers import Answer
from tessera.service.pages import schema_form
from tessera.service.pages.templates_rendering import path_of, seconds_between
from tessera.service.pages.trouble import Watch
from tessera.service.pages.visit import PageActions, Visit, elsewhere, refuse_fields

_PARKED = Guarded(dashboard_queries.parked, None)
_ONE = Guarded(dashboard_queries.parked_task, None)
_MODES = ("fields", "text", "json")
NULL: Final = b"null"


class Work:
    """The pages of whoever answers."""

    def __init__(self, desk: PageActions, watch: Watch) -> None:
        self._desk, self._watch = desk, watch

    async def tasks(self, visit: Visit) -> Answer:
        """The parked tasks that the key may answer."""
        refuse_fields(visit.fields, "queue", "resumed")
        queue = visit.fields.get("queue") or None
        found: dashboard_queries.ParkedTasks = await self._desk.look(
            visit, _PARKED, dashboard_queries.AskParked(queue)
        )
        return await self._watch.page(
            visit,
            "work.html",
            found=found,
            queue=queue,
            resumed=visit.fields.get("resumed"),
            aside=await self._watch.aside(visit, queue),
            now=rfc3339(self._desk.runtime.now_us()),
        )

    async def task(self, visit: Visit) -> Answer:
        """One of them, with the form for its answer."""
        refuse_fields(visit.fields, "as")
        mode = visit.fields.get("as")
        if mode not in (None, *_MODES):
            raise InvalidRequest("as: fields, text or json")
        return await self._form(visit, mode, None)

    async def resume(self, visit: Visit) -> Answer:
        """Answer it, by the verb that the API answers by."""
        mode = visit.told("mode")
        try:
            ask = Resume(
                task_id=visit.named["task_id"], input=Raw(await self._input(visit, mode)), park=_park(visit)
            )
            task: models.TaskView = await self._desk.act(visit, "resume", ask)
        except InvalidRequest as refusal:
            return await self._form(visit, mode if mode in _MODES else None, refusal.detail)
        self._watch.forget(visit)
        return elsewhere(path_of("work", resumed=task.task_id))

    async def question(self, visit: Visit) -> Answer:
        """A question that was asked while working, with the form for its answer."""
        refuse_fields(visit.fields, "as")
        return await self._question(visit, visit.fields.get("as"), None)

    async def answer(self, visit: Visit) -> Answer:
        """Answer it; its asker finds the answer on the lease."""
        mode = visit.told("mode")
        fields = _fields_of(await self._asked(visit))
        try:
            answer = Raw(_given(visit, mode, fields))
            ask = models.AnswerQuestion(question_id=visit.named["question_id"], answer=answer)
            await self._desk.act(visit, "answer", ask)
        except InvalidRequest as refusal:
            return await self._question(visit, mode, refusal.detail)
        self._watch.forget(visit)
        return elsewhere(path_of("work", "questions", ask.question_id))

    async def _asked(self, visit: Visit) -> models.Question:
        ask = models.convert({"question_id": visit.named["question_id"]}, models.QuestionRef)
        found: models.Question = await self._desk.look(visit, "question", ask)
        return found

    async def _question(self, visit: Visit, mode: str | None, wrong: str | None) -> Answer:
        question = await self._asked(visit)
        fields = _fields_of(question)
        if mode not in _MODES or (mode == "fields" and fields is None):
            mode = "fields" if fields else "text" if bytes(question.answer_schema) == NULL else "json"
        return await self._watch.page(
            visit,
            "question.html",
            HTTPStatus.OK if wrong is None else HTTPStatus.BAD_REQUEST,
            question=question,
            fields=fields or [],
            mode=mode,
            wrong=wrong,
            given=visit.form,
            said=visit.told("input"),
            now=rfc3339(self._desk.runtime.now_us()),
        )

    async def _input(self, visit: Visit, mode: str) -> bytes:
        """The input as JSON, from the fields, the text or the JSON of the form."""
        fields = _fields(await self._one(visit)) if mode == "fields" else None
        return _given(visit, mode, fields)

    async def _one(self, visit: Visit) -> dashboard_queries.ParkedTask:
        ask = TaskRef(task_id=visit.named["task_id"])
        if len(ask.task_id) > 128:
            raise NotFound("no such task")
        found: dashboard_queries.ParkedTask = await self._desk.look(visit, _ONE, ask)
        return found

    async def _form(self, visit: Visit, mode: str | None, wrong: str | None) -> Answer:
        """The task and its form, in a form's own way if it has one; after a refusal with what was said."""
        found = await self._one(visit)
        fields = _fields(found)
        if mode is None or (mode == "fields" and fields is None):
            mode = "fields" if fields is not None else "text" if found.schema is None else "json"
        status = HTTPStatus.OK if wrong is None else HTTPStatus.BAD_REQUEST
        left = None if found.due is None else seconds_between(found.due, found.now)
        return await self._watch.page(
            visit,
            "parked.html",
            status,
            found=found,
            task=found.view,
            fields=fields or [],
            mode=mode,
            wrong=wrong,
            left=left,
            given=visit.form,
            said=visit.told("input"),
        )


def _given(visit: Visit, mode: str, fields: list[schema_form.Field] | None) -> bytes:
    """An answer as JSON, from the fields, the text or the JSON of the form."""
    if mode == "text":
        return encode(visit.told("input").replace("\r\n", "\n"))
    if mode == "json":
        return schema_form.json_of(visit.told("input"), "Input")
    if mode != "fields" or fields is None:
        raise InvalidRequest("this answer is given as text or as JSON")
    return schema_form.input_of(fields, visit.form)


def _fields_of(question: models.Question) -> list[schema_form.Field] | None:
    schema = bytes(question.answer_schema)
    return None if schema == NULL else schema_form.fields_of(schema.decode())


def _fields(found: dashboard_queries.ParkedTask) -> list[schema_form.Field] | None:
    return None if found.schema is None else schema_form.fields_of(found.schema)


def _park(visit: Visit) -> int:
    """Which park is answered: the one that the form was made for."""
    text = visit.told("park")
    if not text.isascii() or not text.isdigit() or not 0 < len(text) < 16:
        raise InvalidRequest("the form names no park: open the page again")
    return int(text)
