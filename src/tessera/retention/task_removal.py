"""Remove expired tasks with all their data, or only their outputs or transcripts.

See docs/decisions/retention.md#what-is-removed-with-a-task
"""

from __future__ import annotations

from typing import Final

from tessera.core.canonical_json import json_text
from tessera.core.limits import REMOVED_STEPS_PAGE, REMOVED_TASKS_PAGE
from tessera.core.runtime import Runtime
from tessera.core.states import DEAD
from tessera.data.records import dead_end_removal
from tessera.monitoring.statistics import rollup
from tessera.retention import owners, sweeps, task_deletion
from tessera.retention.needed_tasks import NeededTasks, crashed_originals
from tessera.retention.receipt_log import ReceiptWriter
from tessera.retention.rows import EndedTask, KeptResult
from tessera.retention.task_deletion import TaskDeletion, add_receipt, serials_of
from tessera.storage.port import Transaction

REMOVED_TRANSCRIPTS_PAGE: Final = 10  # tasks per transaction


def remove_tasks(tx: Transaction, runtime: Runtime, sweep: sweeps.Sweep) -> int:
    """Remove one page of a queue's expired tasks, together with their descendants.

    A task is only removed if all of its descendants can be removed too.
    """
    page, place, is_finished = _expired_page(tx, sweep)
    roots = [task for task in page if task.parent is None]
    needs = NeededTasks(tx, sweep)
    needed = needs.tasks(roots)
    crashed = crashed_originals(tx, roots)
    to_remove: list[EndedTask] = []
    removed: set[int] = set()
    steps = (
        {row.serial: row.steps for row in tx.all("step_counts", serials=serials_of(page))} if roots else {}
    )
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
            place = str(root.serial - 1)  # start the next page with this task
            is_finished = False
            break
        to_remove += family
        removed = removed_after
        if root not in family and family:
            place = _within_family(root)  # continue this large family on the next page
            is_finished = False
            break
    if task_deletion.is_uncounted(tx, to_remove):
        rollup.count_page(tx, runtime)  # the sweep stays due, and tries again
        return 0
    deletion = TaskDeletion(tx, to_remove, needs.lineages) if to_remove else None
    kept_owners = owners.plan(tx, to_remove, needs.lineages)
    dead_ends = dead_end_removal.find_inputs(tx, [task.task_id for task in to_remove if task.state == DEAD])
    runtime.reach("remove_tasks.read")

    if deletion is not None:
        deletion.write(tx)
        dead_end_removal.remove_inputs(tx, dead_ends)
        if kept_owners:
            tx.save_all("add_owner", kept_owners)
        sweeps.log_removal(tx, sweep, len(to_remove), **deletion.receipts.event_data)
    sweeps.save_progress(tx, sweep, place, len(to_remove), is_finished=is_finished)
    runtime.reach("remove_tasks.written")
    return len(to_remove)


def remove_outputs(tx: Transaction, runtime: Runtime, sweep: sweeps.Sweep) -> int:
    """Delete expired task outputs, examining one page of tasks per call.

    An output is kept if another task may still need it. The tasks and their receipts are always kept.
    """
    page, place, is_finished = _expired_page(tx, sweep)
    needed = NeededTasks(tx, sweep).outputs(page)
    removable = {task.serial: task for task in page if task.serial not in needed}
    found: list[KeptResult] = (
        tx.all("results_to_remove", serials=serials_of(removable.values())) if removable else []
    )
    results = [result for result in found if not result.is_empty]
    receipts = ReceiptWriter(tx)
    for result in results:
        add_receipt(receipts, removable[result.serial], result)
    runtime.reach("remove_outputs.read")

    if results:
        receipts.write(tx)
        tx.write("empty_results", results=json_text([result.result for result in results]))
        sweeps.log_removal(tx, sweep, len(results), **receipts.event_data)
    sweeps.save_progress(tx, sweep, place, len(results), is_finished=is_finished)
    runtime.reach("remove_outputs.written")
    return len(results)


def _expired_page(tx: Transaction, sweep: sweeps.Sweep) -> tuple[list[EndedTask], str, bool]:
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


def remove_transcripts(tx: Transaction, runtime: Runtime, sweep: sweeps.Sweep) -> int:
    """Delete a batch of one queue's expired transcripts.

    Return the number of tasks whose transcripts were deleted.
    """
    page, place, is_finished = _expired_page(tx, sweep)
    candidates = json_text([task.serial for task in page])
    serials = [row.value for row in tx.all("tasks_with_transcripts", serials=candidates)] if page else []
    if len(serials) > REMOVED_TRANSCRIPTS_PAGE:
        serials = serials[:REMOVED_TRANSCRIPTS_PAGE]
        place = str(serials[-1])
        is_finished = False
    runtime.reach("remove_transcripts.read")

    if serials:
        tx.write("remove_transcripts", serials=json_text(serials))
        sweeps.log_removal(tx, sweep, len(serials))
    sweeps.save_progress(tx, sweep, place, len(serials), is_finished=is_finished)
    runtime.reach("remove_transcripts.written")
    return len(serials)
