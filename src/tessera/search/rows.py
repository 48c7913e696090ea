"""Row types for the search's SQL statements. Texts are bytes, because damaged data may not be valid UTF-8."""

from __future__ import annotations

from tessera.core.rows import Row


class ItemKey(Row, frozen=True):
    """A result, note or feed item, with its size in bytes. The schema of `search_entries` has the details."""

    kind: int
    position: int
    owner: int
    size: int


class ItemRow(Row, frozen=True):
    """A result, note or feed item. `place` names its queue or feed, and later fields describe its task."""

    kind: int
    position: int
    owner: int
    ref: str
    place: str
    content: bytes | None
    serial: int | None
    task_id: str | None
    task_kind: str | None
    state: int | None
    workspace_id: str | None
    title: str | None
    brief: bytes | None
