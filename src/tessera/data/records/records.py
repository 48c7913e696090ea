"""Operations on records: versioned JSON documents that are updated by compare-and-set.

All writes go through the `puts()` function, which handles one record or many.

A record's *head* is its latest version number. A *dead end* is the record of a failed task, which only
callers with access to that task's queue may read.
"""

from __future__ import annotations

from collections.abc import Sequence

from tessera.access.grants import Caller, require_store_scope
from tessera.core import paging
from tessera.core.batch_outcomes import only, result_or_error
from tessera.core.canonical_json import canonical
from tessera.core.errors import NotFound, TesseraError
from tessera.core.limits import DETAIL_CHARS_MAX, PAGE_BYTES_MAX, RECORD_BYTES_MAX
from tessera.core.models import ListNames
from tessera.core.paging import page_of
from tessera.core.runtime import Runtime
from tessera.core.text import text_sizes
from tessera.data.records import dead_ends, versions
from tessera.data.records.models import (
    History,
    ListRecords,
    PutRecord,
    PutRecords,
    RecordRef,
    Records,
    RecordVersion,
    RecordVersions,
    Stores,
    Written,
)
from tessera.data.records.rows import RecordRow
from tessera.data.records.versions import LatestVersions
from tessera.storage.port import Transaction


def puts(
    tx: Transaction, runtime: Runtime, requests: Sequence[tuple[Caller, PutRecord | PutRecords]]
) -> list[RecordVersion | Written | TesseraError]:
    """Apply the writes of several callers in order, and return a result or an error for each caller.

    Each caller's writes are atomic. A caller sees the writes of the callers before it. One caller's error
    does not affect the other callers.
    """
    heads = LatestVersions(
        tx, [(write.store, write.key) for _, request in requests for write in _writes(request)]
    )
    decided = [result_or_error(_prepare, tx, caller, request, heads) for caller, request in requests]
    written = [rows for rows in decided if isinstance(rows, list)]
    runtime.crash_point("put_record.read")

    if written:
        versions.write(tx, written, heads)
    for (caller, _), rows in zip(requests, decided, strict=True):
        if isinstance(rows, list):
            named = [{"store": row.store, "key": row.key, "version": row.version} for row in rows]
            caller.record(tx, "records_written", records=named)
    runtime.crash_point("put_record.written")
    return [
        _response(request, outcome) if isinstance(outcome, list) else outcome
        for (_, request), outcome in zip(requests, decided, strict=True)
    ]


def put_record(tx: Transaction, runtime: Runtime, caller: Caller, request: PutRecord) -> RecordVersion:
    """Create a record, or write its next version if `expected_version` is the current version.

    If the versions differ, fails with `version_conflict`, which reports the current version.
    """
    return only(puts(tx, runtime, [(caller, request)]))


def put_records(tx: Transaction, runtime: Runtime, caller: Caller, request: PutRecords) -> Written:
    """Write several records atomically, in one or more record stores.

    Later writes in the batch see earlier ones. An error identifies the failed write by its zero-based index.
    """
    return only(puts(tx, runtime, [(caller, request)]))


def get_record(tx: Transaction, runtime: Runtime, caller: Caller, request: RecordRef) -> RecordVersion:
    """Return a record's latest version, or the given version."""
    require_store_scope(caller)
    return versions.to_model(_require_record(tx, caller, request.store, request.key, request.version))


def record_history(tx: Transaction, runtime: Runtime, caller: Caller, request: RecordVersions) -> History:
    """List a record's versions, oldest first. A page may be shorter than `limit` if the values are large."""
    require_store_scope(caller)
    _require_record(tx, caller, request.store, request.key, version=None)
    params = dict(store=request.store, key=request.key, after=request.after)
    page, more = _page(tx, "record_versions", "record_versions_sizes", request.limit, **params)
    return History(versions=[versions.to_model(row) for row in page], next=page[-1].version if more else None)


def stores(tx: Transaction, runtime: Runtime, caller: Caller, request: ListNames) -> Stores:
    """List the record stores that contain records, sorted by name."""
    require_store_scope(caller)
    rows = tx.all("stores_page", after=request.after or "", limit=request.limit + 1)
    page, after = page_of(rows, request.limit, "value")
    return Stores(stores=[row.value for row in page], next=after)


def list_records(tx: Transaction, runtime: Runtime, caller: Caller, request: ListRecords) -> Records:
    """List the latest version of each record in a record store, sorted by key.

    A key prefix can filter the list. A page may be shorter than `limit` if the values are large. Use `next`
    to check for more.
    """
    require_store_scope(caller)
    if dead_ends.is_filtered(caller, request.store):
        page, more = dead_ends.page(tx, caller, request)
    else:
        params = dict(store=request.store, **paging.prefix_page(request.prefix, request.after))
        page, more = _page(tx, "records_page", "records_page_sizes", request.limit, **params)
    return Records(records=[versions.to_model(row) for row in page], next=page[-1].key if more else None)


def _prepare(
    tx: Transaction, caller: Caller, request: PutRecord | PutRecords, heads: LatestVersions
) -> list[RecordRow]:
    """Validate the record writes in `request` and return the rows to insert."""
    require_store_scope(caller)
    rows = []
    staged: dict[versions.Name, int] = {}  # merged into `heads` after every write has passed
    for index, write in enumerate(_writes(request)):
        try:
            name = (write.store, write.key)
            row = _row(tx, write, staged.get(name, heads.now.get(name)), heads.erased.get(name, 0))
        except TesseraError as error:
            if isinstance(request, PutRecord):
                raise
            detail = f"writes[{index}]: {error.detail}"[:DETAIL_CHARS_MAX]
            raise type(error)(detail, **error.extra) from error
        staged[name] = row.version
        rows.append(row)
    heads.now |= staged
    return rows


def _row(tx: Transaction, write: PutRecord, current: int | None, erased: int) -> RecordRow:
    versions.reject_reserved_store(write.store)
    value = canonical(write.value, "value", RECORD_BYTES_MAX)
    version = versions.next_version(current, write.expected_version, "record", erased)
    return RecordRow(write.store, write.key, version, value, tx.now)


def _writes(request: PutRecord | PutRecords) -> Sequence[PutRecord]:
    return [request] if isinstance(request, PutRecord) else request.writes


def _response(request: PutRecord | PutRecords, rows: list[RecordRow]) -> RecordVersion | Written:
    shown = [versions.to_model(row) for row in rows]
    return shown[0] if isinstance(request, PutRecord) else Written(records=shown)


def _require_record(tx: Transaction, caller: Caller, store: str, key: str, version: int | None) -> RecordRow:
    row: RecordRow | None
    if version is None:
        row = tx.one("record_latest", store=store, key=key)
    else:
        row = tx.one("record_version", store=store, key=key, version=version)
    if row is None or dead_ends.is_hidden(tx, caller, store, key):
        raise NotFound(f"the record{'' if version is None else ' version'} does not exist")
    return row


def _page(
    tx: Transaction, rows_statement: str, sizes_statement: str, limit: int, **params: object
) -> tuple[list[RecordRow], bool]:
    """Return one page of records, and whether more follow.

    A page holds at most `limit` records and is also capped at `PAGE_BYTES_MAX`. Records that do not fit are
    never loaded.
    """
    sizes = [row.value for row in tx.all(sizes_statement, limit=limit + 1, **params)]
    count = text_sizes.fitting(sizes[:limit], PAGE_BYTES_MAX)
    return tx.all(rows_statement, limit=count, **params), count < len(sizes)
