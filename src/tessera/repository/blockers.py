"""Problems that are not a task's fault and that only a person can fix, such as an unreachable remote.

A blocked task returns to its queue without counting a failure and is retried shortly. To get the user's
attention, Tessera posts the problem as a question on the task, just as an agent would ask one. The question's
subject identifies the kind of problem.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from tessera.changes.problems import Kind, description_in, kind_of, text_of
from tessera.core.errors import TesseraError
from tessera.core.limits import PAGE_MAX, SECOND_US
from tessera.core.paging import all_items
from tessera.core.timestamps import instant_us
from tessera.library import Tessera
from tessera.queue.models import Question
from tessera.repository import transcript

if TYPE_CHECKING:
    from tessera.worker import Context, Release

RETRY_SECONDS: Final = 5.0
# A retry may fetch, create a worktree and run setup, so the delay grows with the time spent blocked.
BACKOFF_SHARE: Final = 0.1
BACKOFF_SECONDS_MAX: Final = 60.0
QUESTION_CHARS_MAX: Final = 2_000
NEEDS_ANSWER: Final = "needs an answer (`tessera answer`)"  # introduces any other question
_VARIABLE: Final = re.compile(r"\S*\d\S*")


class Blocked(Exception):
    """A task cannot proceed until a person fixes something. The message says what to fix."""

    def __init__(self, kind: Kind, message: str, retry_seconds: float = RETRY_SECONDS) -> None:
        super().__init__(message)
        self.kind = kind
        self.retry_seconds = max(RETRY_SECONDS, retry_seconds)


def report(context: Context, blocked: Blocked, summary: str, say: Callable[[str], object]) -> Release:
    """Tell the user why the current task is blocked, and return a `Release` to retry it later.

    The message is posted as a question on the task, where the user will see it. It replaces a question about
    another problem, and is not repeated. `summary` becomes the first line, such as "cannot land yet: TITLE".
    """
    from tessera.worker import Release  # imported lazily: commands that read problems need no worker

    message = transcript.current().redact(str(blocked))
    message = message.encode(errors="replace").decode()  # file names need not be UTF-8
    if len(message) > QUESTION_CHARS_MAX:
        message = f"{message[: QUESTION_CHARS_MAX // 2]}\n…\n{message[-QUESTION_CHARS_MAX // 2 :]}"
    # A retry also gets the questions of the ended task, which no list shows any more.
    own_questions = [each for each in context.handover.questions if each.task_id == context.lease.task_id]
    for question in own_questions:
        if kind_of(question) is blocked.kind and _reports(context.store, question, message):
            blocked_us = instant_us(context.lease.claimed_at) - instant_us(question.asked_at)
            is_cheap = blocked.kind in (Kind.CHECKOUT, Kind.HIDDEN_CONTENT)
            backoff = 0 if is_cheap else BACKOFF_SHARE * blocked_us / SECOND_US
            return Release(max(blocked.retry_seconds, min(backoff, BACKOFF_SECONDS_MAX)))
    text = text_of(summary, message)
    resolve(context)
    with suppress(TesseraError):  # the next retry asks again
        context.ask(text, purpose="problem", subject={"kind": blocked.kind.value})
    say(text)
    return Release(blocked.retry_seconds)


def _reports(store: Tessera, question: Question, message: str) -> bool:
    """Return True if a question is still open, and about the problem that `message` describes."""
    if question.answered_at is not None or _gist(description(question)[1]) != _gist(message):
        return False
    with suppress(TesseraError):  # this attempt may have withdrawn it
        return store.question(question.question_id).answered_at is None
    return True


def _gist(message: str) -> str:
    """Leave out what differs between two tries: a command's output, and words with digits, such as ids."""
    return _VARIABLE.sub("", message.partition("\n")[0])


def resolve(context: Context, *, keep: Kind | None = None) -> None:
    """Close the questions that asked a person to unblock the current task.

    A question stays open if it is about a failed dependency, or if its kind of problem equals `keep`.
    """
    for question in context.handover.questions:
        if question.answered_at is None and kind_of(question) not in (None, Kind.DEPENDENCY, keep):
            withdraw(context.store, question)


def withdraw(store: Tessera, question: Question) -> None:
    """Close a question without a decision, unless a person has answered it or this API key may not."""
    with suppress(TesseraError):
        store.answer(question.question_id, None, withdraw=True)


def open_questions(store: Tessera, queue: str) -> list[Question]:
    """Return the unresolved problems that block tasks in `queue`. Each is stored as a question.

    Failed dependencies and idle agents are not included.
    """
    return [
        each
        for each in all_open_questions(store, queue)
        if kind_of(each) not in (None, Kind.DEPENDENCY, Kind.IDLE)
    ]


def all_open_questions(store: Tessera, queue: str | None) -> Iterator[Question]:
    """Yield all unanswered questions in `queue`, or in every queue if `queue` is None."""
    return all_items(store.questions, queue=queue, open=True, limit=PAGE_MAX)


def description(question: Question) -> tuple[str, str]:
    """Split the text of a question about a blocked task into `(summary, message)`."""
    return description_in(question.question)
