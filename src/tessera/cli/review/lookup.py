"""Find the reviews and other questions that a task waits for, and record a person's verdict.

Reviews and their diffs are kept in the store, so no git repository is needed.
"""

from __future__ import annotations

from contextlib import suppress
from dataclasses import dataclass
from typing import Final

from msgspec import Struct

from tessera.changes import acceptance
from tessera.changes.lookups import steps_of
from tessera.changes.reviews import questions
from tessera.changes.reviews.verdicts import Review, Verdict, review_in
from tessera.cli.common.user_decisions import require_right_to_answer
from tessera.core.errors import Forbidden, InvalidRequest, InvalidState, NotFound
from tessera.core.purposes import Purpose
from tessera.landing.lifecycle import tasks as landing_tasks
from tessera.library import Tessera
from tessera.queue.models import Question
from tessera.repository import blockers

COMMIT_CHARS_MIN: Final = 7


class Entry(Struct, frozen=True):
    """A row of `tessera review list`: one branch that is waiting for a person's review."""

    task_id: str  # of the user's task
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
    shows_whole: bool = False  # even if the changes since an earlier review are known

    @property
    def task_id(self) -> str:
        """The id of the user's task that produced the branch, not of a later retry or revision."""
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

        Raise an error if the review already has a verdict, or if the caller is trying to review their own
        commit.
        """
        require_right_to_answer(store, self.question.question_id)
        store.answer(self.question.question_id, questions.answer_for(self.review, verdict), worker=worker)
        return Decided(self.task_id, self.review.commit, self.review.title, verdict)


def waiting(store: Tessera, queue: str | None = None) -> Entries:
    """List the branches that are waiting for a person's review, optionally only those of `queue`."""
    if queue is not None and not queue.endswith(landing_tasks.QUEUE_SUFFIX):
        queue = landing_tasks.queue_for(queue)
    return Entries(
        [
            Entry(
                task_id,
                asked.question_id,
                asked.queue.removesuffix(landing_tasks.QUEUE_SUFFIX),
                asked.question.removeprefix(questions.PREFIX).partition("\n")[0],
                asked.subject.get("commit", ""),
                asked.asked_at,
            )
            for asked in blockers.all_open_questions(store, queue)
            if (task_id := questions.task_of(asked.purpose, asked.subject))
        ]
    )


def of_task(store: Tessera, task_id: str) -> Pending:
    """Return the pending review of a task's branch. Raise `NotFound` if there is none.

    `task_id` may be the original task or one of its follow-ups: a merge task, or a task to make requested
    changes.
    """
    if asked := _question_about(store, task_id, "review"):
        return of_question(store, asked)
    raise NotFound(f"{task_id} is not waiting for a review. To list pending reviews: tessera status")


def acceptance_of(store: Tessera, task_id: str) -> Question:
    """Return the question that asks to accept a task without changes. Raise `NotFound` if there is none."""
    if asked := _question_about(store, task_id, "acceptance"):
        return asked
    raise NotFound(f"{task_id} is not waiting to be accepted. To see the tasks that are: tessera status")


def _question_about(store: Tessera, task_id: str, purpose: Purpose) -> Question | None:
    return next((asked for asked in questions_about(store, task_id) if asked.purpose == purpose), None)


def questions_about(store: Tessera, task_id: str) -> list[Question]:
    """Return the open questions of a task, of its retries, rounds and landings, and of its budgets."""
    ids = {task_id, landing_tasks.original_id(task_id)}
    labels: set[str] = set()
    budget = None
    for given in list(ids):
        with suppress(Forbidden, NotFound):  # the key may cover only the landings
            task = store.task(given, follow=True)
            ids |= {task.task_id, landing_tasks.attempts_of(task)[0]}
            steps = steps_of(lambda name, follow: store.task(name, follow=follow), given)
            ids |= {step.task.task_id for step in steps}
            if task.wait_reason == "budget":  # another task that shares the budget may have its question
                labels = {f"{key}={value}" for key, value in (task.labels or {}).items()}
                budget = store.workflow_cost(task.task_id).budget
    return [
        asked
        for asked in blockers.all_open_questions(store, None)
        if not asked.timed_out
        if asked.task_id in ids
        or questions.task_of(asked.purpose, asked.subject) in ids
        or acceptance.task_of(asked.purpose, asked.subject) in ids
        or (asked.purpose == "budget" and asked.subject.get("label") in labels)
        or (budget and budget.question_id == asked.question_id)
    ]


def of_question(store: Tessera, asked: Question) -> Pending:
    """Load the branch review that the question `asked` refers to.

    Raise `NotFound` if the review is out of date because the branch has changed since.
    """
    review = review_in(store.handover(asked.task_id).checkpoint)
    if review is None or questions.subject_for(review) != asked.subject:
        raise NotFound("this review no longer exists. To list the current ones: tessera status")
    return Pending(asked, review)
