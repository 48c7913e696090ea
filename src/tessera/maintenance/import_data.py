"""Import the data that agents share: records, objects and feeds.

Each importer reads what the store already has when it is created. `take` then checks one entry and adds it to
the plan, and `close` adds the writes that sum up the batch.

A version or feed item is added only if it directly follows the last one in the store. This keeps an import
from mixing two different histories that have the same name.

An entry is one line of an export file, and the `Plan` collects a transaction's writes. A head is the latest
version number of a record or object, or the latest position (cursor) in a feed.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import Final

from msgspec import UNSET
from msgspec.structs import replace

from tessera.access import grants
from tessera.core.canonical_json import canonical, json_text
from tessera.core.grouping import group_by
from tessera.core.limits import DESCRIPTION_BYTES_MAX, PAYLOAD_BYTES_MAX, RECORD_BYTES_MAX
from tessera.core.names import TOMBSTONES
from tessera.core.text.text_sizes import check_text_size
from tessera.data.files.blobs import Publication, Staged
from tessera.data.files.rows import BlobRow, BucketRow, ObjectRow
from tessera.data.recall import index
from tessera.data.records import versions
from tessera.data.records.rows import FeedRow, RecordRow
from tessera.maintenance.entries import (
    BUILT_IN_BUCKETS,
    BucketEntry,
    Entry,
    ErasedEntry,
    FeedHeadEntry,
    ItemEntry,
    ObjectEntry,
    RecordEntry,
    conflict_name,
)
from tessera.maintenance.import_plan import Conflict, LeftOut, Plan, instant, instant_or_none
from tessera.maintenance.rows import StoredVersion

_OTHER_FEED: Final = "the store already has a different feed with this name: import into a new store"
_ObjectName = tuple[str, str]  # bucket and key


class Records:
    """Imports records (versioned JSON documents) from one batch of export entries."""

    def __init__(self, plan: Plan, entries: Sequence[Entry]) -> None:
        self._plan = plan
        exported = [(item.store, item.key, item.version) for item in entries if isinstance(item, RecordEntry)]
        names = sorted({(store, key) for store, key, _ in exported})
        self._stored_heads = versions.latest_numbers(plan.tx, names) if names else {}
        self._erased = versions.read_erased(plan.tx, "record", set(names) - self._stored_heads.keys())
        hashes = {item.name_hash for item in entries if isinstance(item, ErasedEntry)}
        self._erased_hashes = versions.read_erased_by_hash(plan.tx, hashes)
        stored: list[StoredVersion] = (
            plan.tx.all("stored_versions", versions=json_text(exported)) if self._stored_heads else []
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
        head = self._latest[name].version if name in self._latest else self._stored_heads.get(name, 0)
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
            stored_head = self._stored_heads.get((store, key))
            if stored_head is None:
                plan.add("insert_record_head", row)
            else:
                plan.add("move_record_head", row, read_version=stored_head)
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


class Objects:
    """Imports buckets and their versioned files (objects) from one batch of export entries.

    The content of each version must already be stored as a blob.
    """

    def __init__(self, plan: Plan, entries: Sequence[Entry]) -> None:
        self._plan = plan
        tx = plan.tx
        objects = [entry for entry in entries if isinstance(entry, ObjectEntry)]
        names = {entry.bucket for entry in objects} | {
            entry.name for entry in entries if isinstance(entry, BucketEntry)
        }
        self._buckets: dict[str, BucketRow] = {
            name: row for name in sorted(names) if (row := tx.one("bucket_named", name=name))
        }
        self._stored_heads: dict[_ObjectName, ObjectRow] = {
            (name, key): row
            for name, key in sorted(
                {(entry.bucket, entry.key) for entry in objects if entry.bucket in self._buckets}
            )
            if (row := tx.one("object_head", bucket=self._buckets[name].bucket, key=key))
        }
        missing = {(entry.bucket, entry.key) for entry in objects} - self._stored_heads.keys()
        self._erased = versions.read_erased(tx, "object", missing)
        self._new: dict[_ObjectName, dict[int, ObjectRow]] = {}
        self._blobs: dict[str, BlobRow | None] = {
            sha256: tx.one("blob_named", sha256=sha256)
            for sha256 in sorted({entry.sha256 for entry in objects})
        }

    def take_bucket(self, entry: BucketEntry) -> bool:
        """Add a bucket to the import plan. Return False if the store already has the bucket."""
        plan = self._plan
        name = entry.name
        description = entry.description
        grants.require_store_scope(plan.caller)
        check_text_size(description, "description", DESCRIPTION_BYTES_MAX)
        stored = self._buckets.get(name)
        if stored is None:
            created_at = instant_or_none(entry.created_at, "created_at") or plan.tx.now
            plan.add("add_bucket", name=name, description=description, now=created_at)
            stored = BucketRow(0, name, description, 0, 0, created_at)  # it has no number or content yet
        elif stored.description == description:
            return False
        elif stored.description == BUILT_IN_BUCKETS.get(name) and stored.bucket:
            plan.add("describe_bucket", bucket=stored.bucket, description=description)
        else:
            raise LeftOut(
                "the bucket already exists with a different description, which was kept; "
                "this does not affect importing its objects"
            )
        self._buckets[name] = replace(stored, description=description)
        plan.record("bucket_defined", bucket=name)
        return True

    def take(self, entry: ObjectEntry) -> bool:
        """Add a version of an object to the import plan. Return False if the store already has it."""
        plan = self._plan
        name = (entry.bucket, entry.key)
        grants.require_store_scope(plan.caller)
        if entry.bucket not in self._buckets:
            raise LeftOut(f"bucket {entry.bucket} does not exist: define it first")
        blob = self._blobs[entry.sha256]
        if blob is None:
            raise LeftOut(
                f"the content of object version {entry.version} is missing: upload blob {entry.sha256} "
                "with `put_blob`, then import again"
            )
        created_at = instant(entry.created_at, "created_at")
        row = ObjectRow(entry.key, entry.version, blob.sha256, blob.size, entry.content_type, created_at)
        head = self._head(name)
        stored = self._version(name, row.version) if row.version <= head else None
        if conflict_name(entry) in plan.conflicts or stored not in (None, row):
            raise Conflict("the store already has a different object with this key: import into a new store")
        if stored is not None:
            return False
        if row.version <= head:
            raise LeftOut(
                "cannot add older versions to an object that already has newer ones; "
                "to keep them, import the file into an empty store instead"
            )
        if row.version <= self._erased.get(name, 0):
            raise LeftOut("the object was erased from this store: to recover it, import into a new store")
        if head and (row.version != head + 1 or entry.oldest):
            raise Conflict(
                f"cannot add version {row.version} of the object: the store is at version {head}, and "
                "the history would be incomplete; import the file into an empty store instead"
            )
        self._new.setdefault(name, {})[row.version] = row
        plan.add("import_object", row, bucket=entry.bucket)
        return True

    def _head(self, name: _ObjectName) -> int:
        if name in self._new:
            return max(self._new[name])
        return self._stored_heads[name].version if name in self._stored_heads else 0

    def _version(self, name: _ObjectName, version: int) -> ObjectRow | None:
        for row in (self._new.get(name, {}).get(version), self._stored_heads.get(name)):
            if row is not None and row.version == version:
                return row
        bucket = self._buckets[name[0]].bucket
        return self._plan.tx.one("object_version", bucket=bucket, key=name[1], version=version)

    def close(self) -> None:
        """Finish importing objects. Call this once all object entries have been read.

        It schedules updates to the bucket totals, the search index, and each object's latest version.
        """
        plan = self._plan
        objects: Counter[str] = Counter()
        sizes: Counter[str] = Counter()
        for (bucket, key), added in self._new.items():
            stored_head = self._stored_heads.get((bucket, key))
            row = added[max(added)]
            plan.add(
                "import_object_head",
                bucket=bucket,
                key=key,
                version=row.version,
                read_version=stored_head.version if stored_head else 0,
            )
            objects[bucket] += 1 if stored_head is None else 0
            sizes[bucket] += row.size - (stored_head.size if stored_head else 0)
            if stored_head is None:
                plan.count_removed("objects", bucket, min(added) - 1)
            stored = Publication(Staged(row.sha256, row.size), self._blobs[row.sha256])
            plan.then(
                partial(index.index_object, plan.tx, bucket, row, index.ends_of_publication(plan.tx, stored))
            )
        for bucket in sorted(objects):
            plan.add("import_bucket_totals", bucket=bucket, objects=objects[bucket], bytes=sizes[bucket])


@dataclass(slots=True)
class _Feed:
    """The items and latest position of one feed (an append-only stream) during an import."""

    read_head: int = 0  # its head in the store, before this batch
    head: int = 0
    last: int = 0  # the cursor of its last item
    updated_at: int = 0
    items: dict[int, tuple[int, int]] = field(default_factory=dict)  # time and size, by cursor


class Feeds:
    """Imports the items of feeds (append-only streams) from one batch of export entries."""

    def __init__(self, plan: Plan, entries: Sequence[Entry]) -> None:
        self._plan = plan
        feed_entries = [entry for entry in entries if isinstance(entry, ItemEntry | FeedHeadEntry)]
        self._feeds = {
            name: self._read(name, [entry.cursor for entry in group])
            for name, group in group_by(feed_entries, lambda entry: entry.feed).items()
        }

    def _read(self, name: str, cursors: list[int]) -> _Feed:
        row: FeedRow | None = self._plan.tx.one("feed_named", name=name)
        if row is None:
            return _Feed()
        stored = self._plan.tx.all("stored_items", feed=row.feed, cursors=json_text(cursors))
        items = {item.cursor: (item.published_at, item.size) for item in stored}
        return _Feed(row.head, row.head, max(items, default=0), row.updated_at, items)

    def take(self, entry: ItemEntry | FeedHeadEntry) -> bool:
        """Prepare to import one entry of a feed (an append-only stream).

        An `ItemEntry` appends an item. A `FeedHeadEntry` only sets where the feed's numbering continues.
        Returns False if the store already has the entry.
        """
        grants.require_store_scope(self._plan.caller)
        feed = self._feeds[entry.feed]
        if conflict_name(entry) in self._plan.conflicts:
            raise Conflict(_OTHER_FEED)
        if isinstance(entry, FeedHeadEntry):
            if feed.head >= entry.cursor:
                return False
            if not feed.last:
                raise LeftOut(
                    "cannot set the feed's next item number, because the store has no items in this feed: "
                    "import the items first"
                )
            self._advance(entry, entry.cursor)
            return True
        payload = canonical(entry.payload, "payload", PAYLOAD_BYTES_MAX)
        published_at = instant(entry.published_at, "published_at")
        identity = published_at, len(payload.encode())
        if feed.items.get(entry.cursor, identity) != identity:
            raise Conflict(_OTHER_FEED)
        if entry.cursor in feed.items:
            return False
        if entry.cursor <= feed.head:
            raise LeftOut(
                "cannot add old items to a feed that already has newer ones; "
                "import the file into an empty store instead"
            )
        self._advance(entry, entry.cursor - 1)
        self._plan.add(
            "add_feed_item", name=entry.feed, cursor=entry.cursor, payload=payload, now=published_at
        )
        feed.last = entry.cursor
        feed.updated_at = published_at
        feed.items[entry.cursor] = identity
        return True

    def _advance(self, entry: ItemEntry | FeedHeadEntry, unused_up_to: int) -> None:
        """Move a feed's latest item number forward to `entry.cursor`.

        Any skipped numbers up to `unused_up_to` are recorded as a gap, so that `tessera verify` does not
        report them as missing items.
        """
        feed = self._feeds[entry.feed]
        previous = entry.cursor - 1 if entry.follows is UNSET else entry.follows
        if previous not in (feed.last, feed.head):
            raise Conflict(
                "cannot append to the feed: the exported item numbers do not follow the last one in the "
                "store; import the file into an empty store instead"
            )
        if unused_up_to > feed.head:
            self._plan.add("set_meta", name=f"feed_gap {entry.feed}/{unused_up_to}", value=1)
        feed.head = entry.cursor

    def close(self) -> None:
        """Finish a batch of imported feed items. Call this once all have been added.

        Adds two writes to the batch for each changed feed: the feed's latest item number, and a
        `feed_published` event.
        """
        plan = self._plan
        for name, feed in self._feeds.items():
            if feed.head != feed.read_head:
                plan.add(
                    "import_feed",
                    name=name,
                    head=feed.head,
                    updated_at=feed.updated_at,
                    read_head=feed.read_head,
                )
                plan.record("feed_published", feed=name, cursor=feed.last)
