"""Database rows for the search index and for reflexes (saved procedures)."""

from __future__ import annotations

from tessera.core.rows import Row


class NounRow(Row, frozen=True):
    """The search index's entry for a stored JSON record or file: its title and extracted text.

    For a file, `in_bucket` is 1 and `place` is its bucket. For a record, `in_bucket` is 0 and `place` is its
    record store.
    """

    in_bucket: int
    place: str
    key: str
    version: int
    size: int
    sha256: str
    title: str
    text: str


class FoundNoun(NounRow, frozen=True):
    """A search index entry that matches a query. A higher `rank` is a better match."""

    rank: float


class ReflexRow(Row, frozen=True):
    """An index entry for a reflex (a saved procedure) or a dead task.

    `key` is the reflex's key or the task's id. `text` is the normalized text to compare with queries.
    """

    key: str
    text: str


class VersionRow(Row, frozen=True):
    """One version of a stored JSON record or file."""

    version: int
    size: int
    created_at: int


class SliceRow(Row, frozen=True):
    """A byte range of a record's value, with the value's total size."""

    version: int
    size: int
    bytes: bytes


class UnindexedRow(Row, frozen=True):
    """A record or object that was stored before an upgrade and has not been indexed yet."""

    place: str
    key: str
    version: int
    size: int
