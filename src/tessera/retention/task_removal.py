"""The removal of tasks with all that belongs to them, and of outputs alone.

Why: docs/decisions/retention.md#what-goes-with-a-task
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Final

from tessera.core.canonical_json import json_text
from tessera.core.clock_and_chance import Runtime
from tessera.core.limits import REMOVED_TASKS_PAGE
from tessera.core.states import ENDED
from tessera.lineage.lineages import Lineages
from tessera.queue import removed_tasks
from tessera.retention import sweeps
from tessera.retention.needed_tasks import Needs
from tessera.retention.receipt_log import Additions
from tessera.retention.rows import Belongings, CostRow, EndedTask, KeptResult, Neighbour
from tessera.retention.sweeps import Sweep
from tessera.storage.port import Transaction

# What is deleted with tasks, and the statement for it. Those that other rows refer to come last.
_BELONGINGS: Final = {
    "briefs": "remove_briefs", "task_inputs": "remove_task_inputs", "park_schemas": "remove_park_schemas",
    "jobs": "remove_jobs", "notes": "remove_notes", "questions": "remove_questions",
    "progress": "remove_progress", "alert_tasks": "remove_alert_tasks", "unique_keys": "remove_unique_keys",
    "task_edits": "remove_task_edits", "task_keys": "remove_task_keys",
    "missing_inputs": "remove_missing_inputs",
    "results": "remove_results", "dependents": "remove_dependents", "dependencies": "remove_dependencies",
}  # fmt: skip


def remove_tasks(tx: Transaction, runtime: Runtime, sweep: Sweep) -> int:
    """Remove a page of a queue's tasks that ended long enough ago, each with its family. A family goes when
    every task in it may.
    """
    page, place, is_over = _page(tx, sweep)
    roots = [task for task in page if task.parent is None]
    needs = Needs(tx, sweep)
    needed = needs.tasks(roots)
    gone: list[EndedTask] = []
    removed: set[int] = set()
    for root in roots:
        if root.serial in needed:
            continue
        family = _family(tx, needs, root) if root.children else [root]
        going = removed | {task.serial for task in family}
        if any(needs.resolves_remaining_task(task.serial, going) for task in family):
            continue
        if len(gone) + len(family) > REMOVED_TASKS_PAGE and gone:
            place, is_over = str(root.serial - 1), False  # the next page begins with it
            break
        gone += family
        removed = going
        if root not in family and family:
            place, is_over = str(root.serial - 1), False  # the rest of a large family comes next
            break
    additions = Additions(tx)
    results: list[KeptResult] = tx.all("results_to_remove", serials=_serials(gone)) if gone else []
    emptied = _keep(additions, gone, results)
    have: Belongings | None = tx.one("belongings_of_tasks", serials=_serials(gone)) if gone else None
    costs: list[CostRow] = tx.all("costs_to_keep", serials=_serials(gone)) if have and have.jobs else []
    beside: list[Neighbour] = tx.all("neighbours_of_removed", serials=_serials(gone)) if gone else []
    runtime.reach("remove_tasks.read")

    if have is not None:
        additions.write(tx)
        for task_id in emptied:
            tx.write(
                "date_removed_task",
                task=removed_tasks.packed(task_id).hex(),
                day=tx.now // removed_tasks.DAY_US,
            )
        if costs:
            tx.save_all("keep_removed_cost", costs)
        for table, statement in _BELONGINGS.items():
            if getattr(have, table):
                tx.write(statement, serials=_serials(gone))
        _unlink(tx, beside, needs.lineages, removed)
        tx.save_all("remove_task", gone)
        for task in gone:
            tx.count(task.queue, task.state, None)
        _tell(tx, sweep, len(gone), additions)
    sweeps.move_on(tx, sweep, place, len(gone), is_over=is_over)
    runtime.reach("remove_tasks.written")
    return len(gone)


def remove_outputs(tx: Transaction, runtime: Runtime, sweep: Sweep) -> int:
    """Remove what a page of a queue's tasks handed in, if they ended long enough ago and no task may still
    be given it. The tasks stay, and so do their receipts.
    """
    page, place, is_over = _page(tx, sweep)
    needed = Needs(tx, sweep).outputs(page)
    free = {task.serial: task for task in page if task.serial not in needed}
    found: list[KeptResult] = tx.all("results_to_remove", serials=_serials(free.values())) if free else []
    results = [result for result in found if not result.is_empty]
    additions = Additions(tx)
    for result in results:
        _add(additions, free[result.serial], result)
    runtime.reach("remove_outputs.read")

    if results:
        additions.write(tx)
        tx.write("empty_results", results=json_text([result.result for result in results]))
        _tell(tx, sweep, len(results), additions)
    sweeps.move_on(tx, sweep, place, len(results), is_over=is_over)
    runtime.reach("remove_outputs.written")
    return len(results)


def _page(tx: Transaction, sweep: Sweep) -> tuple[list[EndedTask], str, bool]:
    """The tasks of a page that ended long enough ago, the place behind it, and whether what follows is too
    young.
    """
    cutoff = sweep.cutoff(tx.now)
    page: list[EndedTask] = tx.all(
        "ended_tasks", queue=sweep.number, after=int(sweep.place or 0), limit=REMOVED_TASKS_PAGE
    )
    old = [task for task in page if task.created_at <= cutoff]
    place = str(old[-1].serial) if old else sweep.place
    return [task for task in old if task.updated_at <= cutoff], place, len(old) < REMOVED_TASKS_PAGE


def _family(tx: Transaction, needs: Needs, root: EndedTask) -> list[EndedTask]:
    """A task with all below it, the youngest generation first; without the eldest if there are very many;
    nobody if one of them has to stay.
    """
    cutoffs = sorted(needs.cutoffs.items())
    if tx.one("family_to_keep", serial=root.serial, cutoffs=json_text(cutoffs)).value:
        return []
    below: list[EndedTask] = tx.all("family_to_remove", serial=root.serial, limit=REMOVED_TASKS_PAGE)
    if needs.tasks(below):
        return []
    return below if len(below) == REMOVED_TASKS_PAGE else [*below, root]


def _keep(additions: Additions, gone: Sequence[EndedTask], results: Sequence[KeptResult]) -> list[str]:
    """Let the receipts of some tasks be leaves of the tree, and the end of a task that its last result does
    not tell. Returns the tasks of which some are leaves already.
    """
    of_task: dict[int, list[KeptResult]] = {}
    for result in results:
        of_task.setdefault(result.serial, []).append(result)
    emptied = []
    for task in gone:
        assert task.state in ENDED
        handed_in = of_task.get(task.serial, [])
        for result in handed_in:
            if not result.is_empty:
                _add(additions, task, result)
        if any(result.is_empty for result in handed_in):
            emptied.append(task.task_id)
        if not handed_in or handed_in[-1].state != task.state:
            additions.add(task.task_id, task.lane, task.fencing_token, task.state, task.updated_at)
    return emptied


def _add(additions: Additions, task: EndedTask, result: KeptResult) -> None:
    additions.add(
        task.task_id,
        task.lane,
        result.fencing_token,
        result.state,
        result.submitted_at,
        result.sha256,
        result.idempotency_key,
    )


def _tell(tx: Transaction, sweep: Sweep, number: int, additions: Additions) -> None:
    data = {"what": sweep.what, "number": number, **additions.told}
    tx.event("removed", queue=sweep.number, data=json_text(data))


def _unlink(tx: Transaction, beside: Sequence[Neighbour], lineages: Lineages, removed: set[int]) -> None:
    """Update the tasks that stay when their relatives are removed."""
    if not beside:
        return
    tx.save_all("unlink_task", beside)
    for one in beside:
        if one.may_rerun and (one.children or one.dependencies):
            tx.write("note_missing_input", serial=one.serial)
        if one.is_orphaned:
            earlier = [s for s in lineages.serials(one.serial) if s < one.serial and s not in removed]
            tx.write("relink_successor", serial=one.serial, requeued_from=max(earlier, default=None))


def _serials(tasks: Iterable[EndedTask]) -> str:
    return json_text([task.serial for task in tasks])
