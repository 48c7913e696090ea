"""Row types returned by the statements in `statements.sql`."""

from __future__ import annotations

from tessera.core.rows import Row
from tessera.features.queue.rows import Member as Member


class Link(Row, frozen=True):
    """A link from a task (`waiter`) to one of its children or dependencies (`prerequisite`).

    Both fields are task serials (row numbers).
    """

    waiter: int
    prerequisite: int
    is_child: int


class SavedState(Row, frozen=True):
    """How many checkpoints, answers and recorded steps a task has saved for its next attempt.

    `inputs` counts the answers that the task received while it was waiting for input. `has_steps` is only a
    flag.
    """

    serial: int
    inputs: int
    checkpoints: int
    has_steps: int
    step_blobs: int


class LastOutput(Row, frozen=True):
    """The output of a task's last failure, or of one of its last steps."""

    serial: int
    output: str


class RecordedCall(Row, frozen=True):
    """A step or wait that a task has recorded."""

    serial: int
    name: str
    detail: str
