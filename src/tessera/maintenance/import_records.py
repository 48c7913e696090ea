"""Import records (versioned JSON documents), including the tombstones of dead tasks.

A tombstone is a record that describes a task's failure, to warn agents about similar work.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial

from tessera.access import grants
from tessera.core.canonical_json import canonical, json_text
from tessera.core.limits import RECORD_BYTES_MAX
from tessera.core.names import TOMBSTONES
from tessera.data.recall import index
from tessera.data.records import erased_versions, versions
from tessera.data.records.rows import RecordRow
from tessera.maintenance.entries import Entry, ErasedEntry, RecordEntry
from tessera.maintenance.import_plan import Conflict, LeftOut, Plan, instant
from tessera.maintenance.rows import StoredVersion


class Records:
    """Imports records (versioned JSON documents) from one batch of export entries."""

    def __init__(self, plan: Plan, entries: Sequence[Entry]) -> None:
        self._plan = plan
        given = [(item.store, item.key, item.version) for item in entries if isinstance(item, RecordEntry)]
        names = sorted({(store, key) for store, key, _ in given})
        self._read = versions.latest_numbers(plan.tx, names) if names else {}
        self._erased = erased_versions.read(plan.tx, "record", set(names) - self._read.keys())
        hashes = {item.name_hash for item in entries if isinstance(item, ErasedEntry)}
        self._erased_hashes = erased_versions.read_hashed(plan.tx, hashes)
        stored: list[StoredVersion] = (
            plan.tx.all("stored_versions", versions=json_text(given)) if self._read else []
        )
        self._stored = {(item.store, item.key, item.version): (item.created_at, item.size) for item in stored}
        self._latest: dict[tuple[str, str], RecordRow] = {}

    def take(self, entry: RecordEntry) -> bool:
        """Add one version of a record to the import plan.

        Return False if the store already has that version, or had it until retention removed it.
        """
        grants.require_store_scope(self._plan.caller)
        versions.reject_reserved_store(entry.store)
        name = entry.store, entry.key
        value = canonical(entry.value, "value", RECORD_BYTES_MAX)
        row = RecordRow(*name, entry.version, value, instant(entry.created_at, "created_at"))
        head = self._latest[name].version if name in self._latest else self._read.get(name, 0)
        identity = row.created_at, len(value.encode())
        if (
            "/".join(name) in self._plan.conflicts
            or self._stored.get((*name, row.version), identity) != identity
        ):
            raise Conflict(
                "the store already has a different record with this key; "
                "import the file into an empty store instead"
            )
        if row.version <= head:
            return False
        if row.version <= self._erased.get(name, 0):
            raise LeftOut("the record was erased from this store: to recover it, import into a new store")
        if head and (row.version != head + 1 or entry.oldest):
            raise LeftOut(
                f"cannot add version {row.version} of the record: the store is at version {head}, and "
                "the history would be incomplete; import the file into an empty store instead"
            )
        if not head:
            self._plan.count_removed("records", row.store, row.version - 1)
        self._plan.add("insert_record", row)
        self._latest[name] = row
        self._stored[*name, row.version] = identity
        return True

    def take_erased(self, entry: ErasedEntry) -> bool:
        """Add an erased version number to the import plan. Return False if the store already has it."""
        grants.require_store_scope(self._plan.caller)
        if entry.version <= self._erased_hashes.get(entry.name_hash, 0):
            return False
        self._plan.add("save_erased_version", entry)
        self._erased_hashes[entry.name_hash] = entry.version
        return True

    def close(self) -> None:
        """Queue the final writes: each record's latest version number and search index entry.

        Call this after the last `take()`.
        """
        plan = self._plan
        for (store, key), row in self._latest.items():
            read = self._read.get((store, key))
            if read is None:
                plan.add("insert_record_head", row)
            else:
                plan.add("move_record_head", row, read_version=read)
            plan.then(partial(index.index_record, plan.tx, row))


def add_tombstone(plan: Plan, task_id: str, value: str, created_at: int, words: str) -> None:
    """Add a dead task's tombstone to the import plan.

    A tombstone is a searchable record of the failure, which warns agents who are about to try similar work.
    `words` holds search terms from the task's input.
    """
    row = RecordRow(TOMBSTONES, task_id, 1, value, created_at)
    plan.add("insert_record", row)
    plan.add("insert_record_head", row)
    plan.then(partial(index.index_record, plan.tx, row, words))
