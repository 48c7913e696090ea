"""Row types returned by the statements in `statements.sql`."""

from __future__ import annotations

from tessera.core.rows import Row


class Member(Row, frozen=True):
    """One task of a lineage. `origin` is the serial of the lineage's first task."""

    origin: int
    serial: int
    task_id: str
    queue: int
    state: int
    updated_at: int
    dependencies: int


class Link(Row, frozen=True):
    """A task (`waiter`) and one of its children or dependencies (`prerequisite`), both by serial."""

    waiter: int
    prerequisite: int
    is_child: int


class SavedState(Row, frozen=True):
    """The number of resume inputs and checkpoints that a task has saved for its next attempt."""

    serial: int
    inputs: int
    checkpoints: int
