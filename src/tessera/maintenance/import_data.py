"""Import buckets and versions of objects. The bytes of a version must already be stored as a blob."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from functools import partial

from msgspec.structs import replace

from tessera.access import grants
from tessera.core.limits import DESCRIPTION_BYTES_MAX
from tessera.core.text.text_sizes import check_text_size
from tessera.data.files.rows import BlobRow, BucketRow, ObjectRow
from tessera.data.files.stored_blobs import Publication, Staged
from tessera.data.recall import file_ends, index
from tessera.data.records import erased_versions
from tessera.maintenance.entries import BUILT_IN_BUCKETS, BucketEntry, Entry, ObjectEntry, conflict_name
from tessera.maintenance.import_plan import Conflict, LeftOut, Plan, instant, instant_or_none

_ObjectName = tuple[str, str]  # bucket and key


class Objects:
    """Imports buckets and their versioned files (objects) from one batch of export entries."""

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
        self._read: dict[_ObjectName, ObjectRow] = {
            (name, key): row
            for name, key in sorted(
                {(entry.bucket, entry.key) for entry in objects if entry.bucket in self._buckets}
            )
            if (row := tx.one("object_head", bucket=self._buckets[name].bucket, key=key))
        }
        missing = {(entry.bucket, entry.key) for entry in objects} - self._read.keys()
        self._erased = erased_versions.read(tx, "object", missing)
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
            stored = BucketRow(0, name, description, 0, 0, created_at)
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
        return self._read[name].version if name in self._read else 0

    def _version(self, name: _ObjectName, version: int) -> ObjectRow | None:
        for row in (self._new.get(name, {}).get(version), self._read.get(name)):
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
        for (bucket, key), versions in self._new.items():
            read = self._read.get((bucket, key))
            row = versions[max(versions)]
            plan.add(
                "import_object_head",
                bucket=bucket,
                key=key,
                version=row.version,
                read_version=read.version if read else 0,
            )
            objects[bucket] += read is None
            sizes[bucket] += row.size - (read.size if read else 0)
            if read is None:
                plan.count_removed("objects", bucket, min(versions) - 1)
            stored = Publication(Staged(row.sha256, row.size), self._blobs[row.sha256])
            plan.then(
                partial(index.index_object, plan.tx, bucket, row, file_ends.of_publication(plan.tx, stored))
            )
        for bucket in sorted(objects):
            plan.add("import_bucket_totals", bucket=bucket, objects=objects[bucket], bytes=sizes[bucket])
