"""`tessera limits`: concurrency limits, rate limits, budgets and temporary pauses.

A limit applies to a whole queue, a kind of task, or a resource: a name for something that tasks use, such as
`account:acme`. `at_once` is a concurrency limit. A shared limit covers all queues together.

The decorators from `options` pass each command the open `store` and `emit`, which prints a result with the
`@view` function for its type, or as JSON.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import click

from tessera import models
from tessera.cli.common import options, text_layout
from tessera.cli.common.text_layout import Group, Renderable, Text, view
from tessera.core.limits import HELD_BACK_COUNTED_MAX, UNLIMITED
from tessera.core.text.money import amount_text
from tessera.core.text.safe_text import visible
from tessera.core.timestamps import moment

if TYPE_CHECKING:
    from tessera.library import Tessera

kind = click.option("--kind", metavar="KIND", help="Apply to all tasks of this kind together.")
resource = click.option("--resource", metavar="NAME", help="Apply to tasks that use this resource.")
queue_unless_all = click.argument("queue", required=False, shell_complete=options.complete_queues)


class _NumberOrUnlimited(click.ParamType[int | str]):
    """An integer, or the word that removes a limit."""

    name = "limit"

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> int | str:
        try:
            return UNLIMITED if value == UNLIMITED else int(value)
        except ValueError:
            self.fail(f"{value!r} is neither an integer nor `{UNLIMITED}`", param, ctx)


def _changed(current: models.QueueLimit | models.SharedLimit | None, given: dict[str, Any]) -> dict[str, Any]:
    """Return a limit's numbers: those that were given, and the current ones for the rest."""
    numbers = {}
    for name, value in given.items():
        if value is None:
            numbers[name] = getattr(current, name) if current else None
        else:
            numbers[name] = None if value == UNLIMITED else value
    return numbers


def _require_scope(queue: str | None, *, all_queues: bool) -> None:
    if all_queues == (queue is not None):
        raise click.UsageError("Specify either QUEUE or --all-queues.")


@click.group()
def limits() -> None:
    """Set concurrency limits and rate limits, or pause tasks for a while.

    \b
    Example:
      tessera limits define builds --at-once 20
      tessera limits define builds --resource 'account:*' --at-once 2 --per-minute 30
      tessera limits define --all-queues --resource provider:openai --at-once 4
    """


@limits.command()
@queue_unless_all
@click.option("--all-queues", is_flag=True, help="Limit a resource across all queues, and share its pauses.")
@kind
@resource
@click.option(
    "--at-once",
    "--concurrency",
    "at_once",
    type=_NumberOrUnlimited(),
    metavar="N",
    help="Maximum number of running tasks.",
)
@click.option(
    "--per-minute",
    "--rate-limit",
    "per_minute",
    type=_NumberOrUnlimited(),
    metavar="N",
    help="Maximum number of tasks started per minute.",
)
@click.option(
    "--tokens-per-minute",
    type=_NumberOrUnlimited(),
    metavar="N",
    help="With --all-queues: maximum tokens that Python tasks' steps use per minute.",
)
@options.prints
@options.takes_store
def define(
    store: Tessera,
    emit: Any,
    queue: str | None,
    all_queues: bool,
    kind: str | None,
    resource: str | None,
    **given: Any,
) -> None:
    """Limit a queue, a kind of task or a resource.

    A limit that you omit keeps its value. To remove one, pass `unlimited` as its N. With QUEUE and no limit
    at all, the command removes both limits of that queue, kind or resource.

    If a resource name ends in `*`, the limits apply to each resource whose name has that prefix.

    With --all-queues, the resource is shared: its limits and pauses apply to all queues together. It stays
    shared until you run `tessera limits unshare`, even if you set neither --at-once nor --per-minute.

    \b
    Example:
      tessera limits define builds --at-once 20
      tessera limits define builds --kind deploy --at-once 1
      tessera limits define builds --resource 'account:*' --per-minute 30
      tessera limits define --all-queues --resource provider:openai --at-once 4
    """
    _require_scope(queue, all_queues=all_queues)
    if queue is None:
        if kind is not None or resource is None:
            raise click.UsageError("--all-queues needs --resource, and cannot be combined with --kind.")
        shared = {limit.resource: limit for limit in store.shared_limits(limit=1).limits}
        emit(store.define_shared_limit(resource, **_changed(shared.get(resource), given)))
        return
    if given.pop("tokens_per_minute") is not None:
        raise click.UsageError("--tokens-per-minute needs --all-queues and --resource, instead of QUEUE.")
    if any(value is not None for value in given.values()):
        defined = {(limit.kind, limit.resource): limit for limit in store.limits(queue, limit=1).limits}
        given = _changed(defined.get((kind, resource)), given)
    emit(store.define_limit(queue, kind=kind, resource=resource, **given))


@limits.command()
@click.argument("resource")
@options.prints
@options.takes_store
def unshare(store: Tessera, emit: Any, resource: str) -> None:
    """Remove a limit that was defined with --all-queues.

    \b
    Example:
      tessera limits unshare provider:openai
    """
    emit(store.remove_shared_limit(resource))


@limits.command()
@queue_unless_all
@click.option("--all-queues", is_flag=True, help="Show the shared limits and their total usage.")
@options.paged("resource", "NAME")
@options.prints
@options.takes_store
def show(store: Tessera, emit: Any, queue: str | None, all_queues: bool, **page: Any) -> None:
    """Show a queue's limits and their current usage.

    Also shows how many queued tasks the limits are holding back.

    \b
    Example:
      tessera limits show builds
      tessera limits show --all-queues
    """
    _require_scope(queue, all_queues=all_queues)
    emit(store.shared_limits(**page) if queue is None else store.limits(queue, **page))


@limits.command()
@options.queue
@click.argument("seconds", type=options.SECONDS, metavar="DURATION")
@kind
@resource
@click.option("--reason", metavar="TEXT", help="The reason, shown by `limits show`.")
@options.prints
@options.takes_store
def pause(store: Tessera, emit: Any, queue: str, seconds: float, **fields: Any) -> None:
    """Stop tasks from starting for a while.

    Use this when a provider responds with "too many requests". A DURATION of 0 ends the pause.

    Use --kind or --resource to pause only some of the queue's tasks. A resource that was defined with `limits
    define --all-queues` is paused in every queue.

    \b
    Example:
      tessera limits pause builds 90s --resource account:acme
      tessera limits pause builds 0 --resource account:acme
    """
    emit(store.pause_starts(queue, seconds, **fields))


@limits.command()
@click.argument("label", metavar="KEY[=VALUE]")
@click.option(
    "--usd",
    type=options.Dollars(min=0, min_open=True),
    metavar="USD",
    help="The dollars that need no approval.",
)
@click.option("--tokens", type=int, metavar="N", help="The tokens that need no approval.")
@click.option(
    "--per",
    type=click.Choice(["month", "day", "total"]),
    default="month",
    help="The calendar period, in UTC.",
)
@click.option("--remove", is_flag=True, help="Remove the amounts.")
@options.prints
@options.takes_store
def budget(store: Tessera, emit: Any, label: str, remove: bool, **rule: Any) -> None:
    """Give each value of a label a budget, across all queues.

    With KEY=VALUE, the amounts replace those of KEY for this value. Once a budget is spent, its Python tasks
    start no more steps, and one question asks for more.

    \b
    Example:
      tessera limits budget tenant --usd 50 --per month
      tessera limits budget tenant=acme --usd 500
    """
    if remove != (rule["usd"] is None and rule["tokens"] is None):
        raise click.UsageError("Specify either an amount (--usd, --tokens) or --remove.")
    emit(store.define_budget(*label.split("=", 1), **rule))


@limits.command()
@click.argument("label", metavar="[KEY=VALUE]", required=False)
@options.paged("label", "KEY=VALUE")
@options.prints
@options.takes_store
def budgets(store: Tessera, emit: Any, label: str | None, **page: Any) -> None:
    """Show the budgets of labels, and what each value has spent.

    \b
    Example:
      tessera limits budgets
      tessera limits budgets tenant=acme
    """
    emit(store.budgets(*label.split("=", 1) if label else (), **page))


def _subject(limit: models.QueueLimit | models.InUse | models.PausedStarts) -> str:
    """Describe what a limit applies to: a resource, a kind of task or the whole queue."""
    return limit.resource or (f"kind {limit.kind}" if limit.kind else "the queue")


@view
def _render_limit(limit: models.QueueLimit) -> Renderable:
    if limit.at_once is None and limit.per_minute is None:
        return Text(visible(f"{limit.queue}: no limit for {_subject(limit)}."))
    return text_layout.table(
        "limit on, concurrency, per minute", [(_subject(limit), limit.at_once, limit.per_minute)], none=""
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


def _used_table(response: models.Limits | models.SharedLimits) -> Renderable:
    rows = (
        (
            _subject(limit),
            limit.leased,
            limit.at_once,
            limit.per_minute,
            limit.paused_until and moment(limit.paused_until),
            limit.reason,
        )
        for limit in response.used
    )
    tasks = text_layout.table(
        "in use, running, concurrency, per minute, paused until, reason", rows, "Nothing is in use."
    )
    if not response.steps:
        return tasks
    counts = ((usage.resource, usage.running, usage.waiting) for usage in response.steps)
    steps = text_layout.table("used by steps, running steps, waiting tasks", counts, none="")
    return Group(tasks, Text(), steps) if response.used else steps


@view
def _render_shared_limit(limit: models.SharedLimit) -> Renderable:
    return _shared_table([limit])


@view
def _render_removed_shared_limit(removed: models.RemovedSharedLimit) -> Renderable:
    return Text(visible(f"Removed the shared limit on {removed.resource}."))


@view
def _render_shared_limits(response: models.SharedLimits) -> Renderable:
    return Group(_shared_table(response.limits), Text(), _used_table(response))


@view
def _render_limits(response: models.Limits) -> Renderable:
    limits = ((_subject(limit), limit.at_once, limit.per_minute) for limit in response.limits)
    count = response.held_back + sum(usage.waiting for usage in response.steps)
    none = "No limits of its own." if response.shared or response.steps else "No limits."
    return Group(
        text_layout.table("limit on, concurrency, per minute", limits, none),
        *((Text(), _shared_table(response.shared)) if response.shared else ()),
        Text(),
        _used_table(response),
        Text(),
        Text(f"{held_back(count)}." if count else "No task is held back."),
    )


@view
def _render_paused(response: models.PausedStarts) -> Renderable:
    scope = "All queues" if response.all_queues else response.queue
    if response.paused_until is None:
        return Text(visible(f"{scope}: {_subject(response)} is not paused."))
    until = moment(response.paused_until)
    return Text(visible(f"{scope}: {_subject(response)} is paused until {until}."))


@view
def _render_budget_rule(rule: models.BudgetRule) -> Renderable:
    return _rules([rule] if rule.usd or rule.tokens else [], "The amounts were removed.")


def _rules(rules: list[models.BudgetRule], none: str) -> Renderable:
    rows = ((rule.label, rule.value or "(each)", _usd(rule.usd), rule.tokens, rule.per) for rule in rules)
    return text_layout.table("label, value, USD?, tokens?, per", rows, none)


def _usd(amount: float | None) -> str | None:
    return None if amount is None else amount_text(amount)


@view
def _render_budgets(response: models.Budgets) -> Renderable:
    rules = _rules(response.rules, "No budgets. Declare one: tessera limits budget tenant --usd 50")
    rows = [
        (
            f"{usage.label}={usage.value}",
            usage.period or "total",
            _usd(usage.spent_usd),
            _usd(usage.usd),
            usage.spent_tokens,
            usage.tokens,
            usage.question_id,
        )
        for usage in response.used
    ]
    used = text_layout.table(
        "label, period, USD spent, USD allowed?, tokens, tokens allowed?, question?", rows, none=""
    )
    if rows and response.rules:
        return Group(rules, Text(), used)
    return used if rows else rules
