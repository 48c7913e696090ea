"""Keep the question about a label's budget open when the task that asked it is cancelled."""

from __future__ import annotations

from collections.abc import Iterable
from types import SimpleNamespace

from tessera.core.canonical_json import json_text
from tessera.queue.rows import Descendant, TaskRow
from tessera.queue.waits import suspensions
from tessera.storage.port import Transaction


def _pass_on_budget_questions(tx: Transaction, cancelled: Iterable[TaskRow | Descendant]) -> None:
    """Move the cancelled tasks' questions about labels' budgets to tasks that still wait."""
    if serials := [task.serial for task in cancelled if task.labels]:
        move = SimpleNamespace(serials=json_text(serials), awaited=suspensions.FOR_BUDGET)
        tx.save_any("pass_budget_questions", [move])
