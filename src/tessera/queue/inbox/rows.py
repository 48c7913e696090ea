"""The row types of the inbox."""

from __future__ import annotations

from tessera.core.rows import Row


class InboxRow(Row, frozen=True):
    """A task that an application has committed. `payload` is its `TaskSpec` as JSON."""

    number: int
    task_id: str
    payload: str
    key_id: str | None
    created_at: int
    action: str | None
    problem: str | None
