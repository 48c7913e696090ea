"""Row types for the SQL statements of the team board."""

from __future__ import annotations

from tessera.core.rows import Row


class Spending(Row, frozen=True):
    """The cost of the LLM calls under one lease of a task, and the model and time of the latest call."""

    serial: int  # the task's row number
    cost_usd: float
    unpriced: int  # the calls that have no price
    model: str
    created_at: int


class Prerequisite(Row, frozen=True):
    """A task, and one task that it depends on."""

    dependent: int
    dependency: int


class ChangeRow(Row, frozen=True):
    """The stored state of the change that the task `task_id` has. `records.py` converts it."""

    task_id: str
    change_id: str
    phase: str
    round: int
    commit_id: str | None
    ending: str | None
    contest: str | None
    picked_parks: int | None
    details: str


class RoundRow(Row, frozen=True):
    """One round of the change that the task `task_id` has. After a retry, it `ran_in` an earlier task.

    `worker` and `key_id` ran the agent. The tokens are those of the leases that reported an event.
    """

    task_id: str
    number: int
    ran_in: str
    worker: str | None = None
    key_id: str | None = None
    agent_token: int | None = None
    landing_token: int | None = None
    why: str | None = None
    agent: str | None = None
    landing: str | None = None
    output: str | None = None
    cause: str | None = None
    submitted_at: int | None = None
    ended_at: int | None = None


class ReviewAnswer(Row, frozen=True):
    """An answer to a review of the task with this serial (row number), as JSON."""

    serial: int
    question: int
    answered_at: int
    answer: str | None
