"""Remove expired tasks with all their data, or only their outputs or transcripts.

See docs/decisions/retention.md#what-is-removed-with-a-task
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from types import SimpleNamespace
from typing import Final

from tessera.core.canonical_json import json_text
from tessera.core.limits import REMOVED_STEPS_PAGE, REMOVED_TASKS_PAGE, REMOVED_TRANSCRIPTS_PAGE
from tessera.core.runtime import Runtime
from tessera.core.states import ENDED
from tessera.features.queue import removed_tasks
from tessera.features.queue.lineages import Lineages
from tessera.features.retention import sweeps
from tessera.features.retention.needed_tasks import NeededTasks
from tessera.features.retention.receipt_log import ReceiptWriter
from tessera.features.retention.rows import CostRow, EndedTask, KeptResult, Neighbour, TaskRowCounts
from tessera.features.retention.sweeps import Sweep
from tessera.features.statistics import rollup
from tessera.storage.port import Transaction

# The tables to clear when tasks are removed, each with its statement. Referenced tables come last.
_TASK_TABLES: Final = {
    "briefs": "remove_briefs", "task_inputs": "remove_task_inputs", "park_schemas": "remove_park_schemas",
    "jobs": "remove_jobs", "notes": "remove_notes", "questions": "remove_questions",
    "progress": "remove_progress", "alert_tasks": "remove_alert_tasks", "unique_keys": "remove_unique_keys",
    "task_edits": "remove_task_edits", "task_keys": "remove_task_keys",
    "missing_inputs": "remove_missing_inputs", "transcripts": "remove_transcripts",
    "steps": "remove_steps", "step_blobs": "remove_step_blobs",
    "task_waits": "remove_task_waits", "group_members": "remove_group_members",
    "task_messages": "remove_task_messages", "task_labels": "remove_task_labels",
    "results": "remove_results", "dependents": "remove_dependents", "dependencies": "remove_dependencies",
}  # fmt: skip


def remove_tasks(tx: Transaction, runtime: Runtime, sweep: Sweep) -> int:
    """Remove one page of a queue's expired tasks, together with their descendants.

    A task is only removed if all of its descendants can be removed too.
    """
    page, place, is_finished = expired_page(tx, sweep)
    roots = [task for task in page if task.parent is None]
    needs = NeededTasks(tx, sweep)
    needed = needs.tasks(roots)
    crashed = needs.crashed_originals(roots)
    to_remove: list[EndedTask] = []
    removed: set[int] = set()
    steps = {row.serial: row.steps for row in tx.all("step_counts", serials=_serials(page))} if roots else {}
    room = REMOVED_STEPS_PAGE
    for root in roots:
        if root.serial in needed or (root.task_id in crashed and crashed[root.task_id] not in removed):
            continue
        is_begun = sweep.place == _within_family(root)
        family = _family(tx, needs, root, is_begun) if root.children else [root]
        removed_after = removed | {task.serial for task in family}
        if any(needs.resolves_remaining_task(task.serial, removed_after) for task in family):
            continue
        room -= sum(steps.get(task.serial, 0) for task in family)
        if to_remove and (len(to_remove) + len(family) > REMOVED_TASKS_PAGE or room < 0):
            place, is_finished = str(root.serial - 1), False  # start the next page with this task
            break
        to_remove += family
        removed = removed_after
        if root not in family and family:
            place, is_finished = _within_family(root), False  # continue this large family on the next page
            break
    receipts, serials = ReceiptWriter(tx), _serials(to_remove)
    if to_remove and rollup.is_behind(tx, max(task.updated_at for task in to_remove), serials):
        rollup.count_page(tx, runtime)  # the sweep stays due, and tries again
        return 0
    results: list[KeptResult] = tx.all("results_to_remove", serials=serials) if to_remove else []
    emptied = _save_receipts(receipts, to_remove, results)
    row_counts: TaskRowCounts | None = tx.one("belongings_of_tasks", serials=serials) if to_remove else None
    costs: list[CostRow] = tx.all("costs_to_keep", serials=serials) if row_counts and row_counts.jobs else []
    neighbours: list[Neighbour] = tx.all("neighbours_of_removed", serials=serials) if to_remove else []
    uploads = tx.all("uploads_of_removed", serials=serials) if row_counts and row_counts.step_blobs else []
    runtime.reach("remove_tasks.read")

    if row_counts is not None:
        receipts.write(tx)
        for task_id in emptied:
            tx.write(
                "date_removed_task",
                task=removed_tasks.packed(task_id).hex(),
                day=tx.now // removed_tasks.DAY_US,
            )
        for cost in costs:
            tx.save(cost.statement, cost)
        for table, statement in _TASK_TABLES.items():
            if getattr(row_counts, table):
                tx.write(statement, serials=serials)
        if row_counts.budgets:
            tx.save_any("remove_budgets", [SimpleNamespace(serials=serials)])
        if uploads:  # the cleanup of expired uploads deletes their chunks
            tx.save_all(
                "begin_upload",
                [SimpleNamespace(upload=row.value, chunks=0, size=0, expires_at=tx.now) for row in uploads],
            )
        _unlink(tx, neighbours, needs.lineages, removed)
        tx.save_all("remove_task", to_remove)
        for task in to_remove:
            tx.count(task.queue, task.state, None)
        sweeps.log_removal(tx, sweep, len(to_remove), **receipts.event_data)
    sweeps.save_progress(tx, sweep, place, len(to_remove), is_finished=is_finished)
    runtime.reach("remove_tasks.written")
    return len(to_remove)


def remove_outputs(tx: Transaction, runtime: Runtime, sweep: Sweep) -> int:
    """Delete expired task outputs, examining one page of tasks per call.

    An output is kept if another task may still need it. The tasks and their receipts are always kept.
    """
    page, place, is_finished = expired_page(tx, sweep)
    needed = NeededTasks(tx, sweep).outputs(page)
    removable = {task.serial: task for task in page if task.serial not in needed}
    found: list[KeptResult] = (
        tx.all("results_to_remove", serials=_serials(removable.values())) if removable else []
    )
    results = [result for result in found if not result.is_empty]
    receipts = ReceiptWriter(tx)
    for result in results:
        _add_receipt(receipts, removable[result.serial], result)
    runtime.reach("remove_outputs.read")

    if results:
        receipts.write(tx)
        tx.write("empty_results", results=json_text([result.result for result in results]))
        sweeps.log_removal(tx, sweep, len(results), **receipts.event_data)
    sweeps.save_progress(tx, sweep, place, len(results), is_finished=is_finished)
    runtime.reach("remove_outputs.written")
    return len(results)


def expired_page(tx: Transaction, sweep: Sweep) -> tuple[list[EndedTask], str, bool]:
    """Read the next page of a queue's finished tasks.

    Return `(expired tasks, next cursor, True if the scan is finished)`.
    """
    cutoff = sweep.cutoff(tx.now)
    page: list[EndedTask] = tx.all(
        "ended_tasks", queue=sweep.number, after=int(sweep.place or 0), limit=REMOVED_TASKS_PAGE
    )
    old = [task for task in page if task.created_at <= cutoff]
    place = str(old[-1].serial) if old else sweep.place
    return [task for task in old if task.updated_at <= cutoff], place, len(old) < REMOVED_TASKS_PAGE


def _within_family(root: EndedTask) -> str:
    """Return a scan cursor that means "the task `root` is partly deleted, so continue there".

    A task with many descendants takes several transactions to delete. The cursor tells the next transaction
    that the descendants have already been checked and are safe to delete.
    """
    return f"+{root.serial - 1}"


def _family(tx: Transaction, needs: NeededTasks, root: EndedTask, is_begun: bool) -> list[EndedTask]:
    """Return the tasks to remove with `root`: its descendants, deepest first, then `root` itself.

    Return an empty list if any descendant must be kept.

    A large tree is removed in several transactions, so the list may hold only some descendants, without
    `root`. Pass `is_begun=True` in every transaction but the first, to avoid checking the whole tree again.
    """
    cutoffs = json_text(sorted(needs.cutoffs.items()))
    if not is_begun and tx.one("family_to_keep", serial=root.serial, cutoffs=cutoffs).value:
        return []
    descendants = _descendants(tx, root, REMOVED_TASKS_PAGE)
    descendants.sort(key=lambda task: (-task.generation, task.serial))
    if not all(needs.has_expired(task.queue, task.updated_at) for task in descendants) or needs.tasks(
        descendants
    ):
        return []
    return descendants if len(descendants) == REMOVED_TASKS_PAGE else [*descendants, root]


def _descendants(tx: Transaction, parent: EndedTask, limit: int) -> list[EndedTask]:
    """Return up to `limit` descendants of a task, children before their parents.

    A task is included only if all of its own descendants are, so the result can be removed safely.
    """
    found: list[EndedTask] = []
    children: list[EndedTask] = tx.all(
        "children_to_remove", serial=parent.serial, generation=parent.generation + 1, limit=limit
    )
    for child in children:
        if child.children and len(found) < limit:
            found += _descendants(tx, child, limit - len(found))
        if len(found) < limit:
            found.append(child)
    return found


def _save_receipts(
    receipts: ReceiptWriter, to_remove: Sequence[EndedTask], results: Sequence[KeptResult]
) -> list[str]:
    """Record the result hashes and final states of the tasks in `to_remove` in `receipts`.

    Return the ids of the tasks that already have a receipt because their output was deleted earlier. The
    caller must set the removal date of those receipts to today.
    """
    by_task: dict[int, list[KeptResult]] = {}
    for result in results:
        by_task.setdefault(result.serial, []).append(result)
    emptied = []
    for task in to_remove:
        assert task.state in ENDED
        task_results = by_task.get(task.serial, [])
        for result in task_results:
            if not result.is_empty:
                _add_receipt(receipts, task, result)
        if any(result.is_empty for result in task_results):
            emptied.append(task.task_id)
        if not task_results or task_results[-1].state != task.state:
            receipts.add(task.task_id, task.lane, task.fencing_token, task.state, task.updated_at)
    return emptied


def _add_receipt(receipts: ReceiptWriter, task: EndedTask, result: KeptResult) -> None:
    receipts.add(
        task.task_id,
        task.lane,
        result.fencing_token,
        result.state,
        result.submitted_at,
        result.sha256,
        result.idempotency_key,
    )


def _unlink(tx: Transaction, neighbours: Sequence[Neighbour], lineages: Lineages, removed: set[int]) -> None:
    """Remove the references that surviving tasks hold to deleted tasks.

    For example, a task's count of dependencies is reduced, and `requeued_from` no longer names a deleted
    task.
    """
    if not neighbours:
        return
    tx.save_all("unlink_task", neighbours)
    for neighbour in neighbours:
        if neighbour.may_rerun and (neighbour.children or neighbour.dependencies):
            tx.write("note_missing_input", serial=neighbour.serial)
        if neighbour.is_orphaned:
            earlier = [
                s for s in lineages.serials(neighbour.serial) if s < neighbour.serial and s not in removed
            ]
            tx.write("relink_successor", serial=neighbour.serial, requeued_from=max(earlier, default=None))


def _serials(tasks: Iterable[EndedTask]) -> str:
    return json_text([task.serial for task in tasks])


def remove_transcripts(tx: Transaction, runtime: Runtime, sweep: Sweep) -> int:
    """Delete a batch of one queue's expired transcripts.

    Return the number of tasks whose transcripts were deleted.
    """
    page, place, is_finished = expired_page(tx, sweep)
    candidates = json_text([task.serial for task in page])
    serials = [row.value for row in tx.all("tasks_with_transcripts", serials=candidates)] if page else []
    if len(serials) > REMOVED_TRANSCRIPTS_PAGE:
        serials = serials[:REMOVED_TRANSCRIPTS_PAGE]
        place, is_finished = str(serials[-1]), False
    runtime.reach("remove_transcripts.read")

    if serials:
        tx.write("remove_transcripts", serials=json_text(serials))
        sweeps.log_removal(tx, sweep, len(serials))
    sweeps.save_progress(tx, sweep, place, len(serials), is_finished=is_finished)
    runtime.reach("remove_transcripts.written")
    return len(serials)
