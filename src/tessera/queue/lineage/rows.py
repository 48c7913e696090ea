"""Row types for requeuing tasks, returned by the statements in `statements.sql`.

A `serial` is a task's row number.
"""

from __future__ import annotations

from tessera.core.rows import Row


class Link(Row, frozen=True):
    """A link from a task (`waiter`) to one of its children or dependencies (`prerequisite`).

    Both fields are task serials (row numbers).
    """

    waiter: int
    prerequisite: int
    is_child: int


class SavedState(Row, frozen=True):
    """How many answers a task received while it was waiting for input, and whether it has recorded steps."""

    serial: int
    inputs: int
    has_steps: int


class LastOutput(Row, frozen=True):
    """The output of a task's last failure, or of one of its last steps."""

    serial: int
    output: str


class RecordedCall(Row, frozen=True):
    """A step or wait that a task has recorded."""

    serial: int
    name: str
    detail: str
