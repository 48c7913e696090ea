"""Track and write the versions of records (JSON documents stored by key).

Also checks for reserved record stores, so that callers cannot forge Tessera's own records.
"""

from __future__ import annotations

from collections.abc import Sequence

from tessera.core.canonical_json import json_text
from tessera.core.errors import Forbidden
from tessera.core.models import raw
from tessera.core.names import REFLEXES, RESERVED_STORE_PREFIX, TOMBSTONES
from tessera.core.times.timestamps import rfc3339
from tessera.data.recall import index
from tessera.data.records import erased_versions
from tessera.data.records.models import RecordVersion
from tessera.data.records.rows import RecordHeadRow, RecordRow
from tessera.storage.port import Transaction

Name = tuple[str, str]  # a record's store and key


class LatestVersions:
    """The latest version number of each record that a batch writes.

    Attributes:
        read: The version numbers in the database before the batch.
        now: The version numbers after the writes that have been validated so far.
        erased: The last version numbers of the records that do not exist because they were erased.
    """

    def __init__(self, tx: Transaction, names: Sequence[Name]) -> None:
        self.read = latest_numbers(tx, names)
        self.now = dict(self.read)
        self.erased = erased_versions.read_erased(tx, "record", set(names) - self.read.keys())


def reject_reserved_store(store: str) -> None:
    """Raise `Forbidden` if the record store is reserved for Tessera's own use."""
    if store == TOMBSTONES or (store.startswith(RESERVED_STORE_PREFIX) and store != REFLEXES):
        raise Forbidden(f"the record store {store} is reserved for Tessera: choose another name")


def write(tx: Transaction, calls: Sequence[Sequence[RecordRow]], heads: LatestVersions) -> None:
    """Insert new record versions, in order. `calls` holds one list of rows per write request.

    Then update the search index and each record's latest version number.
    """
    tx.save_all("insert_record", [row for rows in calls for row in rows])
    latest = {
        (row.store, row.key): (row, bytes_max)
        for rows in calls
        for row, bytes_max in zip(rows, index.allowances(rows), strict=True)
    }
    for row, bytes_max in latest.values():
        index.index_record(tx, row, bytes_max=bytes_max)
    for (store, key), version in heads.now.items():
        read = heads.read.get((store, key))
        if read is None:
            tx.write("insert_record_head", store=store, key=key, version=version)
        elif read != version:
            tx.write("move_record_head", store=store, key=key, version=version, read_version=read)


def remove(tx: Transaction, store: str, keys: Sequence[str]) -> None:
    """Delete existing records, with all their versions and index entries."""
    index.remove(tx, index.IN_STORE, store, keys)
    tx.write("remove_records", store=store, keys=json_text(keys))
    tx.write("remove_record_heads", store=store, keys=json_text(keys))


def to_model(row: RecordRow) -> RecordVersion:
    """Convert a record's row to its response model."""
    return RecordVersion(
        store=row.store,
        key=row.key,
        version=row.version,
        value=raw(row.value),
        created_at=rfc3339(row.created_at),
    )


def latest_numbers(tx: Transaction, names: Sequence[Name]) -> dict[Name, int]:
    """Return the latest version number of each named record that exists."""
    if len(names) == 1:
        store, key = names[0]
        head: RecordHeadRow | None = tx.one("record_head", store=store, key=key)
        return {} if head is None else {names[0]: head.version}
    rows: list[RecordHeadRow] = tx.all("each_record_head", records=json_text(names))
    return {(row.store, row.key): row.version for row in rows}
