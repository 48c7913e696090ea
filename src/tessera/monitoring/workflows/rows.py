"""Row types for the SQL statements that read workflows."""

from __future__ import annotations

from tessera.core import states
from tessera.core.rows import Row
from tessera.core.task_addresses import ORIGIN
from tessera.core.text import label_text


class MemberRow(Row, frozen=True):
    """A task of a workflow, with the total cost of its LLM calls."""

    serial: int
    task_id: str
    queue: int
    kind: str
    state: int
    wait_reason: int | None
    parent: int | None
    requeued_from: int | None
    links: int  # the number of its children and dependencies
    attempts: int
    labels: str | None
    created_at: int
    updated_at: int
    cost_usd: float | None
    unpriced: int
    question_id: str | None  # an open question that the task asked while it keeps running

    @property
    def origin(self) -> str | None:
        """A digest of the task or conversation from which this task was delegated."""
        return label_text.value_of(self.labels, ORIGIN)


class RemarkRow(Row, frozen=True):
    """The text shown with a task: its open question, why it was cancelled, or its last error."""

    serial: int
    text: str | None


class TransitionRow(Row, frozen=True):
    """One event in a task's history, without the event's JSON payload."""

    task_id: str
    at: int
    type: int
    worker: str | None
    fencing_token: int | None
    waits_for: str | None


class LeaseCostRow(Row, frozen=True):
    """The total cost of the LLM calls made under one lease."""

    fencing_token: int
    cost_usd: float | None
    unpriced: int


class StepOutline(Row, frozen=True):
    """A step without its output."""

    number: int
    name: str
    kind: str
    is_inherited: int
    recorded_at: int
    duration_seconds: float | None
    cost_usd: float | None
    unpriced: int
    error: str | None
    detail_start: str

    @property
    def state(self) -> str:
        """`done`, `dead`, or `cancelled` if the step was ended on purpose."""
        if states.step_interruption(self.detail_start):
            return "cancelled"
        return "done" if self.error is None else "dead"


class CandidateRow(Row, frozen=True):
    """A task for which another one may have been delegated."""

    serial: int
    task_id: str


class SaidResultRow(Row, frozen=True):
    """A result for a job's conversation. `output` may be cut off."""

    serial: int
    submitted_at: int
    worker: str
    ok: int
    output: str
    error: str | None
