"""The `erase_tasks` operation.

Why: docs/decisions/retention.md#erasing-a-task
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from types import SimpleNamespace
from typing import Final

from msgspec.structs import replace

from tessera.access.grants import Caller
from tessera.access.guard import Guarded
from tessera.core.canonical_json import json_text
from tessera.core.errors import InvalidState
from tessera.core.limits import REMOVED_TASKS_PAGE
from tessera.core.runtime import Runtime
from tessera.data.records import dead_end_removal
from tessera.erasure import purging, task_leftovers, task_selection
from tessera.erasure.models import ErasedTasks, EraseTasks
from tessera.erasure.task_copies import _Walk
from tessera.erasure.task_leftovers import _ResourceRows
from tessera.monitoring.statistics import rollup
from tessera.queue.state import tasks
from tessera.retention import task_deletion
from tessera.retention.needed_tasks import crashed_originals
from tessera.retention.task_deletion import TaskDeletion
from tessera.storage.operations import Operation, ReadStep, VerbStep
from tessera.storage.port import Transaction

_PAGES_PER_REQUEST: Final = 10


def erase_tasks(request: EraseTasks, log: object = None) -> Operation[ErasedTasks]:
    """Permanently erase finished tasks, with their children, retries, reruns and clean-up tasks.

    Their ids, receipts and costs remain. Nothing is erased if unfinished work needs one of them.
    While `more` is true, repeat the request with `next` as `after`. After a failure, start again.
    """
    response = ErasedTasks()
    if request.dry_run or request.after is None:
        response = yield ReadStep(Guarded(task_selection._preview), request)
    if request.dry_run:
        return response
    for _ in range(_PAGES_PER_REQUEST):
        erased, after = yield VerbStep(Guarded(erase_task_page, low_priority=True), request)
        response = replace(response, erased=response.erased + erased, more=after is not None)
        if after is None:
            break
        request = replace(request, after=after)
    response = yield from purging.finish(request, response)
    return replace(response, next=request.after or 0) if response.more else response


def erase_task_page(
    tx: Transaction, runtime: Runtime, caller: Caller, request: EraseTasks
) -> tuple[int, int | None]:
    """Erase one page of tasks. Return their number, and the next cursor unless nothing is left."""
    task_selection._validate(caller, request)
    cursor = request.after or 0
    batches = task_selection._selected_batches(
        tx, request, REMOVED_TASKS_PAGE, removed_limit=REMOVED_TASKS_PAGE
    )
    batch, after_batch = next(batches)
    walk = _Walk(tx, REMOVED_TASKS_PAGE)
    page = task_selection._next_page(tx, walk, batch)
    if not page and after_batch is None:
        has_more = task_leftovers._erase_unlinked(tx, runtime, request)
        return 0, cursor if has_more else None
    if task_deletion.is_uncounted(tx, walk.existing(page)):
        rollup.count_page(tx, runtime)
        return 0, cursor
    if page:
        _erase_page_of(tx, runtime, caller, walk, page)
    if after_batch is not None and set(batch).issubset(page):
        cursor = after_batch
    return len(page), cursor


def _erase_page_of(
    tx: Transaction, runtime: Runtime, caller: Caller, walk: _Walk, page: Sequence[str]
) -> None:
    rows = walk.existing(page)
    serials = {row.serial for row in rows}
    locked = tasks.numbered(tx, serials)  # no requeue or new dependent can come before the commit
    for task in locked.values():
        if task.uses and tx.one("held_locks_of", task_id=task.task_id):
            raise InvalidState(
                f"the cancelled task {task.task_id} may still be running, and holds its locks: erase again "
                "when its worker has stopped, or its lease has expired"
            )
    deletion = TaskDeletion(tx, rows, walk.lineages) if rows else None
    resources = _ResourceRows(tx, locked.values())
    dead_ends = dead_end_removal.find(tx, page)
    # Only its clean-up task shows whether a crashed task can be retried.
    unretriable = set(crashed_originals(tx, rows).values()) - serials
    runtime.reach("erase_tasks.read")

    if deletion is not None:
        deletion.write(tx, may_be_newest=True)
    resources.remove_idle(tx)
    dead_end_removal.remove(tx, dead_ends)
    for serial in sorted(unretriable):
        tx.write("note_missing_input", serial=serial)
    for statement in ("remove_owners", "clear_event_text"):
        tx.save_any(statement, [SimpleNamespace(task_ids=json_text(page))])
    receipts = deletion.receipts.event_data if deletion else {}
    queues = Counter(walk.rows[task_id].queue if task_id in walk.rows else None for task_id in page)
    for queue, number in queues.items():
        caller.record(tx, "removed", queue, what="tasks", number=number, erased=True, **receipts)
    runtime.reach("erase_tasks.written")
