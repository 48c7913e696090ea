"""The operations that erase records, objects and blobs.

Records and objects are erased in three stages:

1. Their versions are deleted oldest first, a page per transaction, so the store is consistent after every
   commit.
2. Their keys are blanked in the events that logged their writes. The event log has no index by key, so all of
   it is read, outside the writing transactions.
3. The deleted bytes are purged from the store's file (see `purging.py`).

A record is a versioned JSON document in a record store, and an object is a versioned file in a bucket. A blob
is content that is stored under its hash, either for objects or on its own ("stands alone").
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence
from types import SimpleNamespace
from typing import Final

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from tessera.access.grants import Caller, require_admin, require_admin_of_all_queues, require_store_scope
from tessera.access.guard import Guarded
from tessera.core import paging
from tessera.core.canonical_json import json_text
from tessera.core.errors import InvalidRequest, InvalidState, NotFound
from tessera.core.limits import ERASED_VERSIONS_PAGE, ERASURE_TRANSACTIONS_MAX, INTEGER_MAX, PAGE_MAX
from tessera.core.names import EVENT_NUMBER, TOMBSTONES
from tessera.core.runtime import Runtime
from tessera.core.states import ENDED
from tessera.core.text import text_sizes
from tessera.data.files.rows import BlobRow
from tessera.data.recall import index
from tessera.data.records import versions
from tessera.erasure import purging
from tessera.erasure.models import EraseBlob, ErasedBlob, ErasedKeys, EraseKeys, EraseObjects, EraseRecords
from tessera.erasure.rows import BlobHolder, BlobUse, EventWithKeys, KeyTotals, VersionToErase
from tessera.storage.operations import Operation, ReadStep, VerbStep
from tessera.storage.port import Transaction, Verb

BLOB_HOLDERS_LISTED: Final = 100
ERASED_BYTES_PAGE: Final = 4 << 20  # per transaction, unless one version is larger
ERASURE_EVENTS_SCANNED: Final = 20_000  # per read
ERASURE_EVENTS_PAGE: Final = 100  # rewritten per transaction


class KeyRange(Struct, frozen=True):
    """The keys from `first` up to but excluding `beyond`, in the record store or bucket `place`."""

    kind: versions.Kind
    place: str
    first: str
    beyond: str

    @classmethod
    def of(cls, kind: versions.Kind, place: str, request: EraseKeys) -> KeyRange:
        """Return the range that a request selects, or raise `InvalidRequest`."""
        if sum(map(bool, (request.key, request.prefix, request.all_keys))) != 1:
            raise InvalidRequest("specify exactly one of key, prefix and all_keys")
        if request.key:
            return cls(kind, place, request.key, f"{request.key} ")  # a space precedes every key character
        prefix = request.prefix or ""
        return cls(kind, place, prefix, paging.prefix_end(prefix))

    @property
    def bounds(self) -> dict[str, str]:
        """The parameters of a statement that reads the range."""
        return {"first": self.first, "beyond": self.beyond}

    def includes(self, place: str, key: str) -> bool:
        """Return True if a key of a record store or bucket is in the range."""
        return place == self.place and self.first <= key < self.beyond


def erase_records(request: EraseRecords, log: object = None) -> Operation[ErasedKeys]:
    """Erase records, with all their versions and search index entries.

    Their keys are also blanked in the event log. While `more` is true, repeat the request with `next` as
    `after`.
    """
    keys = KeyRange.of("record", request.store, request)
    if request.dry_run:
        return (yield ReadStep(Guarded(_preview_records), keys))
    return (yield from _erase_keys(request, keys, _erase_record_page))


def _preview_records(tx: Transaction, runtime: Runtime, caller: Caller, keys: KeyRange) -> ErasedKeys:
    _check_record_erasure(tx, caller, keys)
    totals: KeyTotals = tx.one("count_records_to_erase", store=keys.place, **keys.bounds)
    return ErasedKeys(totals.keys, totals.versions)


def _erase_record_page(tx: Transaction, runtime: Runtime, caller: Caller, keys: KeyRange) -> ErasedKeys:
    _check_record_erasure(tx, caller, keys)
    store = keys.place
    page = _read_versions(tx, "records_to_erase", store=store, **keys.bounds)
    if not page:
        return ErasedKeys()
    last_version_in_page = {row.key: row.version for row in page}
    latest_versions = versions.latest_numbers(tx, [(store, key) for key in last_version_in_page])
    fully_erased = [
        key for key, version in last_version_in_page.items() if latest_versions.get((store, key)) == version
    ]
    is_indexing = index.lacks_entries(tx)
    runtime.crash_point("erase_records.read")

    if fully_erased:
        versions.remove(tx, store, fully_erased)
    for key in last_version_in_page.keys() - fully_erased:
        tx.write("remove_record_versions", store=store, key=key, version=last_version_in_page[key] + 1)
    _record_erasure(tx, caller, keys, page, is_indexing=is_indexing)
    runtime.crash_point("erase_records.written")
    return ErasedKeys(len(fully_erased), len(page))


def _check_record_erasure(tx: Transaction, caller: Caller, keys: KeyRange) -> None:
    require_admin(caller)
    require_store_scope(caller)
    if keys.place != TOMBSTONES:
        return
    require_admin_of_all_queues(caller, "erasing dead ends")
    if task := tx.one("dead_end_with_task", store=TOMBSTONES, **keys.bounds):
        raise InvalidState(f"the dead end belongs to task {task.value}, which still exists: erase the task")


def erase_objects(request: EraseObjects, log: object = None) -> Operation[ErasedKeys]:
    """Erase objects, with all their versions, content and search index entries.

    Content that another object or a standalone blob has too stays, and is listed in `shared`. The keys are
    also blanked in the event log. While `more` is true, repeat the request with `next` as `after`.
    """
    keys = KeyRange.of("object", request.bucket, request)
    if request.dry_run:
        return (yield ReadStep(Guarded(_preview_objects), keys))
    return (yield from _erase_keys(request, keys, _erase_object_page))


def _preview_objects(tx: Transaction, runtime: Runtime, caller: Caller, keys: KeyRange) -> ErasedKeys:
    bucket = _bucket_number(tx, caller, keys)
    totals: KeyTotals = tx.one("count_objects_to_erase", bucket=bucket, **keys.bounds)
    shared = tx.all("shared_blobs", bucket=bucket, limit=PAGE_MAX, **keys.bounds)
    return ErasedKeys(totals.keys, totals.versions, [row.value for row in shared])


def _erase_object_page(tx: Transaction, runtime: Runtime, caller: Caller, keys: KeyRange) -> ErasedKeys:
    bucket = _bucket_number(tx, caller, keys)
    page = _read_versions(tx, "objects_to_erase", bucket=bucket, **keys.bounds)
    if not page:
        return ErasedKeys()
    last_version_in_page = {row.key: row.version for row in page}
    latest_versions: list[VersionToErase] = tx.all(
        "object_heads_to_erase", bucket=bucket, keys=json_text(list(last_version_in_page))
    )
    fully_erased = {
        head.key: head.size for head in latest_versions if head.version == last_version_in_page[head.key]
    }
    uses_in_page = Counter(row.sha256 for row in page)
    uses: list[BlobUse] = tx.all(
        "blob_uses", hashes=json_text(sorted(uses_in_page)), bucket=bucket, limit=len(page) + 1, **keys.bounds
    )
    unused = [blob for blob in uses if not blob.is_shared and blob.versions == uses_in_page[blob.sha256]]
    is_indexing = index.lacks_entries(tx)
    runtime.crash_point("erase_objects.read")

    if fully_erased:
        _remove_objects(tx, bucket, keys.place, fully_erased)
    for key in last_version_in_page.keys() - fully_erased:
        tx.write("remove_object_versions", bucket=bucket, key=key, version=last_version_in_page[key] + 1)
    if unused:
        _remove_blobs(tx, unused)
    _record_erasure(tx, caller, keys, page, is_indexing=is_indexing)
    runtime.crash_point("erase_objects.written")
    return ErasedKeys(len(fully_erased), len(page), [blob.sha256 for blob in uses if blob.is_shared])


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


def erase_blob(request: EraseBlob, log: object = None) -> Operation[ErasedBlob]:
    """Erase a blob, unless a step of an unfinished task has the same content.

    If objects or finished tasks have the content too, it stays until they are erased, and the response lists
    them. Repeat the request while `more` is true.
    """
    step = ReadStep if request.dry_run else VerbStep
    response: ErasedBlob = yield step(Guarded(_erase_blob), request)
    return (yield from purging.finish(request, response))


def _remove_blobs(tx: Transaction, unused: Sequence[BlobRow | BlobUse]) -> None:
    """Delete blobs that no object uses, with their chunks."""
    tx.write("erase_blobs", hashes=json_text([blob.sha256 for blob in unused]))
    uploads = [blob.upload for blob in unused if blob.upload is not None]
    tx.save_any("erase_chunks", [SimpleNamespace(uploads=json_text(uploads))])


def _erase_blob(tx: Transaction, runtime: Runtime, caller: Caller, request: EraseBlob) -> ErasedBlob:
    require_admin(caller)
    require_store_scope(caller)
    blob: BlobRow | None = tx.one("blob_named", sha256=request.sha256)
    objects = tx.all("objects_with_blob", sha256=request.sha256, limit=BLOB_HOLDERS_LISTED)
    tasks: list[BlobHolder] = tx.all("tasks_with_blob", sha256=request.sha256, limit=BLOB_HOLDERS_LISTED)
    if tasks and tasks[0].state not in ENDED:  # unfinished tasks are listed first
        raise InvalidState(
            f"a step of the unfinished task {tasks[0].task_id} needs this content: "
            "wait for the task or cancel it, and then erase the task"
        )
    response = ErasedBlob(blob is not None, [row.value for row in objects], [row.task_id for row in tasks])
    if request.dry_run or blob is None or (objects and not blob.stands_alone):
        return response
    runtime.crash_point("erase_blob.read")

    if objects:
        tx.write("release_blob", sha256=blob.sha256)
    else:
        _remove_blobs(tx, [blob])
    caller.record(tx, "removed", what="blobs", number=1, erased=True)
    runtime.crash_point("erase_blob.written")
    return response


def _erase_keys(request: EraseKeys, keys: KeyRange, erase_page: Verb) -> Operation[ErasedKeys]:
    """Run `erase_page` until it finds nothing, blank the keys in the event log, and purge."""
    total = ErasedKeys()
    for _ in range(ERASURE_TRANSACTIONS_MAX):
        page: ErasedKeys = yield VerbStep(Guarded(erase_page), keys)
        if not page.versions:
            after, more = yield from _blank_event_keys(keys, request.after)
            return (yield from purging.finish(request, replace(total, next=after, more=more)))
        total = total.plus(page)
    return replace(total, more=True)


def _read_versions(tx: Transaction, statement: str, **params: object) -> list[VersionToErase]:
    """Return as many versions as one transaction may delete."""
    rows: list[VersionToErase] = tx.all(statement, limit=ERASED_VERSIONS_PAGE, **params)
    return rows[: text_sizes.fitting((row.size for row in rows), ERASED_BYTES_PAGE)]


def _record_erasure(
    tx: Transaction, caller: Caller, keys: KeyRange, page: Sequence[VersionToErase], *, is_indexing: bool
) -> None:
    """Reserve the erased version numbers, log the erasure, and reset the cursors that could hold a key."""
    what = f"{keys.kind}s"
    versions.save_erased(tx, keys.kind, keys.place, {row.key: row.version for row in page})
    caller.record(tx, "removed", what=what, number=len(page), name=keys.place, erased=True)
    tx.save_any("forget_sweep_key", [SimpleNamespace(what=what, name=keys.place, **keys.bounds)])
    if is_indexing:
        index.restart_backfill(tx)


class _EventScan(msgspec.Struct, frozen=True):
    """The part of the event log that follows `after`, up to `until`."""

    keys: KeyRange
    after: int
    until: int = INTEGER_MAX


def _blank_event_keys(keys: KeyRange, after: int) -> Operation[tuple[int, bool]]:
    """Blank `keys` in some events that follow `after`. Return where to continue, and whether any are left."""
    for _ in range(ERASURE_TRANSACTIONS_MAX):
        until, events = yield ReadStep(Guarded(_search_events), _EventScan(keys, after))
        if events:
            yield VerbStep(Guarded(_rewrite_events), _EventScan(keys, events[0].seq - 1, events[-1].seq))
        if until == INTEGER_MAX:
            return after, False
        after = until
    return after, True


def _search_events(
    tx: Transaction, runtime: Runtime, caller: Caller, scan: _EventScan
) -> tuple[int, list[EventWithKeys]]:
    """Return how far the log was searched, and the events that name one of the keys."""
    if end := tx.one("event_window_end", after=scan.after, events=ERASURE_EVENTS_SCANNED):
        scan = replace(scan, until=end.value)
    events = _candidate_events(tx, scan)
    until = events[-1].seq if len(events) == ERASURE_EVENTS_PAGE else scan.until
    return until, [event for event in events if _blanked(event.data, scan.keys) != event.data]


def _rewrite_events(tx: Transaction, runtime: Runtime, caller: Caller, scan: _EventScan) -> None:
    rows = [
        SimpleNamespace(seq=event.seq, before=event.data, data=_blanked(event.data, scan.keys))
        for event in _candidate_events(tx, scan)
    ]
    runtime.crash_point("blank_event_keys.read")

    if rows:
        tx.save_all("replace_event_keys", rows)
    runtime.crash_point("blank_event_keys.written")


def _candidate_events(tx: Transaction, scan: _EventScan) -> list[EventWithKeys]:
    return tx.all(
        "events_with_keys",
        after=scan.after,
        until=scan.until,
        type=EVENT_NUMBER["records_written" if scan.keys.kind == "record" else "object_stored"],
        text=f'"key":"{scan.keys.first}',
        limit=ERASURE_EVENTS_PAGE,
    )


def _blanked(text: str, keys: KeyRange) -> str:
    """Return an event's JSON data with the keys in the range replaced by empty strings."""
    data = msgspec.json.decode(text)
    entries, place_field = (data["records"], "store") if keys.kind == "record" else ([data], "bucket")
    for entry in entries:
        if keys.includes(entry[place_field], entry["key"]):
            entry["key"] = ""
    return json_text(data)
