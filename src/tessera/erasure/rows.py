"""Database rows for erasure."""

from __future__ import annotations

from tessera.core.rows import Row


class VersionToErase(Row, frozen=True):
    """One version of a record or object. `sha256` is empty for a record."""

    key: str
    version: int
    size: int
    sha256: str


class KeyTotals(Row, frozen=True):
    """The number of records or objects in a range of keys, and of their versions."""

    keys: int
    versions: int


class BlobUse(Row, frozen=True):
    """A blob of objects that are being erased.

    Attributes:
        versions: The object versions that have this content, counted up to a limit.
        is_shared: 1 if the blob stands alone, or an object that stays has this content.
    """

    sha256: str
    upload: str | None
    versions: int
    is_shared: int


class BlobHolder(Row, frozen=True):
    """A task that has a copy of a blob for one of its steps."""

    task_id: str
    state: int


class EventWithKeys(Row, frozen=True):
    """An event whose `data` names records or an object."""

    seq: int
    data: str


class QueueBlockers(Row, frozen=True):
    """What keeps a queue from being removed."""

    tasks: int
    schedule: str | None
    inbox: int


class Dependent(Row, frozen=True):
    """A parent or dependent of the task with the row id `serial`."""

    serial: int
    task_id: str
    state: int
