"""The `erase_records` operation."""

from __future__ import annotations

from tessera.access.grants import Caller, require_admin, require_store_scope
from tessera.access.guard import Guarded
from tessera.core.errors import InvalidState
from tessera.core.names import TOMBSTONES
from tessera.core.runtime import Runtime
from tessera.data.recall import backfill
from tessera.data.records import versions
from tessera.erasure import versioned
from tessera.erasure.key_range import KeyRange
from tessera.erasure.models import ErasedKeys, EraseRecords
from tessera.erasure.rows import KeyTotals
from tessera.queue.limits.shared_limits import require_admin_of_all_queues
from tessera.storage.operations import Operation, ReadStep
from tessera.storage.port import Transaction


def erase_records(request: EraseRecords, log: object = None) -> Operation[ErasedKeys]:
    """Erase records, with all their versions and search index entries.

    Their keys are also blanked in the event log. While `more` is true, repeat the request with `next` as
    `after`.
    """
    keys = KeyRange.of("record", request.store, request)
    if request.dry_run:
        return (yield ReadStep(Guarded(_preview_records), keys))
    return (yield from versioned._erase_keys(request, keys, _erase_record_page))


def _preview_records(tx: Transaction, runtime: Runtime, caller: Caller, keys: KeyRange) -> ErasedKeys:
    _check_record_erasure(tx, caller, keys)
    totals: KeyTotals = tx.one("count_records_to_erase", store=keys.place, **keys.bounds)
    return ErasedKeys(totals.keys, totals.versions)


def _erase_record_page(tx: Transaction, runtime: Runtime, caller: Caller, keys: KeyRange) -> ErasedKeys:
    _check_record_erasure(tx, caller, keys)
    store = keys.place
    page = versioned._read_versions(tx, "records_to_erase", store=store, **keys.bounds)
    if not page:
        return ErasedKeys()
    last = {row.key: row.version for row in page}
    heads = versions.latest_numbers(tx, [(store, key) for key in last])
    complete = [key for key, version in last.items() if heads.get((store, key)) == version]
    is_indexing = backfill.lacks_entries(tx)
    runtime.reach("erase_records.read")

    if complete:
        versions.remove(tx, store, complete)
    for key in last.keys() - complete:
        tx.write("remove_record_versions", store=store, key=key, version=last[key] + 1)
    versioned._record_erasure(tx, caller, keys, page, is_indexing=is_indexing)
    runtime.reach("erase_records.written")
    return ErasedKeys(len(complete), len(page))


def _check_record_erasure(tx: Transaction, caller: Caller, keys: KeyRange) -> None:
    require_admin(caller)
    require_store_scope(caller)
    if keys.place != TOMBSTONES:
        return
    require_admin_of_all_queues(caller, "erasing dead ends")
    if task := tx.one("dead_end_with_task", store=TOMBSTONES, **keys.bounds):
        raise InvalidState(f"the dead end belongs to task {task.value}, which still exists: erase the task")
