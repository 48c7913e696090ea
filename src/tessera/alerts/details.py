"""What there is to say of a thing while people are told of it."""

from __future__ import annotations

import re
from collections import Counter
from typing import Final

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from tessera.alerts.rows import AlertRow, QuestionToTell, TaskDied
from tessera.core.canonical_json import json_text
from tessera.core.limits import ALERT_CHARS_MAX, ALERT_TASKS_NAMED
from tessera.core.names import KEY_IN_TEXT
from tessera.queue.input_schema import template
from tessera.triage.causes import telling_line

_SECRET: Final = re.compile(KEY_IN_TEXT)


class Question(Struct, frozen=True, tag="question"):
    """Somebody asks something about a task."""

    question_id: str
    task_id: str
    queue: str
    text: str
    worker: str | None
    since: int
    is_parked: bool  # whether the task waits for the answer
    due: int | None  # when it goes on without one
    template: str = '"…"'  # what the answer looks like

    @property
    def queues(self) -> tuple[str, ...]:
        """Whose rules count."""
        return (self.queue,)

    @property
    def task_ids(self) -> list[str]:
        """The tasks that somebody may want to look at."""
        return [self.task_id]


class Dead(Struct, frozen=True, tag="dead"):
    """Tasks have died of one cause."""

    cause: str  # as `tessera tasks failures` names it
    error: str  # the line that says what went wrong
    in_queues: dict[str, int]  # how many, by queue
    first: list[str]  # the ids of the first of them
    since: int
    requeued: int = 0  # or dismissed

    @property
    def queues(self) -> tuple[str, ...]:
        """Whose rules count."""
        return tuple(self.in_queues)

    @property
    def died(self) -> int:
        """How many tasks have died."""
        return sum(self.in_queues.values())

    @property
    def task_ids(self) -> list[str]:
        """The tasks that somebody may want to look at."""
        return self.first


class Stalled(Struct, frozen=True, tag="stalled"):
    """A queue has ready tasks, and nobody claims."""

    queue: str
    ready: int
    leased: int
    since: int

    @property
    def queues(self) -> tuple[str, ...]:
        """Whose rules count."""
        return (self.queue,)

    @property
    def task_ids(self) -> list[str]:
        """The tasks that somebody may want to look at: any of the queue's."""
        return []


Details = Question | Dead | Stalled
_decode: Final = msgspec.json.Decoder(Details).decode


def details_of(row: AlertRow) -> Details:
    """What is stored of an alert."""
    return _decode(row.details)


def text_of(details: Details) -> str:
    """The same as it is stored."""
    return json_text(details)


def without_secrets(text: str) -> str:
    """A text without whatever looks like a key."""
    return _SECRET.sub(r"\1_[struck out]", text)


def asked(row: QuestionToTell) -> Question:
    """A question that was just found."""
    is_parked = row.park is not None
    text = without_secrets(row.text[:ALERT_CHARS_MAX])
    return Question(
        question_id=row.question_id,
        task_id=row.task_id,
        queue=row.queue,
        text=text if len(row.text) <= ALERT_CHARS_MAX else f"{text}… [truncated]",
        worker=row.worker,
        since=row.asked_at,
        is_parked=is_parked,
        due=row.due if is_parked else None,
        template=without_secrets(template(row.answer_schema))[:ALERT_CHARS_MAX],
    )


def with_deaths(known: Dead | None, cause: str, rows: list[TaskDied]) -> Dead:
    """Add tasks that died of one cause to an alert's details, or create the details."""
    if known is None:
        known = Dead(cause, without_secrets(telling_line(rows[0].error)), {}, [], rows[0].at)
    return replace(
        known,
        in_queues=dict(Counter(known.in_queues) + Counter(row.queue for row in rows)),
        first=[*known.first, *(row.task_id for row in rows)][:ALERT_TASKS_NAMED],
    )


def question_subject(row: QuestionToTell) -> str:
    """What names a question; the statements that look for questions make the same."""
    return f"question {row.question_id}"


def dead_subject(cause: str) -> str:
    """The subject of an alert about tasks that died of one cause."""
    return f"dead {cause}"


def stalled_subject(queue: str) -> str:
    """What names a queue that stands still."""
    return f"stalled {queue}"
