"""Database rows for records and feeds."""

from __future__ import annotations

from tessera.core.rows import Row


class RecordRow(Row, frozen=True):
    """One version of a record."""

    store: str
    key: str
    version: int
    value: str
    created_at: int


class RecordHeadRow(Row, frozen=True):
    """A record's latest version number."""

    store: str
    key: str
    version: int


class RecordSizeRow(Row, frozen=True):
    """A record's key, and the size of its value in bytes."""

    key: str
    size: int


class ErasedVersion(Row, frozen=True):
    """The last erased version of the record or object whose name has this hash."""

    name_hash: str
    version: int


class DeadEndOwner(Row, frozen=True):
    """The task that a dead end (a failure's record) describes. `has_task` is 0 if it was removed."""

    task_id: str
    has_task: int


class RecordVersionRow(Row, frozen=True):
    """One version of a record, with the size of its value in bytes."""

    version: int
    size: int
    created_at: int


class FeedRow(Row, frozen=True):
    """A feed (an append-only stream of JSON documents). `head` is the position of its latest item."""

    feed: int
    name: str
    head: int
    updated_at: int


class FeedExcerptRow(Row, frozen=True):
    """The start of a feed item's payload, and the size of the whole payload in bytes."""

    cursor: int
    excerpt: str
    size: int
    published_at: int

    @property
    def is_whole(self) -> bool:
        """True if the excerpt is the whole payload."""
        return len(self.excerpt.encode()) >= self.size


class FeedItemRow(Row, frozen=True):
    """One item of a feed."""

    cursor: int
    payload: str
    published_at: int
