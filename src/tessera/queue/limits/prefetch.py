"""Predict the queries that check a task's budgets on PostgreSQL.

The engine sends the predicted queries together in advance, which saves round trips.
"""

from __future__ import annotations

from collections.abc import Iterator

from tessera.core.canonical_json import json_text
from tessera.core.text import label_text
from tessera.queue.limits.named_budgets import rule_names
from tessera.queue.limits.rows import BudgetRow
from tessera.queue.rows import TaskRow
from tessera.storage.hints import Hints, Planner, Read


def budget_reads(planner: Planner, task: TaskRow) -> Iterator[Read]:
    """Yield the queries for the budgets of a task's workflow and labels."""
    if task.budget:
        yield planner.read("budget_named", budget=task.budget)
    if labels := label_text.pairs(task.labels):
        yield planner.read("label_budgets", names=json_text(labels))
        yield planner.read("budget_rules", names=rule_names(labels))


def _questions(budgets: list[BudgetRow]) -> Iterator[Read]:
    return (Read("task_of_open_question", (budget.question_id,)) for budget in budgets if budget.question_id)


POSTGRES = Hints(next_reads={BudgetRow: _questions})
