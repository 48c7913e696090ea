"""Row types for durable steps, returned by the statements in `statements.sql`.

A `serial` is a task's row number. A *doubt* is a recorded warning that a task's replay may have been inexact.
"""

from __future__ import annotations

from tessera.core.rows import Row


class StepRow(Row, frozen=True):
    """A recorded step. Its JSON columns are bytes, because corrupt data may not be valid UTF-8."""

    number: int
    attempt: int
    is_inherited: int
    recorded_at: int
    key: str
    name: str
    kind: str
    duration_seconds: float | None
    model: str | None
    input_tokens: int | None
    output_tokens: int | None
    cost_usd: float | None
    sha256: str
    error: str | None
    blobs: bytes
    detail: bytes
    output: bytes


class StepSize(Row, frozen=True):
    """A step's sequence number and its size in bytes."""

    number: int
    size: int


class StepBlobRow(Row, frozen=True):
    """A blob that holds part of a large step output. `is_used` is 1 once a recorded step refers to it."""

    serial: int
    sha256: str
    size: int
    upload: str | None
    is_used: int


class LastStep(StepRow, frozen=True):
    """A task's last step, with the task's serial."""

    serial: int


class GroupedChild(Row, frozen=True):
    """A child in a group. `step_size` is the size of the step that holds its exact result, if it has one."""

    origin: int
    original_id: str
    child: int
    step_size: int | None


class StepInput(Row, frozen=True):
    """The recorded input of a step."""

    number: int
    input: str


class DoubtRow(Row, frozen=True):
    """An internal step that records a doubt."""

    name: str
    output: str
    recorded_at: int


class OpenDoubt(Row, frozen=True):
    """A doubt that has not been dismissed. `problem` is its `output` without the step's name."""

    serial: int
    number: int
    kind: str
    problem: str
    output: str
    recorded_at: int


class DoubtCount(Row, frozen=True):
    """The tasks of one queue and kind that have a problem. `output` and `task_id` are examples."""

    queue: str
    kind: str
    problem: str
    tasks: int
    output: str
    task_id: str
    last_at: int
