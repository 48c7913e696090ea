"""Find the reviews that wait for a person, format them for the terminal, and record the person's verdict.

Reviews are kept in the store. Only a large diff needs the git repository too.

A review request is stored as a question of the change's task. An acceptance is the question whether a task
that changed nothing is finished.
"""

from __future__ import annotations

from contextlib import suppress
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import click
from msgspec import Struct

from tessera.changes import acceptance
from tessera.changes.lookups import coding_queues, find_change
from tessera.changes.reviews import display, questions
from tessera.changes.reviews.verdicts import APPROVE, Review, Verdict, review_in
from tessera.cli.common import text_layout
from tessera.cli.common.text_layout import Renderable, Text, view
from tessera.cli.common.user_decisions import require_right_to_answer
from tessera.core.errors import Forbidden, InvalidRequest, InvalidState, NotFound
from tessera.core.names import LANDING_QUEUE_SUFFIX
from tessera.core.purposes import Purpose
from tessera.core.timestamps import moment
from tessera.library import Tessera
from tessera.queue.models import Question
from tessera.repository import blockers

if TYPE_CHECKING:  # the modules that read and print a diff are imported only for a review
    from tessera.changes.git_history.reader import Reader
    from tessera.changes.git_history.whole_diffs import WholeDiff

COMMIT_CHARS_MIN: Final = 7


class Entry(Struct, frozen=True):
    """A row of `tessera review list`: one branch that is waiting for a person's review."""

    task_id: str  # the id of the change
    question_id: str
    queue: str
    summary: str
    commit: str
    asked_at: str


class Entries(Struct, frozen=True):
    """All branches that are waiting for a person's review, oldest first."""

    reviews: list[Entry]


class Decided(Struct, frozen=True):
    """The verdict that a person gave on a reviewed commit."""

    task_id: str
    commit: str
    title: str
    verdict: Verdict


@dataclass(frozen=True)
class Pending:
    """A review that is waiting for a person's verdict.

    Tessera stores each review request as a question for a person, and the verdict as the answer.
    """

    question: Question
    review: Review

    @cached_property
    def whole(self) -> WholeDiff:
        """The diff that the verdict applies to."""
        from tessera.changes.git_history import whole_diffs

        return whole_diffs.of_review(self.review, _repositories())

    @cached_property
    def revision(self) -> WholeDiff | None:
        """The changes since a person's last review, if all of them can be shown."""
        from tessera.changes.git_history import whole_diffs

        return whole_diffs.of_revision(self.review, _repositories())

    @property
    def task_id(self) -> str:
        """The id of the change that produced the branch, not of a later retry."""
        return self.review.authors[0]

    def require_commit(self, commit: str | None) -> None:
        """Raise an error unless `commit` identifies the commit that is under review.

        `commit` may be None in a task's first review. Once the agent has revised its work, `commit` is
        required, so that a user who read the old version cannot approve the new one by accident.
        """
        review = self.review
        show = questions.command_for(self.task_id)
        if commit is None:
            if review.is_repeat:
                raise InvalidRequest(
                    f"the work on {self.task_id} has been revised, so use --commit to say which version"
                    f" you reviewed. To read the latest version: {show}"
                )
        elif len(commit) < COMMIT_CHARS_MIN:
            raise InvalidRequest(f"--commit needs at least {COMMIT_CHARS_MIN} characters of the commit's id")
        elif not review.commit.startswith(commit.lower()):
            raise InvalidState(f"{commit} is not the commit under review. To open the review, run: {show}")

    def decide(self, store: Tessera, verdict: Verdict, worker: str | None = None) -> Decided:
        """Record the user's verdict on this review in the store.

        Raise an error if the review already has a verdict, if the caller is trying to review their own
        commit, or to approve a change that cannot be shown here in full.
        """
        require_right_to_answer(store, self.question.question_id)
        if verdict.decision == APPROVE:
            self.whole.require_no_gap(self.task_id)
        store.answer(self.question.question_id, questions.answer_for(self.review, verdict), worker=worker)
        return Decided(self.task_id, self.review.commit, self.review.title, verdict)


def waiting(store: Tessera, queue: str | None = None) -> Entries:
    """List the branches that are waiting for a person's review, optionally only those of `queue`."""
    # A workflow lands its work from a separate queue.
    teams = {name + LANDING_QUEUE_SUFFIX: name for name in coding_queues(store)}
    queues = [queue, *(name for name in teams if teams[name] == queue)]
    asked = [question for name in queues for question in blockers.all_open_questions(store, name)]
    return Entries(
        [
            Entry(
                task_id,
                question.question_id,
                teams.get(question.queue, question.queue),
                question.question.removeprefix(questions.PREFIX).partition("\n")[0],
                question.subject.get("commit", ""),
                question.asked_at,
            )
            for question in sorted(asked, key=lambda each: each.asked_at)
            if (task_id := questions.task_of(question.purpose, question.subject))
        ]
    )


def of_task(store: Tessera, task_id: str) -> Pending:
    """Return the pending review of a task's branch. Raise `NotFound` if there is none."""
    if question := _question_about(store, task_id, "review"):
        return of_question(store, question)
    raise NotFound(f"{task_id} is not waiting for a review. To list pending reviews: tessera status")


def acceptance_of(store: Tessera, task_id: str) -> Question:
    """Return the question that asks to accept a task without changes. Raise `NotFound` if there is none."""
    if question := _question_about(store, task_id, "acceptance"):
        return question
    raise NotFound(f"{task_id} is not waiting to be accepted. To see the tasks that are: tessera status")


def _question_about(store: Tessera, task_id: str, purpose: Purpose) -> Question | None:
    return next(
        (question for question in questions_about(store, task_id) if question.purpose == purpose), None
    )


def questions_about(store: Tessera, task_id: str) -> list[Question]:
    """Return the open questions of a task, of its retries, and of its budgets."""
    ids = {task_id}
    labels: set[str] = set()
    budget = None
    with suppress(Forbidden, NotFound):  # the key may cover only a workflow's landings
        found = find_change(store, task_id)
        task = found.task if found else store.task(task_id, follow=True)
        ids |= {task.task_id, *(found.task_ids if found else ())}
        if task.wait_reason == "budget":  # another task that shares the budget may have its question
            labels = {f"{key}={value}" for key, value in (task.labels or {}).items()}
            budget = store.workflow_cost(task.task_id).budget
    return [
        question
        for question in blockers.all_open_questions(store, None)
        if not question.timed_out
        if question.task_id in ids
        or questions.task_of(question.purpose, question.subject) in ids
        or acceptance.task_of(question.purpose, question.subject) in ids
        or (question.purpose == "budget" and question.subject.get("label") in labels)
        or (budget and budget.question_id == question.question_id)
    ]


def of_question(store: Tessera, asked: Question) -> Pending:
    """Load the branch review that the question `asked` refers to.

    Raise `NotFound` if the review is out of date because the branch has changed since.
    """
    review = review_in(store.handover(asked.task_id).checkpoint)
    if review is None or questions.subject_for(review) != asked.subject:
        raise NotFound("this review no longer exists. To list the current ones: tessera status")
    return Pending(asked, review)


def _repositories() -> list[Reader]:
    """Return the repositories around the current directory, and around the command's store."""
    from tessera.changes.git_history.reader import reader_near, reader_of
    from tessera.repository.git.review_refs import repositories_of

    context = click.get_current_context(silent=True)
    store = context.params.get("url") if context else None
    readers = dict.fromkeys([reader_of(Path()), reader_near(store) if store else None])
    return [repository for git in readers for repository in repositories_of(git)]


def json_document(pending: Pending, path: str | None = None) -> dict[str, Any]:
    """Return the output of `tessera review show --json`, for all files or the one at `path`."""
    from tessera.changes.git_history.whole_diffs import WholeDiff
    from tessera.cli.review_output import json_fields

    review = pending.review
    changes = None
    if review.revision and path is None:
        revision = pending.revision or WholeDiff(review.revision.diff, review.git_command)
        changes = {"since": review.revision.since, **json_fields(revision)}
    shown = (
        "title",
        "commit",
        "branch",
        "into",
        "onto",
        "author",
        "check",
        "evidence",
        "proof",
        "compared",
        "attempt",
        "summary",
        "includes",
        "reviewer",
        "verdict",
        "escalation",
        "description",
        "earlier_comments",
    )
    return {
        "task_id": pending.task_id,
        "question_id": pending.question.question_id,
        **{name: getattr(review, name) for name in shown},
        **json_fields(pending.whole, path),
        "changes": changes,
    }


@view
def _render_pending(pending: Pending) -> Renderable:
    from tessera.cli import review_output

    return review_output.first_page(pending.review, pending.whole, pending.revision or pending.whole)


@view
def _render_entries(entries: Entries) -> Renderable:
    cells = ((entry.task_id, entry.queue, moment(entry.asked_at), entry.summary) for entry in entries.reviews)
    return text_layout.table("task, queue, since, change", cells, none="Nothing is waiting for a review.")


@view
def _render_decided(decided: Decided) -> Renderable:
    verdict = decided.verdict
    title = display.one_line(decided.title)
    return Text(f"{verdict.verb.capitalize()}: {title} ({decided.commit[:12]}). {verdict.effect}")
