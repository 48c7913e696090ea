"""Load the diffs that `templates/diff.html` shows, for a review, a task's card and a job.

The query names a file by its index in the change, so no path from a request ever reaches git.

A review shows exactly what would land. Elsewhere, lines from git are redacted by format, and by the secrets
in the service's environment and in the `.env` files at the top of the main checkout. Values that only the
worker knew, such as its own variables, are redacted only in the stored part of the diff.

That redaction shows whether a line is a secret. A caller who can submit an output could name a commit with
guesses in it, so only admins and read-only callers get those lines.
"""

from __future__ import annotations

import asyncio
import os
from bisect import bisect
from collections.abc import Iterable
from contextlib import suppress
from dataclasses import replace
from itertools import accumulate
from operator import itemgetter
from typing import Final

import msgspec

from tessera import models
from tessera.changes.git_history import whole_diffs
from tessera.changes.git_history.diff_pages import DiffPage, Place, ShownFile, page_of
from tessera.changes.git_history.reader import Reader
from tessera.changes.git_history.whole_diffs import WholeDiff
from tessera.changes.reviews import questions
from tessera.changes.reviews.verdicts import Review, review_in
from tessera.changes.work import Work
from tessera.core.errors import Forbidden, NotFound
from tessera.core.redaction import Redactor, excerpt
from tessera.core.secret_names import secrets_in_variables
from tessera.repository.git.review_refs import repositories_of
from tessera.repository.processes import known_secrets
from tessera.server.pages.page_request import PageActions, PageRequest, query_number

QUERY: Final = Place._fields
REVIEWS_MAX: Final = 12  # whose files one page lists


def place_in(request: PageRequest) -> Place:
    """Return the place in a diff that a request's query names."""
    numbers = {name: query_number(request.fields, name) for name in QUERY}
    return Place(**{name: number for name, number in numbers.items() if number is not None})


async def of_work(actions: PageActions, request: PageRequest, work: Work | None) -> DiffPage | None:
    """Return the requested page of an agent's diff, or None if the agent has changed nothing."""
    if work is None or not work.diff.file_count:
        return None
    may_see_redaction = request.caller.admin or request.caller.is_viewer
    git = actions.git_for(request) if may_see_redaction else None
    return await asyncio.to_thread(_page_of_work, work, git, place_in(request))


async def of_reviews(
    actions: PageActions, request: PageRequest, asked: Iterable[models.Question]
) -> dict[str, WholeDiff]:
    """Return the diffs of the first reviews among some questions, by the question's id."""
    wholes = {}
    for question in [each for each in asked if each.purpose == "review"][:REVIEWS_MAX]:
        with suppress(Forbidden, NotFound):
            review = await review_of(actions, request, question)
            wholes[question.question_id] = await whole_of(review, actions.git_for(request))
    return wholes


async def review_of(actions: PageActions, request: PageRequest, question: models.Question) -> Review:
    """Return the review that a question asks for. Raise `NotFound` if it is out of date."""
    handover: models.Handover = await actions.read(request, "handover", models.TaskRef(question.task_id))
    review = review_in(msgspec.json.decode(handover.checkpoint))
    if review is None or questions.subject_for(review) != question.subject:
        raise NotFound("this review no longer exists: see the /work page for pending reviews")
    return review


async def whole_of(review: Review, git: Reader | None) -> WholeDiff:
    """Return the diff that a review decides on."""
    return await asyncio.to_thread(lambda: whole_diffs.of_review(review, repositories_of(git)))


async def revision_of(review: Review, git: Reader | None) -> WholeDiff | None:
    """Return the changes since a person's last review, or None unless all of them can be shown."""
    return await asyncio.to_thread(lambda: whole_diffs.of_revision(review, repositories_of(git)))


def _page_of_work(work: Work, git: Reader | None, place: Place) -> DiffPage:
    """Load a page without secrets. The stored hunks are redacted already, but those from git are not."""
    page = page_of(whole_diffs.of_work(work, repositories_of(git)), place)
    if git is None or page.whole.source is None:
        return page
    redactor = Redactor(secrets_in_variables(os.environ))
    checkout = git.common_dir.parent
    with suppress(OSError):
        redactor.add(known_secrets.in_env_files(checkout, os.listdir(checkout)))
    return replace(
        page, files=[each if each.file.patch else _redacted(each, redactor) for each in page.files]
    )


def _redacted(shown: ShownFile, redactor: Redactor) -> ShownFile:
    """Redact a file's lines as one text, because a secret can span lines, pieces of a line, and parts."""
    before, after = shown.margins
    texts = [line.text if line.sign == "…" else f"\n{line.text}" for line in (*before, *shown.lines, *after)]
    text = "".join(texts)
    spans = redactor.spans(text)
    lines = []
    for line, end in zip(shown.lines, list(accumulate(map(len, texts)))[len(before) :], strict=False):
        start = end - len(line.text)
        inside = spans[bisect(spans, start, key=itemgetter(1)) : bisect(spans, end, key=itemgetter(0))]
        lines.append(line._replace(text=excerpt(text, inside, start, end)))
    return shown._replace(lines=lines)
