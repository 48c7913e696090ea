"""Find the reviews that wait for a person, and decide on them. Only the store is needed."""

from __future__ import annotations

from contextlib import suppress
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

from msgspec import Struct

from tessera.core.errors import Forbidden, InvalidRequest, InvalidState, NotFound
from tessera.reviews import questions
from tessera.reviews.verdicts import Review, Verdict, review_in
from tessera.swarm import blockers
from tessera.swarm.landing import tasks as landing_tasks

if TYPE_CHECKING:
    from tessera.library import Tessera
    from tessera.queue.models import Question

COMMIT_CHARS_MIN: Final = 7


class Entry(Struct, frozen=True):
    """A review that waits for a person."""

    task_id: str  # of the user's task
    question_id: str
    queue: str
    summary: str
    commit: str
    asked_at: str


class Entries(Struct, frozen=True):
    """All reviews that wait for a person, oldest first."""

    reviews: list[Entry]


class Decided(Struct, frozen=True):
    """A person's verdict, as the store has recorded it."""

    task_id: str
    commit: str
    title: str
    verdict: Verdict


@dataclass(frozen=True)
class Pending:
    """A review with its open question."""

    question: Question
    review: Review

    @property
    def task_id(self) -> str:
        """The id of the user's task."""
        return self.review.authors[0]

    def require_commit(self, commit: str | None) -> None:
        """Raise an error unless `commit` is under review. It may be None only for a task's first one."""
        review, show = self.review, questions.command_for(self.task_id)
        if commit is None:
            if review.is_repeat:
                raise InvalidRequest(
                    f"{self.task_id} has had more than one commit, so name the one that you have read with"
                    f" --commit. To read the current one: {show}"
                )
        elif len(commit) < COMMIT_CHARS_MIN:
            raise InvalidRequest(f"--commit needs at least {COMMIT_CHARS_MIN} characters of the commit's id")
        elif not review.commit.startswith(commit.lower()):
            raise InvalidState(
                f"{commit} is not the commit that waits for a review. To read that one: {show}"
            )

    def decide(self, store: Tessera, verdict: Verdict) -> Decided:
        """Answer the question. The store refuses the author, and a review that was already decided."""
        store.answer(self.question.question_id, questions.answer_for(self.review, verdict))
        return Decided(self.task_id, self.review.commit, self.review.title, verdict)


def waiting(store: Tessera, queue: str | None = None) -> Entries:
    """List the reviews that wait for a person, in one queue of tasks or in all."""
    if queue is not None and not queue.endswith(landing_tasks.QUEUE_SUFFIX):
        queue = landing_tasks.queue_for(queue)
    return Entries(
        [
            Entry(
                task_id,
                asked.question_id,
                asked.queue.removesuffix(landing_tasks.QUEUE_SUFFIX),
                asked.question.removeprefix(questions.PREFIX),
                questions.commit_of(asked.answer_schema),
                asked.asked_at,
            )
            for asked in blockers.all_open_questions(store, queue)
            if (task_id := questions.task_of(asked.answer_schema))
        ]
    )


def of_task(store: Tessera, task_id: str) -> Pending:
    """Return the review of a task, or of its landing or send-back. Raise `NotFound` if none waits."""
    ids = {task_id, landing_tasks.original_id(task_id)}
    for given in list(ids):
        with suppress(Forbidden, NotFound):  # the key may cover only the landings
            task = store.task(given, follow=True)
            ids |= {task.task_id, landing_tasks.attempts_of(task)[0]}
    for asked in blockers.all_open_questions(store, None):
        if (own := questions.task_of(asked.answer_schema)) and ids & {own, asked.task_id}:
            return of_question(store, asked)
    raise NotFound(f"{task_id} is not waiting for a review. To list the tasks that are: tessera review list")


def of_question(store: Tessera, asked: Question) -> Pending:
    """Return the review that a question is about. Raise `NotFound` if its diff has been replaced."""
    review = review_in(store.handover(asked.task_id).checkpoint)
    if review is None or questions.schema_for(review) != asked.answer_schema:
        raise NotFound("this review no longer exists. To list the current ones: tessera review list")
    return Pending(asked, review)
