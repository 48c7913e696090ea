"""What statements about alerts answer with."""

from __future__ import annotations

from tessera.core.rows import Row


class NodeRole(Row, frozen=True):
    """Who does what one of several nodes does for all of them."""

    holder: str
    expires_at: int


class QueueInLog(Row, frozen=True):
    """When an event of a type last happened in a queue."""

    queue: str
    type: int
    at: int


class AlertRow(Row, frozen=True):
    """Something that people are told of; `details` is a JSON object by what it is about."""

    alert_id: str
    about: str
    subject: str
    details: str
    opened_at: int
    closed_at: int | None
    outcome: str | None


class AlertState(Row, frozen=True):
    """When an alert was closed; None while it is open."""

    alert_id: str
    closed_at: int | None


class AlertMessageRow(Row, frozen=True):
    """What one channel has been sent of an alert."""

    alert_id: str
    channel: str
    sends: int
    ends: int
    sent_at: int | None
    told_at: int | None
    is_over: int


class QuestionToTell(Row, frozen=True):
    """A question that nobody has answered or was told of; `park` if its task waits for the answer."""

    question_id: str
    serial: int
    task_id: str
    queue: str
    park: int | None
    worker: str | None
    text: str
    asked_at: int
    due: int | None
    answer_schema: str | None


class QuestionOver(Row, frozen=True):
    """An alert whose question waits no more; its task's state."""

    alert_id: str
    answered_at: int | None
    answered_by: str | None
    state: int


class TaskDied(Row, frozen=True):
    """A task that died, and what it last failed with."""

    serial: int
    task_id: str
    queue: str
    error: str | None
    at: int


class HandledAlertTask(Row, frozen=True):
    """A dead task of an open alert that was dismissed (it has a `cancel_reason`) or has been requeued."""

    alert_id: str
    serial: int
    cancel_reason: str | None
