"""Problems that are not a task's fault and that only a person can fix, such as an unreachable remote.

A blocked task is released without counting a failure and is tried again shortly. Meanwhile it has an open
question that describes the problem. The question's schema records the kind of problem, so no code has to
interpret the wording.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import suppress
from enum import StrEnum
from typing import Final

from tessera.core.errors import TesseraError
from tessera.core.limits import PAGE_MAX, SECOND_US
from tessera.core.timestamps import instant_us
from tessera.library import Tessera
from tessera.queue.models import Question
from tessera.swarm.transcript import recording
from tessera.worker import Context, Release

RETRY_SECONDS: Final = 5.0
# A retry may fetch, create a worktree and run setup, so the delay grows with the time spent blocked.
BACKOFF_SHARE: Final = 0.1
BACKOFF_SECONDS_MAX: Final = 60.0
QUESTION_CHARS_MAX: Final = 2_000
NEEDS_ANSWER: Final = "needs an answer (`tessera questions list --open`)"  # introduces any other question
_TAG: Final = "blocked:"
_ENDING: Final = "\nTessera keeps trying, and continues as soon as this is fixed."
# Earlier releases identified these questions only by their text.
_RELEASED_ENDING: Final = "Can you mend that? Then it lands by itself."
_RELEASED_TARGET_FAILS: Final = "fails without the branch too"


class Kind(StrEnum):
    """What a task is blocked by."""

    CHECKOUT = "checkout"  # the user's uncommitted changes, rebase or diverged branch
    DEPENDENCY = "dependency"  # such a task is parked instead; see `tessera.swarm.dependencies`
    PROGRAM = "program"  # the agent's program or command cannot start
    REMOTE = "remote"
    SETUP = "setup"  # the worktree, the setup command, a hook or the signer
    TARGET_FAILS = "target-fails"  # the check fails on the target branch too


_KINDS: Final = {_TAG + kind: kind for kind in Kind}


class Blocked(Exception):
    """A task cannot proceed until a person fixes something. The message says what to fix."""

    def __init__(self, kind: Kind, message: str, retry_seconds: float = RETRY_SECONDS) -> None:
        super().__init__(message)
        self.kind = kind
        self.retry_seconds = max(RETRY_SECONDS, retry_seconds)


def report(context: Context, blocked: Blocked, summary: str, say: Callable[[str], object]) -> Release:
    """Ask about a problem unless its question is still open, and return the outcome for the handler.

    `summary` introduces the message, such as "cannot land yet: Fix the parser".
    """
    asked = next(
        (q for q in context.handover.questions if kind_of(q) is blocked.kind and q.answered_at is None), None
    )
    if asked is not None:
        blocked_us = instant_us(context.lease.claimed_at) - instant_us(asked.asked_at)
        backoff = 0 if blocked.kind is Kind.CHECKOUT else BACKOFF_SHARE * blocked_us / SECOND_US
        return Release(max(blocked.retry_seconds, min(backoff, BACKOFF_SECONDS_MAX)))
    message = recording.current().redact(str(blocked))
    message = message.encode(errors="replace").decode()  # file names need not be UTF-8
    if len(message) > QUESTION_CHARS_MAX:
        message = f"{message[: QUESTION_CHARS_MAX // 2]}\n…\n{message[-QUESTION_CHARS_MAX // 2 :]}"
    text = f"{summary}\n{message}{_ENDING}"
    resolve(context)
    with suppress(TesseraError):  # the next retry asks again
        context.ask(text, answer_schema={"$comment": tag(blocked.kind)})
    say(text)
    return Release(blocked.retry_seconds)


def resolve(context: Context, *, keep: Kind | None = None) -> None:
    """Close a task's open questions about problems that no longer block it, except those of one kind."""
    for asked in context.handover.questions:
        if asked.answered_at is None and kind_of(asked) not in (None, Kind.DEPENDENCY, keep):
            with suppress(TesseraError):  # a person answered first, or this key may not answer
                context.store.answer(asked.question_id, "Resolved.", worker=context.lease.worker)


def was_answered(context: Context, kind: Kind) -> bool:
    """Return True if a person has answered the task's question about this kind of problem."""
    return any(
        kind_of(asked) is kind and asked.answered_at is not None and asked.answer != "Resolved."
        for asked in context.handover.questions
    )


def open_questions(store: Tessera, queue: str) -> list[Question]:
    """Return the open question of each blocked task in a queue that is being retried."""
    return [each for each in all_open_questions(store, queue) if kind_of(each) not in (None, Kind.DEPENDENCY)]


def all_open_questions(store: Tessera, queue: str | None) -> Iterator[Question]:
    """Yield the open questions of any kind, in one queue or in all."""
    after = None
    while True:
        page = store.questions(queue=queue, open=True, limit=PAGE_MAX, after=after)
        yield from page.questions
        if (after := page.next) is None:
            return


def tag(kind: Kind, subject: str = "") -> str:
    """Return the `$comment` for the schema of a question about a problem."""
    return f"{_TAG}{kind} {subject}".rstrip()


def subject_of(question: Question) -> str:
    """Return the subject with which a question about a problem was tagged."""
    return str(question.answer_schema["$comment"]).partition(" ")[2]


def description(question: Question) -> tuple[str, str]:
    """Return the summary, which may be empty, and the message of a blocked task's question."""
    if not question.question.endswith(_ENDING):
        return "", question.question.removesuffix(_RELEASED_ENDING).strip()
    summary, _, message = question.question.removesuffix(_ENDING).partition("\n")
    return summary, message


def is_reserved(text: str) -> bool:
    """Return True if a question with this text would be taken for a blocked task's question."""
    return text.endswith(_RELEASED_ENDING)


def kind_of(question: Question) -> Kind | None:
    """Return the kind of problem that a question reports, or None if it is an ordinary question."""
    schema = question.answer_schema
    comment = schema.get("$comment") if isinstance(schema, dict) else None
    if isinstance(comment, str) and comment.startswith(_TAG):
        return _KINDS.get(comment.partition(" ")[0], Kind.SETUP)
    if question.question.endswith(_RELEASED_ENDING):
        return Kind.TARGET_FAILS if _RELEASED_TARGET_FAILS in question.question else Kind.CHECKOUT
    return None
