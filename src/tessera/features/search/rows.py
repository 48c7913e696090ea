"""Row types for the search's SQL statements. Texts are bytes, because damaged data may not be valid UTF-8."""

from __future__ import annotations

from tessera.core.rows import Row


class SizesRow(Row, frozen=True):
    """The next items of a queue or feed. `items` is a JSON array of `[position, size in bytes]` pairs."""

    owner: int
    items: str


class ItemRow(Row, frozen=True):
    """A result, note or feed item. `place` names its queue or feed, and later fields describe its task."""

    position: int
    ref: str
    place: str
    content: bytes | None
    serial: int | None
    task_id: str | None
    task_kind: str | None
    title: str | None
    brief: bytes | None
