"""Database rows for the search index and for reflexes (saved procedures).

An indexed record or file is a *noun*. A *tombstone* is the record that describes a task that failed for good.
"""

from __future__ import annotations

from tessera.core.rows import Row


class NounRow(Row, frozen=True):
    """A row of the search index: the title and text of one stored file or JSON record.

    For a file, `in_bucket` is 1 and `place` is the name of its bucket. For a record, `in_bucket` is 0 and
    `place` is the name of its collection.
    """

    in_bucket: int
    place: str
    key: str
    version: int
    size: int
    sha256: str
    title: str
    text: str


class NounKeys(Row, frozen=True):
    """Several entries of the search index in one record store or bucket. `keys` is a JSON array."""

    in_bucket: int
    place: str
    keys: str


class Candidate(Row, frozen=True):
    """An entry that the index proposes, with the size of its text. `is_own` is 1 if Tessera wrote it."""

    noun: int
    size: int
    is_own: int


class FoundNoun(NounRow, frozen=True):
    """A stored record or file (a "noun") that may match a search, with its value if it is a tombstone."""

    tombstone: bytes | None


class BriefStart(Row, frozen=True):
    """The first bytes of a task's input, and the task's title."""

    bytes: bytes
    title: str | None


class ReflexRow(Row, frozen=True):
    """A search hit on a reflex (a saved procedure) or on a failed task.

    Attributes:
        key: The key under which the reflex is stored, or the id of the failed task.
        text: The normalized text that queries are compared with.
    """

    key: str
    text: str


class VersionRow(Row, frozen=True):
    """One version of a stored JSON record or file."""

    version: int
    size: int
    created_at: int


class NamedFileRow(Row, frozen=True):
    """The latest version of an object, or a blob. A blob's `bucket` is empty, and its `key` is its hash."""

    bucket: str
    key: str
    size: int


class SliceRow(Row, frozen=True):
    """A byte range of a record's value, with the value's total size."""

    version: int
    size: int
    bytes: bytes


class UnindexedRow(Row, frozen=True):
    """A JSON record or file whose entry in the search index is missing or incomplete."""

    in_bucket: int
    place: str
    key: str
    version: int
    size: int
