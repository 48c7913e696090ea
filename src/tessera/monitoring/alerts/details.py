"""The details that each type of alert stores, and its subject: a string that identifies what it is about.

An alert quotes its task's title, error or question. The quotes are redacted, and are taken out when the task
is removed.

A *dead* task has failed permanently. A task's `brief` is its input, which shows what secrets to redact, and
its `serial` is its row id.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Sequence
from typing import Final

import msgspec
from msgspec.structs import replace

from tessera.changes.reviews import questions as review_questions
from tessera.core.canonical_json import json_text
from tessera.core.error_causes import headline
from tessera.core.limits import ALERT_CHARS_MAX, ALERT_TASKS_NAMED
from tessera.core.purposes import IDLE, meaning_of
from tessera.core.redaction import Redactor, excerpt, redact
from tessera.monitoring.alerts.rows import AlertRow, TaskDied, UnalertedQuestion
from tessera.monitoring.alerts.rules_file import KEY
from tessera.queue.lifecycle import handover
from tessera.queue.lifecycle.handover import titles_of
from tessera.queue.parking.input_schema import template
from tessera.queue.state import tasks, titles
from tessera.storage.port import Transaction

REMOVED_TEXT: Final = "(removed with its task)"


class Question(msgspec.Struct, frozen=True, tag="question"):
    """Details of an alert about an unanswered question."""

    question_id: str
    task_id: str
    queue: str
    text: str
    worker: str | None
    since: int
    is_parked: bool  # True if the task is waiting for this answer and nothing else
    due: int | None  # when the task resumes without an answer
    template: str = '"…"'  # an example of the answer's JSON shape
    review_of: str | None = None  # the user's task, if the question asks for a review
    title: str = ""  # of the task
    is_silence: bool = False  # the question only reports a silent agent or command

    @property
    def queues(self) -> tuple[str, ...]:
        """The name of the queue that holds the question's task, as a one-item tuple."""
        return (self.queue,)

    @property
    def task_ids(self) -> list[str]:
        """The ids of the tasks to list in the alert."""
        return [self.task_id]


class Dead(msgspec.Struct, frozen=True, tag="dead"):
    """Details of an alert about tasks that were dead-lettered for the same cause."""

    cause: str  # the id shown by `tessera tasks failures`
    error: str  # the most informative line of the error
    in_queues: dict[str, int]  # number of dead tasks per queue
    first: list[str]  # ids of the first few tasks
    since: int
    requeued: int = 0  # includes dismissed tasks
    title: str = ""  # of the first task

    @property
    def queues(self) -> tuple[str, ...]:
        """The names of the queues that hold the dead tasks."""
        return tuple(self.in_queues)

    @property
    def died(self) -> int:
        """The total number of dead tasks."""
        return sum(self.in_queues.values())

    @property
    def task_ids(self) -> list[str]:
        """The ids of the tasks to list in the alert."""
        return self.first


class Stalled(msgspec.Struct, frozen=True, tag="stalled"):
    """Details of an alert about a queue whose ready tasks are not being claimed."""

    queue: str
    ready: int
    leased: int
    since: int

    @property
    def queues(self) -> tuple[str, ...]:
        """The name of the stalled queue, as a one-item tuple."""
        return (self.queue,)

    @property
    def task_ids(self) -> list[str]:
        """An empty list, because the alert is about the whole queue."""
        return []


class KeyExpiry(msgspec.Struct, frozen=True, tag="stalled"):
    """Details of an alert about an API key that expires soon.

    It is stored with the tag and the fields of `Stalled`.
    """

    key_id: str
    name: str | None
    expires_at: int
    since: int
    queue: str = "the rotation of an API key"
    ready: int = 0
    leased: int = 0

    @property
    def queues(self) -> tuple[str, ...]:
        """An empty tuple, because a key belongs to no queue."""
        return ()

    @property
    def task_ids(self) -> list[str]:
        """An empty list, because the alert is about no task."""
        return []


Details = Question | Dead | Stalled | KeyExpiry
_decode: Final = msgspec.json.Decoder(Question | Dead | Stalled).decode


def details_of(row: AlertRow) -> Details:
    """Decode an alert's stored details."""
    return msgspec.json.decode(row.details, type=KeyExpiry) if row.about == KEY else _decode(row.details)


def question_details(row: UnalertedQuestion, title: str = "", brief: str = "") -> Question:
    """Build the alert details for a question, given its task's stored title and input."""
    is_parked = row.park is not None
    purpose, subject = meaning_of(row.purpose, row.subject)
    secrets = Redactor(by_context=True).with_input(brief).spans(row.text)
    text = excerpt(row.text, secrets, 0, ALERT_CHARS_MAX)
    return Question(
        question_id=row.question_id,
        task_id=row.task_id,
        queue=row.queue,
        text=text if len(row.text) <= ALERT_CHARS_MAX else f"{text}… [truncated]",
        worker=row.worker,
        since=row.asked_at,
        is_parked=is_parked and row.wait_key is None,
        due=row.due if is_parked else None,
        template=Redactor().redact(template(row.answer_schema))[:ALERT_CHARS_MAX],
        review_of=review_questions.task_of(purpose, subject),
        title=titles.displayed(title, brief),
        is_silence=purpose == "problem" and subject.get("kind") == IDLE,
    )


def with_deaths(
    details: Dead | None, cause: str, rows: list[TaskDied], title: str = "", brief: str = ""
) -> Dead:
    """Return a copy of an alert's details that also includes the dead tasks in `rows`.

    All tasks in `rows` failed with the same `cause`. To start a new alert, pass None as `details` and the
    first task's stored `title` and `brief`.
    """
    if details is None:
        details = Dead(
            cause,
            headline(redact(rows[0].error or "", brief)),
            in_queues={},
            first=[],
            since=rows[0].at,
            title=titles.displayed(title, brief),
        )
    return replace(
        details,
        in_queues=dict(Counter(details.in_queues) + Counter(row.queue for row in rows)),
        first=[*details.first, *(row.task_id for row in rows)][:ALERT_TASKS_NAMED],
    )


def question_subject(row: UnalertedQuestion) -> str:
    """Return the string that identifies the alert for a question.

    The SQL queries that match questions to alerts build this string too, so keep the formats in sync.
    """
    return f"question {row.question_id}"


def dead_subject(cause: str) -> str:
    """Return the string that identifies the alert for dead tasks with this cause.

    Tasks that failed for the same cause share one alert.
    """
    return f"dead {cause}"


def stalled_subject(queue: str) -> str:
    """Return the string that identifies the alert for a stalled queue."""
    return f"stalled {queue}"


def quoted_task(details: Details) -> str | None:
    """Return the id of the task whose text an alert quotes."""
    return next(iter(details.task_ids), None)


def without_quotes(details: Details) -> Details:
    """Return an alert's details without the text of its task."""
    if isinstance(details, Question):
        return replace(details, title="", text=REMOVED_TEXT, template="")
    if isinstance(details, Dead):
        return replace(details, title="", error=REMOVED_TEXT)
    return details


def quoting_survivor(tx: Transaction, alert_id: str, details: Dead) -> Dead:
    """Make an alert name and quote the tasks that are left after others were erased."""
    rows = tx.all("first_tasks_of_alert", alert_id=alert_id, limit=ALERT_TASKS_NAMED)
    if not rows:
        return details
    title = titles_of(tx, [rows[0].serial]).get(rows[0].serial, "")
    fresh = with_deaths(None, details.cause, rows, title)
    return replace(details, first=fresh.first, title=fresh.title, error=fresh.error)


def alerts_quoting(tx: Transaction, serials: str, task_ids: Collection[str]) -> list[AlertRow]:
    """Lock and return the alerts that quote some tasks. `serials` is a JSON array of their serials."""
    rows: list[AlertRow] = tx.all("alerts_of_tasks", serials=serials)
    return [row for row in rows if quoted_task(details_of(row)) in task_ids]


def remove_quotes(tx: Transaction, alerts: Sequence[AlertRow]) -> None:
    """Save `alerts` without the text of their tasks."""
    for row in alerts:
        tx.write("rewrite_alert", alert_id=row.alert_id, details=json_text(without_quotes(details_of(row))))


def redact_older_alerts(tx: Transaction, alerts: Sequence[AlertRow]) -> list[AlertRow]:
    """Return the alerts without the credentials in the inputs of their first tasks.

    An alert that version 0.5 opened may quote such a credential without its name.
    """
    task_ids = [quoted_task(details_of(alert)) for alert in alerts]
    ids_by_serial = {task.serial: task_id for task_id, task in tasks.named(tx, task_ids).items()}
    if not ids_by_serial:
        return list(alerts)
    inputs = handover.titled_inputs(tx, list(ids_by_serial))
    briefs = {ids_by_serial[serial]: brief for serial, _, brief in inputs}
    return [
        _redact_alert(alert, briefs.get(task_id or "", ""))
        for alert, task_id in zip(alerts, task_ids, strict=True)
    ]


def _redact_alert(alert: AlertRow, brief: str) -> AlertRow:
    details = details_of(alert)
    if isinstance(details, Dead):
        details = replace(
            details, title=titles.displayed(details.title, brief), error=redact(details.error, brief)
        )
    elif isinstance(details, Question):
        details = replace(
            details, title=titles.displayed(details.title, brief), text=redact(details.text, brief)
        )
    return replace(alert, details=json_text(details))
