"""Row types for the alert SQL statements.

A task's `serial` is its row id. A dead task has failed permanently.
"""

from __future__ import annotations

from tessera.core.rows import Row


class NodeRole(Row, frozen=True):
    """A leader-election lease: the process named by `holder` is the leader until `expires_at`."""

    holder: str
    expires_at: int


class QueueActivity(Row, frozen=True):
    """The time of the latest event of one type in a queue."""

    queue: str
    type: int
    at: int


class AlertRow(Row, frozen=True):
    """A stored alert.

    The `about` field is the alert's type: `question`, `dead` or `stalled`. `details` is a JSON object with
    the fields for that type.
    """

    alert_id: str
    about: str
    subject: str
    details: str
    opened_at: int
    closed_at: int | None
    outcome: str | None


class AlertState(Row, frozen=True):
    """An alert's closing time, which is None while the alert is open."""

    alert_id: str
    closed_at: int | None


class AlertMessageRow(Row, frozen=True):
    """The history of sending one alert to one channel.

    Attributes:
        sends: The number of attempts to send the alert, including reminders.
        ends: The number of attempts to send the final "alert closed" message.
        sent_at: When the last attempt started. Reset to None when an attempt definitely fails.
        told_at: When the channel last accepted a message, or None if it never has.
        is_over: 1 when nothing is left to send.
    """

    alert_id: str
    channel: str
    sends: int
    ends: int
    sent_at: int | None
    told_at: int | None
    is_over: int


class UnalertedQuestion(Row, frozen=True):
    """An open question that has no alert yet.

    `park` counts how many times the task has paused for input, including for this question. It is None if the
    task is not waiting for the answer.
    """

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
    wait_key: str | None = None
    purpose: str | None = None
    subject: str | None = None


class ClosedQuestion(Row, frozen=True):
    """An open alert about a question that no longer needs an answer.

    `state` is the state of the question's task.
    """

    alert_id: str
    answered_at: int | None
    answered_by: str | None
    state: int
    is_withdrawn: int
    closed_as: str | None


class TaskDied(Row, frozen=True):
    """A dead task and its last error."""

    serial: int
    task_id: str
    queue: str
    error: str | None
    at: int


class HandledAlertTask(Row, frozen=True):
    """A failed task that a user has requeued or dismissed since an alert reported it.

    `cancel_reason` is set if the task was dismissed, which means that the user chose not to retry it.
    """

    alert_id: str
    serial: int
    cancel_reason: str | None


class AlertSize(Row, frozen=True):
    """The number of an alert's tasks that have not been erased."""

    alert_id: str
    tasks: int
