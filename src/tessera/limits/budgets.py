"""The budget of a workflow: one total for a task, its children and their retries.

Why: docs/decisions/applications.md#budgets
"""

from __future__ import annotations

from types import SimpleNamespace
from typing import Final

from msgspec.structs import replace

from tessera.core.canonical_json import json_text
from tessera.core.limits import DELAY_SECONDS_MAX, INTEGER_MAX
from tessera.core.states import ENDED
from tessera.limits.rows import BudgetRow
from tessera.lineage import lineages
from tessera.queue import stored_questions, tasks
from tessera.queue.rows import TaskRow
from tessera.storage.port import Transaction
from tessera.waits import suspensions, wakes

_ANSWER_SCHEMA: Final = json_text({"enum": ["allow"]})
_RECHECK_SECONDS: Final = 600


def of_task(tx: Transaction, task: TaskRow) -> BudgetRow | None:
    """Return the budget that a task counts against, or None."""
    return None if task.budget is None else tx.one("budget_named", budget=task.budget)


def locked(tx: Transaction, task: TaskRow) -> BudgetRow | None:
    """Return a task's budget, and keep others from raising it or asking about it until the commit."""
    return None if task.budget is None else tx.one("budget_to_change", budget=task.budget)


def charge(tx: Transaction, task: TaskRow, usd: float, tokens: int) -> None:
    """Add to what a task's workflow has spent, if it has a budget."""
    if task.budget is not None and (usd or tokens):
        tx.save_any("charge_budget", [SimpleNamespace(budget=task.budget, usd=usd, tokens=tokens)])


class Shortage:
    """Whether a task's budget is spent, and the question that this raises. The constructor only reads.

    Attributes:
        wait_seconds: How long to suspend the task, unless an answer wakes it earlier.
    """

    def __init__(self, tx: Transaction, task: TaskRow) -> None:
        self._task, self.is_spent, self.wait_seconds = task, False, 0
        self._owner: TaskRow | None = None
        self._budget = of_task(tx, task)
        if self._budget is None or not self._budget.is_spent:
            return
        owner = _owner(tx, task)  # every operation locks tasks before their budget
        self._budget = locked(tx, task)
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
        values = stored_questions.question_values(owner, task.key_id, text, _ANSWER_SCHEMA, park=None)
        tx.write("insert_question", question_id=question_id, now=tx.now, **values | {"worker": task.worker})
        tx.save("save_budget", replace(budget, question_id=question_id))
        data = json_text({"question_id": question_id})
        tx.event("asked", owner.queue, owner.task_id, task.worker, key_id=task.key_id, data=data)


class Approval:
    """The effect of an answer, if its question asks for more budget. The constructor only reads."""

    def __init__(self, tx: Transaction, task: TaskRow, question_id: str) -> None:
        budget = locked(tx, task)
        self._budget = budget if budget is not None and budget.question_id == question_id else None
        self._waiting: list[TaskRow] = []
        if self._budget is not None:
            found = tx.all("waiting_for_budget", budget=task.budget, awaited=suspensions.FOR_BUDGET)
            self._waiting = list(tasks.numbered(tx, (row.value for row in found)).values())

    def write(self, tx: Transaction, key_id: str | None) -> None:
        """Allow the original amount again, on top of what was spent, and wake the tasks that wait for it."""
        if (budget := self._budget) is None:
            return
        if budget.usd is not None and budget.lacks_usd:
            budget = replace(budget, allowed_usd=min(budget.spent_usd + budget.usd, INTEGER_MAX))
        if budget.tokens is not None and budget.lacks_tokens:
            budget = replace(budget, allowed_tokens=min(budget.spent_tokens + budget.tokens, INTEGER_MAX))
        tx.save("save_budget", replace(budget, question_id=None))
        for task in self._waiting:
            wakes.wake(tx, task, key_id)


def _owner(tx: Transaction, task: TaskRow) -> TaskRow:
    """Return the outermost task that shares a task's budget. The workflow ends with it."""
    while task.parent is not None:
        parent = lineages.current(tx, tx.one("task_numbered", serial=task.parent))
        if parent.budget != task.budget or parent.state in ENDED:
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
