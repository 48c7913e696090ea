"""Row types for the triage SQL statements."""

from __future__ import annotations

from tessera.core.rows import Row


class TextOfTask(Row, frozen=True):
    """A task's brief, output or note. `text` is bytes, because damaged data may not be valid UTF-8."""

    serial: int
    text: bytes | None


class WorkerOfTask(Row, frozen=True):
    """The worker that submitted a task's last result."""

    serial: int
    worker: str


class DoneInMinute(Row, frozen=True):
    """The number of tasks that a queue completed in one minute. Minutes are numbered since 1970."""

    queue: str
    minute: int
    number: int


class HandledDead(Row, frozen=True):
    """A dead task that was dismissed or may have been requeued.

    `name` is the name of the task's queue. `cancel_reason` is set if the task was dismissed.
    """

    name: str
    serial: int
    cancel_reason: str | None


class EditRow(Row, frozen=True):
    """A task's values before an edit.

    `brief` and `title` are set only if the edit changed them. `edited_since` is nonzero if a later edit is
    still in effect.
    """

    serial: int
    queue: int
    priority: int
    not_before: int | None
    cancel_at: int | None
    sha256: str
    brief: str | None
    title: str | None
    attempts: int | None
    edited_since: int


class HasHandover(Row, frozen=True):
    """Two flags: whether a task has any notes, and whether it has any questions."""

    notes: int
    questions: int


class JobCost(Row, frozen=True):
    """A model job's cost, with its queue and, if known, its worker."""

    job: int
    model: str
    usage: str
    cost_usd: float | None
    created_at: int
    queue: str
    worker: str | None


class FamilyCosts(Row, frozen=True):
    """The total cost of the model jobs of a task and its descendants.

    `under_usd` is the descendants' share.
    """

    jobs: int
    cost_usd: float
    under_usd: float


class DailyCost(Row, frozen=True):
    """The total cost of one day's model jobs for one queue, worker and model.

    Retention keeps the costs of removed tasks in this form. `day` counts days since 1970. `worker` is empty
    if the worker is unknown.
    """

    day: int
    queue: str
    worker: str
    model: str
    jobs: int
    unpriced: int
    cost_usd: float
