"""The row type of the inbox: the table into which applications insert tasks in their own transactions."""

from __future__ import annotations

from tessera.core.rows import Row


class InboxRow(Row, frozen=True):
    """A task that an application has committed. `payload` is its `TaskSpec` as JSON, without `layout`."""

    number: int
    task_id: str
    payload: str
    key_id: str | None
    created_at: int
    action: str | None  # what `delivery.py` does next: "enqueue", "fail" or "cancel"; None for nothing
    problem: str | None  # why the task cannot be enqueued, or what must be created first
    layout: str | None
