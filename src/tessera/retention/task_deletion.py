"""Delete finished tasks with their rows, but keep their ids, receipts (result hashes), costs and owners.

Retention and erasure both use this. Each table declares its rows in `tables/declarations.py`.

A few events outlive their task. Erasing by label or by workflow must still find them, but the task's labels
and relatives were in its row. An *owner* keeps one such fact:

- `label KEY=VALUE`: the task had this label.
- `ancestor TASK_ID`: it was a descendant of that task.
- `retry TASK_ID`: it was in the same lineage (chain of requeues) as that task.
- `outcome JSON`: how a coding task ended, and where its work has landed.
  `queue/state/removed_tasks.py` reads it.

Why: docs/decisions/retention.md#what-is-removed-with-a-task
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from types import SimpleNamespace
from typing import Final

from tessera.changes import reading, records
from tessera.changes.change import Change
from tessera.core.canonical_json import json_text
from tessera.core.grouping import group_by
from tessera.core.states import DONE, ENDED
from tessera.monitoring.alerts.details import alerts_quoting, remove_quotes
from tessera.monitoring.statistics import rollup
from tessera.queue.state import removed_tasks
from tessera.queue.state.lineages import Lineages
from tessera.retention.receipt_log import ReceiptWriter
from tessera.retention.rows import CostRow, EndedTask, KeptResult, Neighbour, Owner
from tessera.storage.port import Transaction

LABEL: Final = "label "
ANCESTOR: Final = "ancestor "
RETRY: Final = removed_tasks.RETRY_FACT
_OWNER_CHARS_MAX: Final = 256  # in an export


def is_uncounted(tx: Transaction, tasks: Sequence[EndedTask]) -> bool:
    """Return True if the statistics must catch up before `tasks` can be deleted."""
    return bool(tasks) and rollup.is_behind(tx, max(task.updated_at for task in tasks), serials_of(tasks))


class TaskDeletion:
    """The deletion of one or more tasks. The constructor reads, and `write` must be the first write."""

    def __init__(self, tx: Transaction, tasks: Sequence[EndedTask], lineages: Lineages) -> None:
        serials = serials_of(tasks)
        task_ids = {task.task_id for task in tasks}
        self._tables_with_rows = [row.name for row in tx.all("rows_of_tasks", serials=serials)]
        self.receipts = ReceiptWriter(tx)
        self._neighbours: list[Neighbour] = tx.all("neighbours_of_removed", serials=serials)
        self._tasks = tasks
        self._lineages = lineages
        self._emptied = _save_receipts(self.receipts, tasks, tx.all("results_to_remove", serials=serials))
        self._costs: list[CostRow] = (
            tx.all("costs_to_keep", serials=serials) if "jobs" in self._tables_with_rows else []
        )
        self._uploads = (
            tx.all("uploads_of_removed", serials=serials) if "step_blobs" in self._tables_with_rows else []
        )
        self._alerts = (
            alerts_quoting(tx, serials, task_ids) if "alert_tasks" in self._tables_with_rows else []
        )

    def write(self, tx: Transaction) -> None:
        """Delete the tasks."""
        serials = serials_of(self._tasks)
        today = tx.now // removed_tasks.DAY_US
        self.receipts.write(tx)
        tx.write("remember_last_numbers")
        for task_id in self._emptied:
            tx.write("date_removed_task", task=removed_tasks.packed(task_id).hex(), day=today)
        for cost in self._costs:
            tx.save(cost.statement, cost)
        remove_quotes(tx, self._alerts)
        if "step_blobs" in self._tables_with_rows:
            self._expire_blobs(tx, serials)
        for statement in [*(f"remove_{name}" for name in self._tables_with_rows), "remove_budgets"]:
            tx.save_any(statement, [SimpleNamespace(serials=serials)])
        _unlink(tx, self._neighbours, self._lineages, {task.serial for task in self._tasks})
        tx.save_all("remove_task", self._tasks)
        for task in self._tasks:
            tx.count(task.queue, task.state, None)

    def _expire_blobs(self, tx: Transaction, serials: str) -> None:
        """Leave the chunks of the steps' blobs to the clean-up of expired uploads."""
        tx.save_any("expire_unused_step_blobs", [SimpleNamespace(serials=serials, now=tx.now)])
        uploads = [
            SimpleNamespace(upload=row.value, chunks=0, size=0, expires_at=tx.now) for row in self._uploads
        ]
        if uploads:
            tx.save_all("begin_upload", uploads)


def _save_receipts(
    receipts: ReceiptWriter, to_remove: Sequence[EndedTask], results: Sequence[KeptResult]
) -> list[str]:
    """Record the result hashes and final states of the tasks in `to_remove` in `receipts`.

    Return the ids of the tasks that already have a receipt because their output was deleted earlier. The
    caller must set the removal date of those receipts to today.
    """
    by_task = group_by(results, lambda result: result.serial)
    emptied = []
    for task in to_remove:
        assert task.state in ENDED
        task_results = by_task.get(task.serial, [])
        for result in task_results:
            if not result.is_empty:
                add_receipt(receipts, task, result)
        if any(result.is_empty for result in task_results):
            emptied.append(task.task_id)
        if not task_results or task_results[-1].state != task.state:
            receipts.add(task.task_id, task.lane, task.fencing_token, task.state, task.updated_at)
    return emptied


def add_receipt(receipts: ReceiptWriter, task: EndedTask, result: KeptResult) -> None:
    """Add the receipt of one of a task's results to `receipts`."""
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
            surviving = set(lineages.serials(neighbour.serial)) - removed
            earlier = [serial for serial in surviving if serial < neighbour.serial]
            tx.write("relink_successor", serial=neighbour.serial, requeued_from=max(earlier, default=None))


def serials_of(tasks: Iterable[EndedTask]) -> str:
    """Return the serials of `tasks` as a JSON array."""
    return json_text([task.serial for task in tasks])


def owners_to_keep(tx: Transaction, tasks: Sequence[EndedTask], lineages: Lineages) -> list[Owner]:
    """Return the owners to store when retention removes `tasks`. Most tasks leave nothing, and have none."""
    owners = list(_outcomes(tx, tasks)) if tasks else []
    for task in tasks:
        retries = [member for member in lineages.members(task.serial) if member.serial != task.serial]
        if retries:
            owners.append(Owner(task.task_id, RETRY + retries[-1].task_id))
    if task_ids := with_remains(tx, (task.task_id for task in tasks)):
        owners += tx.all("labels_and_ancestors", task_ids=json_text(sorted(task_ids)))
    return owners


def _outcomes(tx: Transaction, tasks: Sequence[EndedTask]) -> Iterator[Owner]:
    """Yield the facts from which `tessera up` determines whether a plan's item was done."""
    coding = reading.coding_queues(tx)
    ended = [task for task in tasks if task.queue in coding]
    rows = tx.all("code_changes_of", serials=serials_of(ended)) if ended else []
    changes = {row.task_id: records.change_in(row) for row in rows}
    for task in ended:
        if task.task_id in changes or task.state != DONE:
            fact = removed_tasks.OUTCOME_FACT + json_text(_remains_of(changes.get(task.task_id)))
            if len(fact) <= _OWNER_CHARS_MAX:
                yield Owner(task.task_id, fact)


def _remains_of(change: Change | None) -> dict[str, str | None]:
    """Return the part of a change that outlives it. It has no text of a person or an agent."""
    remains: dict[str, str | None] = {"ending": change.ending if change else None}
    if change and (landed := change.landed):
        remains |= {"landed": landed.landed, "into": landed.into, "pushed_to": landed.pushed_to}
    return remains


def with_remains(tx: Transaction, task_ids: Iterable[str]) -> set[str]:
    """Return those of `task_ids` that have an event with text, or an owner."""
    wanted = sorted(task_ids)
    rows = tx.all("with_remains", task_ids=json_text(wanted)) if wanted else []
    return {row.value for row in rows}
