"""Terminal output for concurrency limits, rate limits, budgets and pauses."""

from __future__ import annotations

from tessera import models
from tessera.cli.common import text_layout
from tessera.cli.common.text_layout import Group, Renderable, Text, view
from tessera.core.limits import HELD_BACK_COUNTED_MAX
from tessera.core.text.money import amount_text
from tessera.core.text.safe_text import visible


def _subject(limit: models.QueueLimit | models.InUse | models.PausedStarts) -> str:
    """Describe what a limit applies to: a resource, a kind of task or the whole queue."""
    return limit.resource or (f"kind {limit.kind}" if limit.kind else "the queue")


@view
def _render_limit(answer: models.QueueLimit) -> Renderable:
    if answer.at_once is answer.per_minute is None:
        return Text(visible(f"{answer.queue}: no limit for {_subject(answer)}."))
    return text_layout.table(
        "limit on, concurrency, per minute", [(_subject(answer), answer.at_once, answer.per_minute)], ""
    )


def held_back(count: int) -> str:
    """Format a message that says how many ready tasks are held back by limits.

    The store stops counting at `HELD_BACK_COUNTED_MAX`. If `count` reaches that number, the message starts
    with "At least".
    """
    least = "At least " if count >= HELD_BACK_COUNTED_MAX else ""
    return f"{least}{count} queued {'task is' if count == 1 else 'tasks are'} held back"


def _shared_table(limits: list[models.SharedLimit]) -> Renderable:
    rows = ((limit.resource, limit.at_once, limit.per_minute, limit.tokens_per_minute) for limit in limits)
    return text_layout.table(
        "shared by all queues, concurrency, per minute, tokens per minute?", rows, "No shared limits."
    )


def _used_table(answer: models.Limits | models.SharedLimits) -> Renderable:
    rows = (
        (
            _subject(limit),
            limit.leased,
            limit.at_once,
            limit.per_minute,
            limit.paused_until and text_layout.moment(limit.paused_until),
            limit.reason,
        )
        for limit in answer.used
    )
    tasks = text_layout.table(
        "in use, running, concurrency, per minute, paused until, reason", rows, "Nothing is in use."
    )
    if not answer.steps:
        return tasks
    counts = ((each.resource, each.running, each.waiting) for each in answer.steps)
    steps = text_layout.table("used by steps, running steps, waiting tasks", counts, "")
    return Group(tasks, Text(), steps) if answer.used else steps


@view
def _render_shared_limit(answer: models.SharedLimit) -> Renderable:
    return _shared_table([answer])


@view
def _render_removed_shared_limit(answer: models.RemovedSharedLimit) -> Renderable:
    return Text(visible(f"Removed the shared limit on {answer.resource}."))


@view
def _render_shared_limits(answer: models.SharedLimits) -> Renderable:
    return Group(_shared_table(answer.limits), Text(), _used_table(answer))


@view
def _render_limits(answer: models.Limits) -> Renderable:
    limits = ((_subject(limit), limit.at_once, limit.per_minute) for limit in answer.limits)
    count = answer.held_back + sum(each.waiting for each in answer.steps)
    none = "No limits of its own." if answer.shared or answer.steps else "No limits."
    return Group(
        text_layout.table("limit on, concurrency, per minute", limits, none),
        *((Text(), _shared_table(answer.shared)) if answer.shared else ()),
        Text(),
        _used_table(answer),
        Text(),
        Text(f"{held_back(count)}." if count else "No task is held back."),
    )


@view
def _render_paused(answer: models.PausedStarts) -> Renderable:
    scope = "All queues" if answer.all_queues else answer.queue
    if answer.paused_until is None:
        return Text(visible(f"{scope}: {_subject(answer)} is not paused."))
    until = text_layout.moment(answer.paused_until)
    return Text(visible(f"{scope}: {_subject(answer)} is paused until {until}."))


@view
def _render_budget_rule(answer: models.BudgetRule) -> Renderable:
    return _rules([answer] if answer.usd or answer.tokens else [], "The amounts were removed.")


def _rules(rules: list[models.BudgetRule], none: str) -> Renderable:
    rows = ((rule.label, rule.value or "(each)", _usd(rule.usd), rule.tokens, rule.per) for rule in rules)
    return text_layout.table("label, value, USD?, tokens?, per", rows, none)


def _usd(amount: float | None) -> str | None:
    return None if amount is None else amount_text(amount)


@view
def _render_budgets(answer: models.Budgets) -> Renderable:
    rules = _rules(answer.rules, "No budgets. Declare one: tessera limits budget tenant --usd 50")
    rows = [
        (
            f"{each.label}={each.value}",
            each.period or "total",
            _usd(each.spent_usd),
            _usd(each.usd),
            each.spent_tokens,
            each.tokens,
            each.question_id,
        )
        for each in answer.used
    ]
    used = text_layout.table(
        "label, period, USD spent, USD allowed?, tokens, tokens allowed?, question?", rows, ""
    )
    if rows and answer.rules:
        return Group(rules, Text(), used)
    return used if rows else rules
