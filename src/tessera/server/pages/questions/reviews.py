"""The code review page, on which a person reads a diff and approves or rejects it.

The page needs no JavaScript. Each line number in the diff is a submit button. Clicking it reloads the page
with a comment box on that line, and keeps everything entered so far.

A review is requested as a question by the merge worker, which checks and merges an agent's branch. The
diff is in that task's checkpoint, and `diff_views.py` completes a large one from git.
"""

from __future__ import annotations

import asyncio
import re
from dataclasses import dataclass, replace
from typing import Final
from urllib.parse import urlencode

import msgspec

from tessera import models
from tessera.changes.git_history.diff_pages import DiffPage, page_of
from tessera.changes.git_history.whole_diffs import WholeDiff
from tessera.changes.reviews import questions
from tessera.changes.reviews.diffs import File, Line
from tessera.changes.reviews.verdicts import (
    APPROVE,
    REJECT,
    REQUEST_CHANGES,
    Comment,
    Review,
    Verdict,
)
from tessera.core.errors import InvalidRequest, InvalidState
from tessera.server.http.responses import Response
from tessera.server.pages import diff_views
from tessera.server.pages.handlers import Handlers
from tessera.server.pages.page_request import PageActions, PageRequest, check_query, done
from tessera.server.pages.rendering import path_of

_PLACE: Final = re.compile(r"at\.([0-9]{1,6})\.(-?[0-9]{1,9})")  # a file's index, and a line
_Place = tuple[str, int]  # a file's path, and a line as in `Comment`


@dataclass(frozen=True)
class _Loaded:
    """A review with its question and its diffs."""

    question: models.Question
    review: Review
    whole: WholeDiff
    revision: WholeDiff | None  # the changes since the last review

    @property
    def paths(self) -> list[str]:
        """The files of both diffs. The form refers to a file by its index in this list."""
        files = self.whole.diff.files + (self.revision.diff.files if self.revision else ())
        return list(dict.fromkeys(file.path for file in files))


@dataclass(frozen=True)
class LineComments:
    """The comments that `diff.html` shows between a diff's lines, and the fields for new ones."""

    indexes: dict[str, int]  # of the files, by path
    notes: dict[_Place, list[tuple[str, str]]]  # each with its author
    drafts: dict[_Place, str]
    opened: _Place | None  # the draft that gets the focus
    is_editable: bool
    is_revision: bool  # the diff has only the changes since the last review
    scope: str  # begins the query of each link within the diff
    query: str  # of this page

    @property
    def unscoped(self) -> LineComments:
        """These comments, for a link that chooses the diff itself."""
        return replace(self, scope="")

    def place_of(self, file: File, line: Line) -> _Place | None:
        """Return what a comment on this line refers to, or None if the line takes none."""
        number = line.new if self.is_revision else line.number
        return (file.path, number) if number else None

    def field(self, place: _Place) -> str:
        """Return the name of the form's field for a comment."""
        return f"at.{self.indexes[place[0]]}.{place[1]}"

    def drafts_outside(self, view: DiffPage) -> list[_Place]:
        """Return the places of the drafts whose lines are not on the page."""
        shown = {self.place_of(each.file, line) for each in view.files for line in each.lines}
        return [place for place in self.drafts if place not in shown]


class ReviewPage(Handlers):
    """Handlers for showing a code review and recording the reviewer's decision."""

    async def show(self, request: PageRequest) -> Response:
        """Show the diff that a review request asks a person to approve."""
        check_query(request.fields, "diff", *diff_views.QUERY)
        return await self._page(request, await self._load(request))

    async def submit(self, request: PageRequest) -> Response:
        """Record the reviewer's decision.

        A line number, or a button that leads to another part of the diff, submits the form of comments
        without a decision. The page is then shown again, with the drafts.
        """
        check_query(request.fields, "diff", *diff_views.QUERY)
        loaded = await self._load(request)
        if not request.form_value("decision"):
            return await self._page(request, loaded)
        verdict = await self._decide(request, loaded)
        self._attention.invalidate(request)
        job = request.form_value("job")
        path = path_of("admin", "tasks", job, "workflow") if job else path_for(loaded.question)
        assert path is not None
        return done(request, path, f"{verdict.verb.capitalize()}. {verdict.effect}")

    async def _decide(self, request: PageRequest, loaded: _Loaded) -> Verdict:
        review = loaded.review
        decision = request.form_value("decision")
        if (
            decision not in (APPROVE, REJECT, REQUEST_CHANGES)
            or request.form_value("commit") != review.commit
        ):
            raise InvalidRequest("the form is invalid or was loaded for a different commit: reload the page")
        if not await self._is_open(request, loaded.question):
            raise InvalidState("this review was already answered, or its task is no longer waiting for it")
        if decision == APPROVE:
            loaded.whole.require_no_gap(review.authors[0])
        comments = [Comment(*place, text) for place, text in _drafts(request, loaded.paths).items() if text]
        fields = {"decision": decision, "comment": request.form_text("comment"), "comments": comments}
        verdict = msgspec.convert(fields, Verdict)
        if decision == REQUEST_CHANGES and not verdict.has_reasons:
            raise InvalidRequest("comment: a request for changes needs a comment, here or on a line")
        answer = msgspec.Raw(msgspec.json.encode(questions.answer_for(review, verdict)))
        params = models.AnswerQuestion(question_id=loaded.question.question_id, answer=answer)
        await self._actions.write(request, "answer", params)
        return verdict

    async def _load(self, request: PageRequest) -> _Loaded:
        params = models.convert(request.path_params, models.QuestionRef)
        question: models.Question = await self._actions.read(request, "question", params)
        review = await diff_views.review_of(self._actions, request, question)
        git = self._actions.git_for(request)
        whole = await diff_views.whole_of(review, git)
        return _Loaded(question, review, whole, await diff_views.revision_of(review, git))

    async def _is_open(self, request: PageRequest, question: models.Question) -> bool:
        params = models.ListQuestions(task_id=question.task_id, open=True)
        page: models.Questions = await self._actions.read(request, "questions", params)
        return any(candidate.question_id == question.question_id for candidate in page.questions)

    async def _page(self, request: PageRequest, loaded: _Loaded) -> Response:
        question = loaded.question
        review = loaded.review
        asks_for_whole = request.fields.get("diff") == "whole"
        revision = None if asks_for_whole else loaded.revision
        view = await asyncio.to_thread(page_of, revision or loaded.whole, diff_views.place_in(request))
        is_open = await self._is_open(request, question)
        is_answered = question.answered_at and not question.withdrawn_at
        own = questions.verdict_in(msgspec.json.decode(question.answer)) if is_answered else None
        notes: dict[_Place, list[tuple[str, str]]] = {}
        for name, verdict in ((review.reviewer, review.verdict), (question.answered_by or "the owner", own)):
            for comment in verdict.comments if verdict else ():
                notes.setdefault((comment.file, comment.line), []).append((name, comment.text))
        paths = loaded.paths
        opened = _place(request.form_value("open"), paths)
        # After an error, the form must have the same fields to be recognised.
        drafts = {place: text for place, text in _drafts(request, paths).items() if text or request.refusal}
        comments = LineComments(
            indexes={path: index for index, path in enumerate(paths)},
            notes=notes,
            drafts=({opened: ""} if opened else {}) | drafts,
            opened=opened,
            is_editable=is_open and not request.caller.is_viewer,
            is_revision=revision is not None,
            scope="diff=whole&" if asks_for_whole else "",
            query=urlencode(request.fields),
        )
        task_id = review.authors[0]
        return await self._attention.page(
            request,
            "review.html",
            question=question,
            review=review,
            whole=loaded.whole,
            revision=loaded.revision,
            view=view,
            comments=comments,
            own=own,
            is_open=is_open,
            entered="" if request.form_value("decision") == REJECT else request.form_text("comment"),
            job_path=path_of("admin", "tasks", task_id, "workflow"),
        )


def path_for(question: models.Question) -> str | None:
    """Return the path of a question's review page, or None if the question is not about a review."""
    return path_of("work", "reviews", question.question_id) if question.purpose == "review" else None


async def path_for_task(actions: PageActions, request: PageRequest, task: models.TaskView) -> str | None:
    """Return the URL path of the pending code review of a task's branch, or None."""
    if task.state != "waiting":
        return None
    params = models.ListQuestions(task_id=task.task_id, open=True)
    page: models.Questions = await actions.read(request, "questions", params)
    return next(filter(None, map(path_for, page.questions)), None)


def _drafts(request: PageRequest, paths: list[str]) -> dict[_Place, str]:
    """Return the comments on lines in the submitted form."""
    return {place: request.form_text(name) for name in request.form if (place := _place(name, paths))}


def _place(name: str, paths: list[str]) -> _Place | None:
    """Return the (file path, line) that a form field's name stands for, or None if it names no line."""
    match = _PLACE.fullmatch(name)
    if match is None or int(match[1]) >= len(paths):
        return None
    return paths[int(match[1])], int(match[2])
