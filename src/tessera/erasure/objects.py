"""The `erase_objects` operation."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping

from tessera.access.grants import Caller, require_admin, require_store_scope
from tessera.access.guard import Guarded
from tessera.core.canonical_json import json_text
from tessera.core.errors import NotFound
from tessera.core.limits import (
    PAGE_MAX,
)
from tessera.core.runtime import Runtime
from tessera.data.recall import backfill, index
from tessera.erasure import blobs, versioned
from tessera.erasure.key_range import KeyRange
from tessera.erasure.models import ErasedKeys, EraseObjects
from tessera.erasure.rows import BlobUse, KeyTotals, VersionToErase
from tessera.storage.operations import Operation, ReadStep
from tessera.storage.port import Transaction


def erase_objects(request: EraseObjects, log: object = None) -> Operation[ErasedKeys]:
    """Erase objects, with all their versions, content and search index entries.

    Content that another object or a standalone blob has too stays, and is listed in `shared`. The keys are
    also blanked in the event log. While `more` is true, repeat the request with `next` as `after`.
    """
    keys = KeyRange.of("object", request.bucket, request)
    if request.dry_run:
        return (yield ReadStep(Guarded(_preview_objects), keys))
    return (yield from versioned._erase_keys(request, keys, _erase_object_page))


def _preview_objects(tx: Transaction, runtime: Runtime, caller: Caller, keys: KeyRange) -> ErasedKeys:
    bucket = _bucket_number(tx, caller, keys)
    totals: KeyTotals = tx.one("count_objects_to_erase", bucket=bucket, **keys.bounds)
    shared = tx.all("shared_blobs", bucket=bucket, limit=PAGE_MAX, **keys.bounds)
    return ErasedKeys(totals.keys, totals.versions, [row.value for row in shared])


def _erase_object_page(tx: Transaction, runtime: Runtime, caller: Caller, keys: KeyRange) -> ErasedKeys:
    bucket = _bucket_number(tx, caller, keys)
    page = versioned._read_versions(tx, "objects_to_erase", bucket=bucket, **keys.bounds)
    if not page:
        return ErasedKeys()
    last = {row.key: row.version for row in page}
    heads: list[VersionToErase] = tx.all("object_heads_to_erase", bucket=bucket, keys=json_text(list(last)))
    complete = {head.key: head.size for head in heads if head.version == last[head.key]}
    in_page = Counter(row.sha256 for row in page)
    uses: list[BlobUse] = tx.all(
        "blob_uses", hashes=json_text(sorted(in_page)), bucket=bucket, limit=len(page) + 1, **keys.bounds
    )
    unused = [blob for blob in uses if not blob.is_shared and blob.versions == in_page[blob.sha256]]
    is_indexing = backfill.lacks_entries(tx)
    runtime.reach("erase_objects.read")

    if complete:
        _remove_objects(tx, bucket, keys.place, complete)
    for key in last.keys() - complete:
        tx.write("remove_object_versions", bucket=bucket, key=key, version=last[key] + 1)
    if unused:
        blobs._remove_blobs(tx, unused)
    versioned._record_erasure(tx, caller, keys, page, is_indexing=is_indexing)
    runtime.reach("erase_objects.written")
    return ErasedKeys(len(complete), len(page), [blob.sha256 for blob in uses if blob.is_shared])


def _remove_objects(tx: Transaction, bucket: int, name: str, sizes: Mapping[str, int]) -> None:
    """Delete whole objects. `sizes` has the size of the latest version of each, by key."""
    keys = list(sizes)
    tx.write("erase_object_heads", bucket=bucket, keys=json_text(keys))
    tx.write("erase_objects", bucket=bucket, keys=json_text(keys))
    tx.write("change_bucket", bucket=bucket, objects=-len(keys), bytes=-sum(sizes.values()))
    index.remove(tx, index.IN_BUCKET, name, keys)


def _bucket_number(tx: Transaction, caller: Caller, keys: KeyRange) -> int:
    require_admin(caller)
    require_store_scope(caller)
    bucket = tx.one("bucket_named", name=keys.place)
    if bucket is None:
        raise NotFound("the bucket does not exist, so nothing was erased: check its name")
    return int(bucket.bucket)
