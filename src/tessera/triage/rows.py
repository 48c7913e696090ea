"""What statements about many tasks answer with."""

from __future__ import annotations

from tessera.core.rows import Row


class TextOfTask(Row, frozen=True):
    """A text of a task, as bytes: a damaged one may be no text."""

    serial: int
    text: bytes | None


class WorkerOfTask(Row, frozen=True):
    """Who handed in a task's last result."""

    serial: int
    worker: str


class DoneInMinute(Row, frozen=True):
    """How many tasks of a queue were done in a minute, which is numbered since 1970."""

    queue: str
    minute: int
    number: int


class HandledDead(Row, frozen=True):
    """A dead task that may be resolved, with its queue's name. A reason means that it was dismissed."""

    name: str
    serial: int
    cancel_reason: str | None


class EditRow(Row, frozen=True):
    """What a change has taken away from a task, with the brief and its title if it has changed these;
    `edited_since` tells whether a later change has edited the task.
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


class Told(Row, frozen=True):
    """Whether there are notes and questions about a task."""

    notes: int
    questions: int


class JobCost(Row, frozen=True):
    """What a model job has cost, and whose lease it was registered under, as far as that is known."""

    job: int
    model: str
    usage: str
    cost_usd: float | None
    created_at: int
    queue: str
    worker: str | None


class FamilyCosts(Row, frozen=True):
    """What the model jobs of a task and of all under it have cost."""

    jobs: int
    cost_usd: float
    under_usd: float


class RemovedJobs(Row, frozen=True):
    """What the model jobs of removed tasks have cost on one day, since 1970; an empty worker is unknown."""

    day: int
    queue: str
    worker: str
    model: str
    jobs: int
    unpriced: int
    cost_usd: float
