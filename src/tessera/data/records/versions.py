"""Track and check the version numbers of records and objects.

Writes are compare-and-set. Some record stores are reserved, so that callers cannot forge Tessera's own
records.

The last version of an erased key is remembered. If the key is written again, it continues from there, so that
a writer who read the erased data cannot replace the new data. Only a hash of the key is stored.

Why: docs/decisions/files-and-search.md#erased-versions-stay-used
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterable, Mapping, Sequence
from typing import Literal

from tessera.core.canonical_json import json_text
from tessera.core.errors import Forbidden, VersionConflict
from tessera.core.models import raw
from tessera.core.names import REFLEXES, RESERVED_STORE_PREFIX, TOMBSTONES
from tessera.core.timestamps import rfc3339
from tessera.data.recall import index
from tessera.data.records.models import RecordVersion
from tessera.data.records.rows import ErasedVersion, RecordHeadRow, RecordRow
from tessera.storage.port import Transaction

Name = tuple[str, str]  # a record's store and key
Kind = Literal["record", "object"]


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
        self.erased = read_erased(tx, "record", set(names) - self.read.keys())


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


def read_erased(tx: Transaction, kind: Kind, names: Iterable[Name]) -> dict[Name, int]:
    """Return the last erased version of those `names` that have one."""
    by_hash = {hashed_name(kind, name): name for name in names}
    return {by_hash[name_hash]: version for name_hash, version in read_erased_by_hash(tx, by_hash).items()}


def read_erased_by_hash(tx: Transaction, hashes: Iterable[str]) -> dict[str, int]:
    """Return the last erased version of those hashed names that have one."""
    wanted = sorted(hashes)
    rows: list[ErasedVersion] = tx.all("erased_versions", hashes=json_text(wanted)) if wanted else []
    return {row.name_hash: row.version for row in rows}


def save_erased(tx: Transaction, kind: Kind, place: str, last: Mapping[str, int]) -> None:
    """Record the `last` erased version of keys in a record store or bucket."""
    rows = [ErasedVersion(hashed_name(kind, (place, key)), version) for key, version in last.items()]
    tx.save_all("save_erased_version", rows)


def hashed_name(kind: Kind, name: Name) -> str:
    """Return the hash under which a name's last erased version is stored."""
    return hashlib.sha256("/".join((kind, *name)).encode()).hexdigest()


def next_version(current: int | None, expected: int | None, what: str, erased: int = 0) -> int:
    """Return the next version number, or raise `VersionConflict` if `current` differs from `expected`.

    A version of None means that the item does not exist yet. `what` names the item in the error message.
    A new item continues after `erased`, the last version of an erased item with the same key.
    """
    if current != expected:
        state = "does not exist" if current is None else f"is at version {current}"
        cause = (
            f"but the write was for a new {what}: to replace it, pass that number as the expected version"
            if expected is None
            else f"but the write expected version {expected}: check the current version, then retry"
        )
        raise VersionConflict(f"the {what} {state}, {cause}", current_version=current)
    return erased + 1 if current is None else current + 1
