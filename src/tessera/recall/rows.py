"""Database rows for the search index and for reflexes (saved procedures)."""

from __future__ import annotations

from tessera.core.rows import Row


class NounRow(Row, frozen=True):
    """The search index's entry for a stored JSON record or file: its title and extracted text.

    `place` names the collection that holds the item: a bucket of files if `in_bucket` is 1, or a store of
    records if it is 0.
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
    """An entry in the advice search index: saved instructions, or a warning about a failed task.

    `key` is the key of the instructions, or the task's id. `text` is the normalized text to compare with
    queries.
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
    """A JSON record or file from an older version of Tessera that is not in the search index yet."""

    place: str
    key: str
    version: int
    size: int
