"""Read and remove *dead ends*, also called *tombstones*: the records of tasks that have failed for good.

They are kept in the record store `TOMBSTONES`, under their task's id, so that searches can warn about similar
work. Other records are shared by all queues. A dead end quotes its task's error, so only callers with access
to the task's queue may read it. The queue is read from the record, which is removed with its task.

A transaction reads before it writes, so each removal is a pair of functions, such as `find` and `remove`.

Why: docs/decisions/keys.md#dead-ends-belong-to-their-queue
"""

from __future__ import annotations

from collections.abc import Sequence

from tessera.access.grants import Caller
from tessera.core import paging
from tessera.core.canonical_json import json_text
from tessera.core.limits import PAGE_BYTES_MAX
from tessera.core.names import TOMBSTONES
from tessera.core.text import text_sizes
from tessera.data.records import versions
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
    visible = _visible(tx, caller, prefix=key, after=None, limit=1)
    return not visible or visible[0].key != key


def page(tx: Transaction, caller: Caller, request: ListRecords) -> tuple[list[RecordRow], bool]:
    """Return a page of the dead ends of the caller's queues, and whether more follow."""
    visible = _visible(tx, caller, request.prefix, request.after, request.limit + 1)
    count = text_sizes.fitting((row.size for row in visible[: request.limit]), PAGE_BYTES_MAX)
    keys = json_text([row.key for row in visible[:count]])
    return tx.all("first_versions", store=TOMBSTONES, keys=keys), count < len(visible)


def _visible(
    tx: Transaction, caller: Caller, prefix: str, after: str | None, limit: int
) -> list[RecordSizeRow]:
    return tx.all(
        "dead_ends_page", queues=queues_of(caller), limit=limit, **paging.prefix_page(prefix, after)
    )


def find(tx: Transaction, task_ids: Sequence[str]) -> list[str]:
    """Return those of `task_ids` that have a dead end, for `remove`."""
    if not task_ids:
        return []
    heads = versions.latest_numbers(tx, [(TOMBSTONES, task_id) for task_id in task_ids])
    return [task_id for _, task_id in heads]


def remove(tx: Transaction, found: Sequence[str]) -> None:
    """Delete the dead ends that `find` returned, with their index entries."""
    if found:
        versions.remove(tx, TOMBSTONES, found)
