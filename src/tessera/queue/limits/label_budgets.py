"""Declare and read the budgets of labels, such as a monthly amount for each tenant.

They are named budgets (see `named_budgets.py`) whose amounts come from stored rules. `budgets.py` charges and
enforces them.

Why: docs/decisions/applications.md#budgets
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import cast

from msgspec.structs import asdict

from tessera.access.grants import Caller, require_admin_of_all_queues, sees_queue, sees_workspace
from tessera.core.canonical_json import json_text
from tessera.core.errors import InvalidRequest
from tessera.core.operations.paging import page_of
from tessera.core.runtime import Runtime
from tessera.core.times.timestamps import rfc3339
from tessera.queue.limits import named_budgets
from tessera.queue.limits.models import (
    AskBudgets,
    BudgetPeriod,
    BudgetRule,
    Budgets,
    DefineBudget,
    LabelBudget,
)
from tessera.queue.limits.rows import BudgetRow, BudgetRuleRow
from tessera.queue.rows import TaskRow
from tessera.queue.state import tasks
from tessera.queue.waits import suspensions, wakes
from tessera.storage.port import Transaction


def define_budget(tx: Transaction, runtime: Runtime, caller: Caller, request: DefineBudget) -> BudgetRule:
    """Give each value of a label, or one value, a budget across all queues.

    What was already spent in the period counts. Once a budget is spent, its durable tasks start no more
    steps, and one question asks for more. Tasks that are waiting check the new amounts immediately.
    """
    require_admin_of_all_queues(caller, "a label's budget")
    rule = rule_row(request)
    tx.all(
        "label_budgets_to_change", names=json_text([rule.name])
    )  # no task starts to wait under the old rule
    waiting = waiting_tasks(tx, rule.name)
    runtime.reach("define_budget.read")

    tx.save_any("save_budget_rule" if rule.usd or rule.tokens else "remove_budget_rule", [rule])
    for task in waiting:
        wakes.wake(tx, task, caller.key_id)
    caller.record(tx, "limit_defined", None, **asdict(request))
    runtime.reach("define_budget.written")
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
    found = LabelBudgets(tx, names)
    used = []
    for name in (each for each in names if "=" in each and _may_read(tx, caller, each)):
        budget = found.current(name)
        (label, value) = name.split("=", 1)
        used.append(LabelBudget(**asdict(budget.to_model()), label=label, value=value, period=budget.period))
    return Budgets([rule_model(found.rules[name]) for name in names if name in found.rules], used, after)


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
        new = named_budgets.unspent(self._tx, "label", label, rule.per)
        budget = self.stored.get(new.budget) or named_budgets.with_recorded_costs(self._tx, new)
        return budget.resized(rule.usd, rule.tokens)


def rule_names(labels: Sequence[str]) -> str:
    """Return the names of the rules that could apply to `labels`, as a JSON array."""
    return json_text([*labels, *(label.partition("=")[0] for label in labels)])


def waiting_tasks(tx: Transaction, name: str) -> list[TaskRow]:
    """Return the tasks that wait for the budget of the label `KEY=VALUE`, or of any value of `KEY`."""
    first, last = (name, name) if "=" in name else (f"{name}=", f"{name}>")  # ">" follows "="
    found = tx.all("waiting_for_label_budget", first=first, last=last, awaited=suspensions.FOR_BUDGET)
    return list(tasks.numbered(tx, (row.value for row in found)).values())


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
