"""The stages that erasing records and erasing objects share.

Versions are deleted oldest first, a page per transaction, so the store is consistent after every commit.
"""

from __future__ import annotations

from collections.abc import Sequence
from types import SimpleNamespace
from typing import Final

from msgspec.structs import replace

from tessera.access.grants import Caller
from tessera.access.guard import Guarded
from tessera.core.limits import ERASED_VERSIONS_PAGE, ERASURE_TRANSACTIONS_MAX
from tessera.core.text import text_sizes
from tessera.data.recall import backfill
from tessera.data.records import erased_versions
from tessera.erasure import purging, stored_data
from tessera.erasure.key_range import KeyRange
from tessera.erasure.models import ErasedKeys, EraseKeys
from tessera.erasure.rows import VersionToErase
from tessera.storage.operations import Operation, VerbStep
from tessera.storage.port import Transaction, Verb

ERASED_BYTES_PAGE: Final = 4 << 20  # per transaction, unless one version is larger


def _erase_keys(request: EraseKeys, keys: KeyRange, erase_page: Verb) -> Operation[ErasedKeys]:
    """Run `erase_page` until it finds nothing, blank the keys in the event log, and purge."""
    total = ErasedKeys()
    for _ in range(ERASURE_TRANSACTIONS_MAX):
        page: ErasedKeys = yield VerbStep(Guarded(erase_page), keys)
        if not page.versions:
            after, more = yield from stored_data._blank_event_keys(keys, request.after)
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
    erased_versions.save(tx, keys.kind, keys.place, {row.key: row.version for row in page})
    caller.record(tx, "removed", what=what, number=len(page), name=keys.place, erased=True)
    tx.save_any("forget_sweep_key", [SimpleNamespace(what=what, name=keys.place, **keys.bounds)])
    if is_indexing:
        backfill.restart(tx)
