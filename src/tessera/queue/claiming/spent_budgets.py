"""Keep claims from taking tasks whose workflow or label has spent its budget.

Such a task is suspended as if a worker had called `update_waits` with `await_budget`, so claims skip it.

Why: docs/decisions/applications.md#budgets
"""

from __future__ import annotations

from collections.abc import Iterable
from functools import partial
from math import inf

from tessera.core.limits import OVERDUE_BATCH_MAX
from tessera.core.runtime import Runtime
from tessera.core.states import READY
from tessera.queue.limits import budgets
from tessera.queue.rows import TaskRow
from tessera.queue.state import tasks, transitions
from tessera.queue.waits import suspensions
from tessera.storage.port import Overdue, Transaction

Shortages = dict[tuple[str | None, str | None], budgets.Shortage | None]  # by a task's budget and labels


def require_unspent(tx: Transaction, chosen: Iterable[TaskRow]) -> None:
    """Raise `Overdue` if a task must wait for its budget. The engine suspends it, and reruns the claim."""
    found: Shortages = {}
    for task in chosen:
        shortage = _shortage(tx, task, found, asks=False) if task.budget or task.labels else None
        if shortage and (shortage.is_spent or shortage.has_writes):
            raise Overdue(partial(_suspend, task.serial))


def _shortage(tx: Transaction, task: TaskRow, found: Shortages, *, asks: bool) -> budgets.Shortage | None:
    """Return the state of a task's budgets, or None if they are in order or do not apply to its claim."""
    key = task.budget, task.labels
    if key not in found:
        is_needed = (task.budget or tx.one("has_budget_rules").value) and budgets.need_review(tx, task)
        found[key] = budgets.Shortage(tx, task, asks=asks, waits=asks) if is_needed else None
    return None if found[key] is None or _is_exempt(tx, task) else found[key]


def _is_exempt(tx: Transaction, task: TaskRow) -> bool:
    """Return True for a clean-up task, and for one that may only have to finish work that is paid for.

    A durable task asks before its next step, and a landing before its review.
    """
    return (
        tasks.queue_of(tx, task).name.endswith(".landing")
        or bool(tx.one("has_any_step", serial=task.serial).value)
        or budgets.is_cleanup(tx, task)
    )


def _suspend(serial: int, tx: Transaction, runtime: Runtime) -> int:
    """Suspend a task if its budget is spent, and those that follow it with the same budgets. Ask for more."""
    first: TaskRow = tx.one("task_numbered", serial=serial)
    is_ready = first.state == READY and first.due is None
    shortage = _shortage(tx, first, {}, asks=True) if is_ready else None
    if shortage is None:
        return 0
    held = {}
    if shortage.is_spent:
        for task in (first, *tx.all("next_ready", queue=first.queue, limit=OVERDUE_BATCH_MAX)):
            if (task.budget, task.labels) == (first.budget, first.labels) and not _is_exempt(tx, task):
                held[task.serial] = task
    waits = suspensions.of_tasks(tx, held)
    runtime.reach("settle.read")

    shortage.write(tx, runtime)
    for task in held.values():
        # The first task may end without an answer to its question.
        seconds = min(shortage.wait_seconds, inf if task.serial == serial else budgets.RECHECK_SECONDS)
        tasks.edit(tx, task, transitions.delayed(task, tx.now, seconds))
        tx.write(
            "save_waits",
            serial=task.serial,
            attempt=task.attempts,
            needs_cleanup=waits[task.serial].needs_cleanup if task.serial in waits else 0,
            awaited=suspensions.FOR_BUDGET,
        )
    runtime.reach("settle.written")
    return len(held) or 1
