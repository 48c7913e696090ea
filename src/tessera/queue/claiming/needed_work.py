"""Keep claims from taking a task before the tasks that it lists in `needs` have succeeded.

Most such tasks are *parked* (set aside until a person decides) as soon as a dependency fails: see
`parking/blocked_tasks.py`. This check finds the rest, such as a retry of a task whose dependency has failed.

Why: docs/decisions/leases-and-claims.md#the-store-enforces-needs
"""

from __future__ import annotations

from collections.abc import Iterable
from functools import partial

from tessera.core import needs
from tessera.core.runtime import Runtime
from tessera.core.states import DONE, FAILED, READY
from tessera.core.text import label_text
from tessera.queue.lifecycle import dependents, handover
from tessera.queue.parking import blocked_tasks
from tessera.queue.parking.blocked_tasks import Blocker
from tessera.queue.rows import OutcomeRow, TaskRow
from tessera.queue.state import lineages, tasks
from tessera.storage.port import Overdue, Transaction


def require_done(tx: Transaction, chosen: Iterable[TaskRow]) -> None:
    """Raise `Overdue` if a marked task may not start yet. The engine holds it back, and reruns the claim."""
    held = [partial(_hold, task.serial) for task in chosen if any(_examine(tx, task))]
    if held:
        raise Overdue(*held)


def _examine(tx: Transaction, task: TaskRow) -> tuple[list[Blocker], dict[int, str]]:
    """Return what keeps a task from starting, and the id of what replaces each failed dependency."""
    dependencies: list[OutcomeRow] = tx.all("dependencies_of", serial=task.serial)
    blockers = []
    if len(dependencies) < needs.count(label_text.decode(task.labels)):
        blockers.append(blocked_tasks.doubt("a task that is not in this store"))
    failed = [row for row in dependencies if row.state in FAILED]
    known = lineages.Lineages(tx, (row.serial for row in failed))
    linked = {row.serial: row.state for row in dependencies}
    winners = tasks.winners_of(tx, {known.current(row.serial) for row in failed})
    retries = {}
    for row in failed:
        current = known.current(row.serial)
        last = next((member for member in known.members(row.serial) if member.serial == current), row)
        if linked.get(current) == DONE or not blocked_tasks.is_needed(task, row.task_id, row.serial, known):
            continue
        if winner_id := winners.get(current):
            retries[row.serial] = winner_id
        elif last.state in FAILED:
            title = handover.titles_of(tx, [row.serial])[row.serial]
            outcome = blocked_tasks.outcome_of(last.state)
            blockers.append(blocked_tasks.failure(title, row.task_id, outcome, last.task_id))
        elif current not in linked:
            retries[row.serial] = last.task_id
    if blockers and (waived := blocked_tasks.waived(tx, [task])):
        blockers = [other for other in blockers if (task.serial, other.task_id) not in waived]
    return blockers, retries


def _hold(serial: int, tx: Transaction, runtime: Runtime) -> int:
    """Park a task, or let it depend on the replacement of a failed dependency."""
    task: TaskRow = tx.one("task_numbered", serial=serial)
    if task.state != READY or task.due is not None:
        return 0
    blockers, retries = _examine(tx, task)
    relinking = None
    if retries and not blockers:
        failed_serial, retry_id = min(retries.items())
        failed = tasks.numbered(tx, [failed_serial])[failed_serial]
        relinking = dependents.Relinking(tx, failed, tasks.tasks_by_id(tx, [retry_id])[retry_id], [task])
    runtime.crash_point("settle.read")

    if blockers:
        blocked_tasks.park(tx, task, task, blockers[0])
    elif relinking:
        relinking.write(tx)
    runtime.crash_point("settle.written")
    return 1
