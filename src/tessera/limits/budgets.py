"""Charge budgets, and pause a workflow whose budget is spent.

A task names its workflow's budget. The id of a child's own budget is a path, `PARENT/OWN`, so the enclosing
budgets are known without a query. Budgets of other scopes are found by name (see `named_budgets.py`).

Why: docs/decisions/applications.md#budgets
"""

from __future__ import annotations

from itertools import accumulate
from types import SimpleNamespace
from typing import Final

from msgspec.structs import replace

from tessera.core.canonical_json import json_text
from tessera.core.limits import DELAY_SECONDS_MAX
from tessera.core.states import ENDED
from tessera.core.timestamps import rfc3339
from tessera.limits.rows import BudgetRow
from tessera.lineage import lineages
from tessera.queue import stored_questions, tasks, transitions
from tessera.queue.rows import TaskRow
from tessera.storage.port import Transaction
from tessera.waits import suspensions, wakes

_ANSWER_SCHEMA: Final = json_text({"enum": ["allow"]})
_RECHECK_SECONDS: Final = 600


def of_task(tx: Transaction, task: TaskRow) -> BudgetRow | None:
    """Return the innermost workflow budget that a task counts against, or None."""
    return None if task.budget is None else tx.one("budget_named", budget=task.budget)


def may_cover(tx: Transaction, task: TaskRow) -> bool:
    """Return False if no budget covers a task, so that `charge` can be skipped."""
    queue = tasks.queue_of(tx, task)
    return bool(task.budget or queue.has_budgets or queue.name.endswith(".landing"))


def charge(tx: Transaction, task: TaskRow, usd: float, tokens: int) -> None:
    """Add a cost to every budget that covers a task."""
    if usd or tokens:
        cost = dict(usd=usd, tokens=tokens, serial=task.serial, time=rfc3339(tx.now))
        tx.save_any("charge_named_budgets", [SimpleNamespace(**cost)])
        for budget in _path(task):
            tx.save_any("charge_budget", [SimpleNamespace(budget=budget, **cost)])


def needs_own(tx: Transaction, task: TaskRow, usd: float | None, tokens: int | None) -> bool:
    """Return True if declared amounts apply: the task has no budget, or has inherited a larger one."""
    if not (usd or tokens) or (budget := of_task(tx, task)) is None:
        return bool(usd or tokens)
    origin = tx.one("task_numbered", serial=lineages.history(tx, task)[0])
    return origin.parent is not None and any(
        own and (inherited is None or own < inherited)
        for own, inherited in ((usd, budget.usd), (tokens, budget.tokens))
    )


def create(tx: Transaction, task: TaskRow, new_id: str, usd: float | None, tokens: int | None) -> None:
    """Give a task its own budget, inside the one that it has inherited."""
    path = f"{task.budget}/{new_id}" if task.budget else new_id
    tasks.save(tx, transitions.revised(task))
    tx.write("insert_budget", budget=path, budget_usd=usd, budget_tokens=tokens)
    tx.write("join_budget", budget=path, task_id=task.task_id)


class Shortage:
    """Whether a task's budget is spent, and the question that this raises. The constructor only reads.

    Attributes:
        wait_seconds: How long to suspend the task, unless an answer wakes it earlier.
    """

    def __init__(self, tx: Transaction, task: TaskRow) -> None:
        self._task, self.is_spent, self.wait_seconds = task, False, 0
        self._owner: TaskRow | None = None
        self._budget = next((budget for budget in _read(tx, task, "budget_named") if budget.is_spent), None)
        if self._budget is None:
            return
        owner = _owner(tx, task, self._budget)  # every operation locks tasks before their budget
        self._budget = tx.one("budget_to_change", budget=self._budget.budget)
        if self._budget is None or not self._budget.is_spent:
            return
        asked = tx.one("task_of_open_question", question_id=self._budget.question_id)
        self.is_spent, self._owner = True, None if asked else owner
        # Requeued children can outlive their parent. If another one has the question, it may end unanswered.
        self.wait_seconds = _RECHECK_SECONDS if asked and asked.value != owner.serial else DELAY_SECONDS_MAX

    def ask(self, tx: Transaction, question_id: str) -> None:
        """Ask whether the workflow may spend more, unless that question is open already."""
        task, owner, budget = self._task, self._owner, self._budget
        if owner is None or budget is None:
            return
        text = _question(budget, owner.task_id)
        values = stored_questions.question_values(
            owner, task.key_id, text, _ANSWER_SCHEMA, None, "budget", {"scope": budget.scope}
        )
        tx.write("insert_question", question_id=question_id, now=tx.now, **values | {"worker": task.worker})
        tx.save("save_budget", replace(budget, question_id=question_id))
        data = json_text({"question_id": question_id})
        tx.event("asked", owner.queue, owner.task_id, task.worker, key_id=task.key_id, data=data)


class Approval:
    """The effect of an answer, if its question asks for more budget. The constructor only reads."""

    def __init__(self, tx: Transaction, task: TaskRow, question_id: str) -> None:
        locked = _read(tx, task, "budget_to_change")
        self._budget = next((budget for budget in locked if budget.question_id == question_id), None)
        self._waiting: list[TaskRow] = []
        if self._budget is not None:
            found = tx.all("waiting_for_budget", budget=self._budget.budget, awaited=suspensions.FOR_BUDGET)
            self._waiting = list(tasks.numbered(tx, (row.value for row in found)).values())

    def write(self, tx: Transaction, key_id: str | None, withdraws: bool) -> None:
        """Allow the amount again on top of what was spent, unless `withdraws`, and wake the waiting tasks."""
        if self._budget is not None:
            usd, tokens = (0, 0) if withdraws else self._budget.exhausted
            tx.save("save_budget", self._budget.granted(usd, tokens))
        for task in self._waiting:
            wakes.wake(tx, task, key_id)


def _path(task: TaskRow) -> list[str]:
    """Return the ids of a task's workflow budgets, outermost first."""
    return list(accumulate(task.budget.split("/"), "{}/{}".format)) if task.budget else []


def _read(tx: Transaction, task: TaskRow, statement: str) -> list[BudgetRow]:
    return [row for budget in _path(task) if (row := tx.one(statement, budget=budget))]


def _owner(tx: Transaction, task: TaskRow, budget: BudgetRow) -> TaskRow:
    """Return the outermost unfinished task that shares `budget` with a task."""
    while task.parent is not None:
        parent = lineages.current(tx, tx.one("task_numbered", serial=task.parent))
        if budget.budget not in _path(parent) or parent.state in ENDED:
            break
        task = parent
    return task


def _question(budget: BudgetRow, task_id: str) -> str:
    spent, more = [], []
    if budget.lacks_usd:
        spent.append(f"{_dollars(budget.spent_usd)} of {_dollars(budget.allowed_usd)}")
        more.append(_dollars(budget.usd))
    if budget.lacks_tokens:
        spent.append(f"{budget.spent_tokens:,} of {budget.allowed_tokens:,} tokens")
        more.append(f"{budget.tokens:,} tokens")
    return (
        f"This workflow has spent {' and '.join(spent)}, and starts no more steps. May it spend another "
        f"{' and '.join(more)}? To stop it instead, cancel the task {task_id}."
    )


def _dollars(usd: float | None) -> str:
    exact = f"${usd:,.6f}"
    return exact[:-4] + exact[-4:].rstrip("0")
