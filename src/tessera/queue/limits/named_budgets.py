"""Declare and read the budgets that are found by name: those of labels, queues and agents' tasks.

A label's budget, such as a monthly amount for each tenant, gets its amounts from a stored rule. `budgets.py`
charges and enforces it.

The amounts for a queue or an agent's task are settings of the workers, which may differ and change. Workers
pass them to `check_budget`, and enforce the result. The stored amount is therefore 0, and what the row allows
is exactly what people have granted.

Why: docs/decisions/applications.md#budgets
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from math import isclose
from typing import Final, cast

from msgspec.structs import asdict, replace

from tessera.access.grants import (
    Caller,
    require_admin_of_all_queues,
    require_queue_access,
    sees_queue,
    sees_workspace,
)
from tessera.core.canonical_json import json_text
from tessera.core.errors import InvalidRequest
from tessera.core.limits import DAY_SECONDS, INTEGER_MAX, SECOND_US
from tessera.core.paging import page_of
from tessera.core.runtime import Runtime
from tessera.core.timestamps import instant_us, rfc3339
from tessera.queue.lifecycle import handover
from tessera.queue.limits.models import (
    AskBudgets,
    Budget,
    BudgetPeriod,
    BudgetRule,
    Budgets,
    CheckBudget,
    DefineBudget,
    LabelBudget,
)
from tessera.queue.limits.rows import BudgetRow, BudgetRuleRow
from tessera.queue.rows import TaskRow
from tessera.queue.state import tasks
from tessera.queue.state.stored_jobs import tokens_in
from tessera.queue.waits import suspensions
from tessera.storage.port import Transaction

_PERIOD_CHARS: Final = {"total": 0, "month": len("2026-01"), "day": len("2026-01-31")}  # of a timestamp
_SPENDING: Final = {"queue": "spending_of_queue", "label": "spending_of_label"}
_QUESTION_PRECISION: Final = 1e-6


def define_budget(tx: Transaction, runtime: Runtime, caller: Caller, request: DefineBudget) -> BudgetRule:
    """Give each value of a label, or one value, a budget across all queues.

    What was already spent in the period counts. Once a budget is spent, its durable tasks start no more
    steps, and one question asks for more. Tasks that are waiting check the new amounts immediately.
    """
    require_admin_of_all_queues(caller, "a label's budget")
    rule = rule_row(request)
    # This takes a lock, so that no task starts to wait under the old rule.
    tx.all("label_budgets_to_change", names=json_text([rule.name]))
    waiting = waiting_tasks(tx, rule.name)
    runtime.crash_point("define_budget.read")

    tx.save_any("save_budget_rule" if rule.usd or rule.tokens else "remove_budget_rule", [rule])
    for task in waiting:
        suspensions.wake(tx, task, caller.key_id)
    caller.record(tx, "limit_defined", None, **asdict(request))
    runtime.crash_point("define_budget.written")
    return rule_model(rule)


def budgets(tx: Transaction, runtime: Runtime, caller: Caller, request: AskBudgets) -> Budgets:
    """List the budgets of labels with what each has spent, or look up one.

    Listing needs an admin key for all queues. A lookup omits the spending unless the key can read every queue
    that has tasks with the label. Without a rule, it reports the month's spending as unlimited.
    """
    if request.label is not None:
        names = [_name(request.label, request.value)] if sees_workspace(caller, None) else []
        after = None
    elif request.value is not None:
        raise InvalidRequest("value: also specify `label`, the key that has this value")
    else:
        require_admin_of_all_queues(caller, "a label's budget")
        rows = tx.all("label_budget_names", after=request.after or "", limit=request.limit + 1)
        page, after = page_of(rows, request.limit, "value")
        names = [row.value for row in page]
    label_budgets = LabelBudgets(tx, names)
    used = []
    for name in (candidate for candidate in names if "=" in candidate and _may_read(tx, caller, candidate)):
        budget = label_budgets.current(name)
        label, value = name.split("=", 1)
        used.append(LabelBudget(**asdict(budget.to_model()), label=label, value=value, period=budget.period))
    return Budgets(
        [rule_model(label_budgets.rules[name]) for name in names if name in label_budgets.rules], used, after
    )


def check_budget(tx: Transaction, runtime: Runtime, caller: Caller, request: CheckBudget) -> Budget:
    """Return what a queue or an agent's task has spent, and what it may spend with the given amounts.

    The first request creates the budget from the recorded costs. Every request stores the amounts that people
    have granted since the last one. The caller enforces the budget, and asks for more.
    """
    empty = unspent(tx, request.scope, request.name, request.period, _queue(tx, caller, request))
    stored: BudgetRow | None = tx.one("budget_to_change", budget=empty.budget)
    budget = stored.at(rfc3339(tx.now)) if stored else _with_recorded_costs(tx, empty)
    others = _sharing(tx, caller, request)
    usd, tokens = _approved_limits(tx, [budget, *others])
    current = _combined(budget, others, request)
    limits = ((usd, current.allowed_usd), (tokens, current.allowed_tokens))
    # If the user has approved exceeding the current limit, what was spent beyond it is granted too. An
    # approval of any other limit is older, and does not cover the spending since then.
    if stored and any(
        limit and isclose(approved, limit, abs_tol=_QUESTION_PRECISION) for approved, limit in limits
    ):
        budget = budget.granted(*current.exhausted)
    budget = budget.granted(usd, tokens)
    runtime.crash_point("check_budget.read")

    if budget != stored:
        tx.save("save_budget" if stored else "insert_named_budget", budget)
        tx.save_any("flag_budgets", [budget])
    runtime.crash_point("check_budget.written")
    return _combined(budget, others, request).to_model()


class LabelBudgets:
    """The rules and the stored budgets of some labels, which are given as `KEY=VALUE`."""

    def __init__(self, tx: Transaction, labels: Sequence[str], statement: str = "label_budgets") -> None:
        self._tx = tx
        self.labels = labels
        rows: list[BudgetRow] = tx.all(statement, names=json_text(labels))
        self.stored = {row.budget: row.at(rfc3339(tx.now)) for row in rows}
        names = rule_names(labels)
        self.rules: dict[str, BudgetRuleRow] = {row.name: row for row in tx.all("budget_rules", names=names)}

    def rule(self, label: str) -> BudgetRuleRow | None:
        """Return the rule that applies to a label, or None."""
        return self.rules.get(label) or self.rules.get(label.partition("=")[0])

    def budgeted(self) -> list[str]:
        """Return the labels that have a rule or an open question. Unrelated tenants may share the others."""
        asked = {row.name for row in self.stored.values() if row.question_id}
        return [label for label in self.labels if self.rule(label) or label in asked]

    def current(self, label: str) -> BudgetRow:
        """Return a label's budget with its rule's amounts. If it is not stored, add up the recorded costs."""
        rule = self.rule(label) or BudgetRuleRow(label, None, None, "month")
        new = unspent(self._tx, "label", label, rule.per)
        budget = self.stored.get(new.budget) or _with_recorded_costs(self._tx, new)
        return budget.resized(rule.usd, rule.tokens)


def rule_names(labels: Sequence[str]) -> str:
    """Return the names of the rules that could apply to `labels`, as a JSON array."""
    return json_text([*labels, *(label.partition("=")[0] for label in labels)])


def waiting_tasks(tx: Transaction, name: str) -> list[TaskRow]:
    """Return the tasks that wait for the budget of the label `KEY=VALUE`, or of any value of `KEY`."""
    first, last = (name, name) if "=" in name else (f"{name}=", f"{name}>")  # ">" follows "="
    rows = tx.all("waiting_for_label_budget", first=first, last=last, awaited=suspensions.FOR_BUDGET)
    return list(tasks.numbered(tx, (row.value for row in rows)).values())


def rule_row(rule: DefineBudget) -> BudgetRuleRow:
    """Convert a rule to its row."""
    return BudgetRuleRow(_name(rule.label, rule.value), rule.usd, rule.tokens, rule.per)


def rule_model(rule: BudgetRuleRow) -> BudgetRule:
    """Convert a rule's row to its API model."""
    label, _, value = rule.name.partition("=")
    return BudgetRule(label, value or None, rule.usd, rule.tokens, cast(BudgetPeriod, rule.per))


def _name(label: str, value: str | None) -> str:
    return label if value is None else f"{label}={value}"


def _may_read(tx: Transaction, caller: Caller, label: str) -> bool:
    return caller.queues is None or all(
        sees_queue(caller, row.value) for row in tx.all("queues_of_label", name=label)
    )


def _sharing(tx: Transaction, caller: Caller, request: CheckBudget) -> list[BudgetRow]:
    """Return what the other tasks that share a budget have spent."""
    if request.shared_with and request.scope == "queue":
        raise InvalidRequest("shared_with: only tasks can share a budget; omit this field")
    others = []
    for task_id in sorted(set(request.shared_with) - {request.name}):
        queue = tasks.readable_task(tx, caller, task_id).queue
        others.append(_with_recorded_costs(tx, unspent(tx, request.scope, task_id, "total", queue)))
    return others


def _combined(budget: BudgetRow, others: list[BudgetRow], request: CheckBudget) -> BudgetRow:
    """Return `budget` with the caller's amounts, and with what `others` have spent too."""
    usd = sum(row.spent_usd for row in (budget, *others))
    tokens = sum(row.spent_tokens for row in (budget, *others))
    unpriced = sum(row.unpriced_tokens for row in (budget, *others))
    return _with_spending(budget.resized(request.usd, request.tokens), usd, tokens, unpriced)


def _with_spending(budget: BudgetRow, usd: float, tokens: int, unpriced: int) -> BudgetRow:
    tokens = min(max(tokens, 0), INTEGER_MAX)
    return replace(budget, spent_usd=usd, spent_tokens=tokens, unpriced_tokens=min(max(unpriced, 0), tokens))


def _queue(tx: Transaction, caller: Caller, request: CheckBudget) -> int:
    """Check that the caller may read a budget, and return the number of its queue."""
    if request.scope == "queue":
        require_queue_access(caller, request.name)
        return tasks.get_queue(tx, caller, request.name).queue
    if request.period != "total":
        raise InvalidRequest("period: only a queue's budget can have a period; omit this field")
    return tasks.readable_task(tx, caller, request.name).queue


def unspent(tx: Transaction, scope: str, name: str, per: str, queue: int | None = None) -> BudgetRow:
    """Return a named budget for the current period, of which nothing is spent."""
    period = rfc3339(tx.now)[: _PERIOD_CHARS[per]]
    return BudgetRow(f"{scope}:{name}:{per}", 0, 0, 0, 0, 0, 0, None, scope, name, queue, period, 0)


def first_day(budget: BudgetRow) -> int:
    """Return the day on which a budget's period began, in days since the Unix epoch."""
    return instant_us(budget.period + rfc3339(0)[len(budget.period) :]) // (DAY_SECONDS * SECOND_US)


def _with_recorded_costs(tx: Transaction, budget: BudgetRow) -> BudgetRow:
    """Return a new budget with what its tasks have already spent in its period.

    In a transaction that can write, the query also blocks concurrent charges to those tasks. Such a charge
    would be lost, because the budget's row is not stored yet.
    """
    statement = _SPENDING.get(budget.scope, "spending_of_family")
    queue = None if budget.queue is None else tx.one("queue_numbered", queue=budget.queue)
    rows = tx.all(statement, name=budget.name, scope=budget.scope, day=first_day(budget), queue=queue)
    tokens = [int(row.tokens) + row.jobs * tokens_in(row.usage) for row in rows]
    unpriced = sum(count for count, row in zip(tokens, rows, strict=True) if row.is_unpriced)
    return _with_spending(budget, sum(row.usd for row in rows), sum(tokens), unpriced)


def _questions(tx: Transaction, budget: BudgetRow) -> list[int]:
    """Return the numbers of the answered questions that may be about a budget."""
    if budget.scope == "queue":
        rows = tx.all("questions_of_queue_budget", prefix=f"budget:{budget.name}:{budget.period or 'all'}")
    else:
        rows = tx.all("questions_of_family", name=budget.name, scope=budget.scope)
    return [row.value for row in rows]


def _approved_limits(tx: Transaction, budgets: list[BudgetRow]) -> tuple[float, int]:
    """Return the highest limits, in dollars and tokens, that people have allowed `budgets` to exceed."""
    numbers = [number for budget in budgets for number in _questions(tx, budget)]
    highest = {"USD": 0.0, "tokens": 0.0}
    for question in handover.questions(tx, numbers):
        if question.purpose == "budget" and bytes(question.answer) == b'"allow"':
            with suppress(KeyError, ValueError):  # a workflow's question has no such subject
                unit = question.subject["unit"]
                highest[unit] = max(highest[unit], min(float(question.subject["exceeded"]), INTEGER_MAX))
    return highest["USD"], int(highest["tokens"])
