"""Decide which dead ends (the tombstones of dead tasks) a caller may read.

Other records are shared by all queues. A tombstone quotes its task's error, so it belongs to the task's
queue. The queue is read from the tombstone, which can outlive the task.

Why: docs/decisions/keys.md#dead-ends-belong-to-their-queue
"""

from __future__ import annotations

from tessera.access.grants import Caller
from tessera.core.canonical_json import json_text
from tessera.core.limits import PAGE_BYTES_MAX
from tessera.core.names import TOMBSTONES
from tessera.core.operations import key_prefixes
from tessera.core.text import text_sizes
from tessera.data.records.models import ListRecords
from tessera.data.records.rows import RecordRow, RecordSizeRow
from tessera.storage.port import Transaction


def queues_of(caller: Caller) -> str | None:
    """Return the names of the queues whose dead ends the caller may read as a JSON array, or None for all."""
    return None if caller.queues is None else json_text(sorted(caller.queues))


def is_filtered(caller: Caller, store: str) -> bool:
    """Return True if the caller may read only some of a record store."""
    return store == TOMBSTONES and caller.queues is not None


def is_hidden(tx: Transaction, caller: Caller, store: str, key: str) -> bool:
    """Return True if `store` holds the dead ends, and none in the caller's queues has this key."""
    if not is_filtered(caller, store):
        return False
    found = _visible(tx, caller, prefix=key, after=None, limit=1)
    return not found or found[0].key != key


def page(tx: Transaction, caller: Caller, request: ListRecords) -> tuple[list[RecordRow], bool]:
    """Return a page of the dead ends of the caller's queues, and whether more follow."""
    found = _visible(tx, caller, request.prefix, request.after, request.limit + 1)
    number = text_sizes.fitting((row.size for row in found[: request.limit]), PAGE_BYTES_MAX)
    keys = json_text([row.key for row in found[:number]])
    return tx.all("first_versions", store=TOMBSTONES, keys=keys), number < len(found)


def _visible(
    tx: Transaction, caller: Caller, prefix: str, after: str | None, limit: int
) -> list[RecordSizeRow]:
    return tx.all("dead_ends_page", queues=queues_of(caller), limit=limit, **key_prefixes.page(prefix, after))
