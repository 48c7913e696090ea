"""The `remove_queue` operation.

Receipts, costs, statistics and events refer to a queue by its number. So its row stays, under a placeholder
name that listings omit. That frees the name, and the number is never reused. The row is renamed last, so an
interrupted removal still finds it.

A queue's dead ends, which are the records of its failed tasks, are removed with it.

Why: docs/decisions/files-and-search.md#a-removed-queue-leaves-a-placeholder
"""

from __future__ import annotations

from types import SimpleNamespace

from msgspec.structs import replace

from tessera.access.grants import Caller, require_admin, require_queue_access
from tessera.access.guard import Guarded
from tessera.core import paging
from tessera.core.canonical_json import json_text
from tessera.core.errors import InvalidState
from tessera.core.limits import ERASED_VERSIONS_PAGE, ERASURE_TRANSACTIONS_MAX, REMOVED_ROWS_PAGE
from tessera.core.names import REMOVED_QUEUE_PREFIX
from tessera.core.runtime import Runtime
from tessera.data.records import dead_ends
from tessera.erasure import purging
from tessera.erasure.models import RemovedQueue, RemoveQueue
from tessera.erasure.rows import QueueBlockers
from tessera.queue.rows import QueueRow
from tessera.storage.operations import Operation, ReadStep, VerbStep
from tessera.storage.port import Transaction


def remove_queue(request: RemoveQueue, log: object = None) -> Operation[RemovedQueue]:
    """Remove a queue that has no tasks or schedules, with its notes, settings and dead ends.

    The ids and receipts of its former tasks stay. Repeat the request while `more` is true.
    """
    response = yield ReadStep(Guarded(_preview), request)
    if response.existed and not request.dry_run:
        is_done = yield from _remove_rows(request)
        response = replace(response, more=not is_done)
    return (yield from purging.finish(request, response))


def _preview(tx: Transaction, runtime: Runtime, caller: Caller, request: RemoveQueue) -> RemovedQueue:
    queue = _removable(tx, caller, request.name)
    if queue is None:
        return RemovedQueue(existed=False)
    contents = _contents(tx, queue)
    if count := tx.one("count_dead_ends_of_queue", name=queue.name).value:
        contents["dead_ends"] = count
    return RemovedQueue(existed=True, contents=contents)


def _remove_rows(request: RemoveQueue) -> Operation[bool]:
    for _ in range(ERASURE_TRANSACTIONS_MAX):
        if (yield VerbStep(Guarded(_remove_page), request)):
            return True
    return False


def _remove_page(tx: Transaction, runtime: Runtime, caller: Caller, request: RemoveQueue) -> bool:
    """Delete a page of each kind of row, and with the last page the queue. Return True if it is gone."""
    queue = _removable(tx, caller, request.name)
    if queue is None:
        return True
    if dead_end_keys := _dead_ends(tx, queue):
        dead_ends.remove(tx, dead_end_keys)
        return False
    contents = _contents(tx, queue)
    # The settings go with the queue itself, so that a removal that fails leaves them in force.
    kinds_beyond_page = [kind for kind, number in contents.items() if number > REMOVED_ROWS_PAGE]
    runtime.crash_point("remove_queue.read")

    for kind in kinds_beyond_page or contents:
        tx.write(f"clear_{kind}", queue=queue.queue, name=queue.name, limit=REMOVED_ROWS_PAGE)
    if not kinds_beyond_page:
        _retire(tx, caller, queue)
    runtime.crash_point("remove_queue.written")
    return not kinds_beyond_page


def _retire(tx: Transaction, caller: Caller, queue: QueueRow) -> None:
    """Rename the queue's row to its placeholder, and log the removal."""
    placeholder = f"{REMOVED_QUEUE_PREFIX}{queue.queue}.{tx.now}"  # differs from those of imported stores
    names = SimpleNamespace(queue=queue.queue, name=queue.name, placeholder=placeholder)
    tx.save_any("rename_queue_sweeps", [names])
    tx.save_any("exclude_other_transactions", [names])
    tx.save("retire_queue", names)
    caller.record(tx, "removed", queue.queue, what="queues", number=1, erased=True)


def _dead_ends(tx: Transaction, queue: QueueRow) -> list[str]:
    every_key = paging.prefix_page("", None)
    rows = tx.all("dead_ends_page", queues=json_text([queue.name]), limit=ERASED_VERSIONS_PAGE, **every_key)
    return [row.key for row in rows]


def _contents(tx: Transaction, queue: QueueRow) -> dict[str, int]:
    """Count the rows that the tables declare as the queue's (see `tables/declarations.py`)."""
    return {row.name: row.number for row in tx.all("queue_contents", queue=queue.queue, name=queue.name)}


def _removable(tx: Transaction, caller: Caller, name: str) -> QueueRow | None:
    """Return the named queue, or None if there is none. Raise an error if it cannot be removed."""
    require_admin(caller)
    require_queue_access(caller, name)
    queue: QueueRow | None = tx.one("queue_named", name=name)
    if queue is None or queue.is_removed:
        return None
    if reason := _reason_to_stay(queue, tx.one("queue_blockers", queue=queue.queue, name=name)):
        raise InvalidState(f"cannot remove queue {name}, because {reason}")
    return queue


def _reason_to_stay(queue: QueueRow, blockers: QueueBlockers) -> str | None:
    if queue.workspace_id is not None:
        return "it belongs to a workspace: pause it instead"
    if queue.paused > 1:  # paused by an import
        return "an import into it has not finished: run that again first"
    if blockers.tasks:
        return f"it has tasks ({blockers.tasks:,}): erase them, or let retention remove them"
    if blockers.schedule:
        return f"the schedule {blockers.schedule} adds tasks to it: remove that first"
    if blockers.inbox:
        return f"the inbox has tasks for it ({blockers.inbox:,}): erase them once they have been delivered"
    return None
