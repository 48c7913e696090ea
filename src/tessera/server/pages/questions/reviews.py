"""The code review page, on which a person reads a diff and approves or rejects it.

The page needs no JavaScript. Each line number in the diff is a submit button. Clicking it reloads the page
with a comment box on that line, and keeps everything entered so far.

A review is requested as a question by a *landing*: the task that checks and merges an agent's branch. The
diff is in that task's checkpoint, which the `handover` operation returns.
"""

from __future__ import annotations

import re
from contextlib import suppress
from http import HTTPStatus
from typing import Final

import msgspec

from tessera import models
from tessera.changes.reviews import questions
from tessera.changes.reviews.verdicts import (
    APPROVE,
    REJECT,
    REQUEST_CHANGES,
    Comment,
    Review,
    Verdict,
    review_in,
)
from tessera.core.errors import Forbidden, InvalidRequest, InvalidState, NotFound
from tessera.core.limits import PAGE_MAX
from tessera.server.http.responses import Response
from tessera.server.pages.handlers import Handlers
from tessera.server.pages.page_request import PageActions, PageRequest, check_query, redirect
from tessera.server.pages.rendering import path_of

_PLACE: Final = re.compile(r"at\.([0-9]{1,6})\.(-?[0-9]{1,9})")  # a file's index, and a line
_LANDINGS: Final = ".landing"  # ends the name of a queue of landings


class ReviewPage(Handlers):
    """Handlers for showing a code review and recording the reviewer's decision."""

    async def show(self, request: PageRequest) -> Response:
        """Show the diff that a review request asks a person to approve."""
        check_query(request.fields, "diff")
        return await self._page(request, *await self._load(request))

    async def submit(self, request: PageRequest) -> Response:
        """Handle the review form, and record the reviewer's decision.

        Clicking a line number in the diff also submits the form, but without a decision. The page is then
        shown again with a comment box on that line. So does switching between the whole diff and the changes
        since the last review.
        """
        question, review = await self._load(request)
        decision = request.form_value("decision")
        if not decision:
            return await self._page(request, question, review)
        try:
            if (
                decision not in (APPROVE, REJECT, REQUEST_CHANGES)
                or request.form_value("commit") != review.commit
            ):
                raise InvalidRequest(
                    "the form is invalid or was loaded for a different commit: reload the page"
                )
            if not await self._is_open(request, question):
                raise InvalidState(
                    "this review was already answered, or its task is no longer waiting for it"
                )
            drafts = _drafts(request, _paths(review))
            comments = [Comment(*place, text) for place, text in drafts.items() if text]
            fields = {"decision": decision, "comment": request.form_text("comment"), "comments": comments}
            answer = questions.answer_for(review, msgspec.convert(fields, Verdict))
            params = models.AnswerQuestion(
                question_id=question.question_id, answer=msgspec.Raw(msgspec.json.encode(answer))
            )
            await self._actions.write(request, "answer", params)
        except (Forbidden, InvalidRequest, InvalidState) as error:
            problem = " ".join(
                filter(None, (f"Nothing was decided: {error.detail}.", str(error.extra.get("next", ""))))
            )
            return await self._page(request, *await self._load(request), problem, error.status)
        self._attention.invalidate(request)
        return redirect(path_of("work", "reviews", question.question_id))

    async def _load(self, request: PageRequest) -> tuple[models.Question, Review]:
        params = models.convert(request.path_params, models.QuestionRef)
        question: models.Question = await self._actions.read(request, "question", params)
        task = models.TaskRef(task_id=question.task_id)
        handover: models.Handover = await self._actions.read(request, "handover", task)
        review = review_in(msgspec.json.decode(handover.checkpoint))
        if review is None or questions.subject_for(review) != question.subject:
            raise NotFound("this review no longer exists: see the /work page for pending reviews")
        return question, review

    async def _is_open(self, request: PageRequest, question: models.Question) -> bool:
        params = models.ListQuestions(task_id=question.task_id, open=True)
        page: models.Questions = await self._actions.read(request, "questions", params)
        return any(candidate.question_id == question.question_id for candidate in page.questions)

    async def _page(
        self,
        request: PageRequest,
        question: models.Question,
        review: Review,
        problem: str = "",
        status: int = HTTPStatus.OK,
    ) -> Response:
        chosen_diff = request.form_value("show") or request.form_value("diff") or request.fields.get("diff")
        revision = None if chosen_diff == "whole" else review.revision
        paths = _paths(review)
        user_verdict = (
            questions.verdict_in(msgspec.json.decode(question.answer))
            if question.answered_at and not question.withdrawn_at
            else None
        )
        notes: dict[tuple[str, int], list[tuple[str, str]]] = {}
        for name, verdict in (
            (review.reviewer, review.verdict),
            (question.answered_by or "the owner", user_verdict),
        ):
            for comment in verdict.comments if verdict else ():
                notes.setdefault((comment.file, comment.line), []).append((name, comment.text))
        opened = _place(request.form_value("open"), paths)
        drafts = {place: text for place, text in _drafts(request, paths).items() if text}
        return await self._attention.page(
            request,
            "review.html",
            status,
            question=question,
            review=review,
            diff=(revision or review).diff,
            revision=revision,
            indexes={path: index for index, path in enumerate(paths)},
            own=user_verdict,
            is_open=await self._is_open(request, question),
            notes=notes,
            drafts=({opened: ""} if opened else {}) | drafts,
            opened=opened,
            entered=request.form_text("comment"),
            form_error=problem,
        )


def path_for(question: models.Question) -> str | None:
    """Return the path of a question's review page, or None if the question is not about a review."""
    return path_of("work", "reviews", question.question_id) if question.purpose == "review" else None


async def path_for_task(actions: PageActions, request: PageRequest, task: models.TaskView) -> str | None:
    """Return the URL path of the pending code review of a task's branch, or None.

    `task` may be the task that produced the branch, or the task that merges it.
    """
    if task.queue.endswith(_LANDINGS):
        params = models.ListQuestions(task_id=task.task_id, open=True)
    elif task.state == "done":
        params = models.ListQuestions(queue=task.queue + _LANDINGS, open=True, limit=PAGE_MAX)
    else:
        return None
    with suppress(Forbidden, NotFound):  # the queue has no landings that this key can read
        page: models.Questions = await actions.read(request, "questions", params)
        for question in page.questions:
            ids = (question.task_id, question.task_id.removeprefix("land:"))
            is_about_task = task.task_id in (*ids, questions.task_of(question.purpose, question.subject))
            if is_about_task and (path := path_for(question)):
                return path
    return None


def _paths(review: Review) -> list[str]:
    """Return the files of both of a review's diffs. The form refers to a file by its index in this list."""
    files = review.diff.files + (review.revision.diff.files if review.revision else ())
    return list(dict.fromkeys(file.path for file in files))


def _drafts(request: PageRequest, paths: list[str]) -> dict[tuple[str, int], str]:
    """Return the draft line comments in the submitted review form, keyed by (file path, line)."""
    return {place: request.form_text(name) for name in request.form if (place := _place(name, paths))}


def _place(name: str, paths: list[str]) -> tuple[str, int] | None:
    """Return the (file path, line) that a form field's name stands for, or None if it names no line."""
    match = _PLACE.fullmatch(name)
    if match is None or int(match[1]) >= len(paths):
        return None
    return paths[int(match[1])], int(match[2])
