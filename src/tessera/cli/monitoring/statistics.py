"""The `stats` command, and the view of its result.

In the statistics, `failed` counts failed attempts, `dead` counts tasks that have failed permanently, and
`jobs` counts recorded LLM calls.

The decorators from `options` pass each command the open `store` and `emit`, which prints a result with the
`@view` function for its type, or as JSON.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

import click

from tessera import models
from tessera.cli.common import options, text_layout
from tessera.cli.common.text_layout import Group, Renderable, Text, view
from tessera.cli.tasks.search import worker_named
from tessera.core.errors import Forbidden, InvalidRequest, ScopeDenied
from tessera.core.text.money import amount_text, measured_text
from tessera.core.timestamps import UNITS, moment

if TYPE_CHECKING:
    from tessera.library import Tessera

PAGES_PER_REPORT: Final = 200  # pages of history counted between two progress messages
_ORDERS: Final = {"worker": "slowest", "queue": "attempts", "model": "cost"}
_ATTEMPTS: Final = "done, errors, expired, failed, run median, run p95, wait median, wait p95"


@click.command()
@click.option(
    "--by",
    type=click.Choice(["worker", "queue", "model", "time"]),
    default="worker",
    help="What each row is. Default: worker.",
)
@options.queue_filter
@click.option("--worker", help="Only this worker.")
@click.option("--model", help="Only this model's calls.")
@click.option("--since", type=options.TIMESTAMP, help="From this time on: 1h, 30d, yesterday. Default: 1d.")
@click.option("--until", type=options.TIMESTAMP, help="Only before this time.")
@click.option(
    "--order",
    type=click.Choice(["slowest", "attempts", "failures", "cost", "name"]),
    help="Which rows come first. Default: the slowest workers, busiest queues or costliest models.",
)
@click.option("--limit", type=click.IntRange(1, 1_000), default=20, help="Rows to show. Default: 20.")
@options.prints
@options.takes_store
def stats(store: Tessera, emit: Any, by: str, since: str | None, order: str | None, **filters: Any) -> None:
    """Show throughput, failures, run time, waiting time and cost by worker, queue, model or time.

    The slowest worker comes first. Medians and 95th percentiles (p95) are within 4.5% of the true values. To
    see what needs attention now, use `tessera status`.

    \b
    Example:
      tessera stats
      tessera stats --by time --queue builds --since 7d
    """
    filters["worker"] = worker_named(store, filters["worker"])
    if since is None:
        since = _day_before(filters["until"] or store.health().time)
    if by != "time":
        filters |= {"by": by, "order": order or _ORDERS[by], "totals_only": True}
    result = store.statistics(since, **filters)
    while not result.complete and _count_history(store, result.progress):
        result = store.statistics(since, **filters)
    emit(result)
    if not result.complete:
        click.echo(
            f"These numbers are incomplete: {result.progress:.0%} of the history is counted.", err=True
        )


def _day_before(time: str) -> str:
    from tessera.core.limits import DAY_SECONDS, SECOND_US
    from tessera.core.timestamps import instant_us, rfc3339

    return rfc3339(instant_us(time) - DAY_SECONDS * SECOND_US)


def _count_history(store: Tessera, progress: float) -> bool:
    """Add more past events to the store's statistics, and print the progress.

    Each call processes a limited number of events. Return False if the caller lacks permission to update the
    statistics.
    """
    try:
        more = store.update_statistics().more
    except (Forbidden, InvalidRequest, ScopeDenied):
        return False
    click.echo(f"Counting the history: {progress:.0%}", err=True)
    for _ in range(PAGES_PER_REPORT if more else 0):
        if not store.update_statistics().more:
            break
    return True


@view
def _statistics(report: models.Statistics) -> Renderable:
    period = Text(f"{moment(report.since)} to {moment(report.until)}")
    if report.starts:
        return Group(period, _by_time(report))
    named = [(series.name, series.totals) for series in report.series]
    if report.others is not None:
        named.append((f"({report.omitted} more)", report.others.totals))
    if len(named) > 1:
        named.append(("(total)", report.total.totals))
    total = report.total.totals
    has_attempts = total.wait_p50 is not None or total.done or total.failed or total.dead or not total.jobs
    columns = ", ".join(
        [
            "name",
            *([_ATTEMPTS] if has_attempts else []),
            *(["cost, tokens"] if total.jobs else []),
            "last seen",
        ]
    )
    rows = [
        (
            name,
            *(_attempts(totals) if has_attempts else ()),
            *(
                (
                    _cost(totals.cost_usd, totals.unpriced, totals.tokens),
                    f"{totals.tokens:,}" if totals.tokens else None,
                )
                if total.jobs
                else ()
            ),
            totals.last_seen_at and moment(totals.last_seen_at),
        )
        for name, totals in named
    ]
    return Group(period, text_layout.table(columns, rows, none="No activity in this period."))


@view
def _updated(response: models.StatisticsUpdated) -> Renderable:
    return Text(f"{response.counted} counted.")


def _attempts(totals: models.Totals) -> tuple[object, ...]:
    """Return the cells of the columns in `_ATTEMPTS`."""
    failed = f"{totals.failed} ({totals.failure_rate:.1%})" if totals.failed else 0
    durations = (totals.run_p50, totals.run_p95, totals.wait_p50, totals.wait_p95)
    return totals.done, failed, totals.expired, totals.dead, *map(_duration, durations)


def _by_time(report: models.Statistics) -> Renderable:
    """Build a table with one row per time interval, omitting intervals without activity."""
    total = report.total
    unpriced = total.unpriced
    rows = [
        (
            moment(start),
            total.done[index],
            total.failed[index],
            total.dead[index],
            total.backlog[index],
            *(_duration(values[index]) for values in (total.run_p50, total.run_p95, total.wait_p50)),
            _cost(total.cost_usd[index], unpriced[index]),
        )
        for index, start in enumerate(report.starts)
        if any(values[index] for values in (total.done, total.failed, total.dead, total.cost_usd, unpriced))
        or total.wait_p50[index] is not None
        or total.backlog[index] != total.backlog[max(0, index - 1)]
    ]
    columns = "from, done, errors, failed, unfinished, run median, run p95, wait median, cost"
    return text_layout.table(columns, rows, none="No activity in this period.")


def _cost(dollars: float, unpriced: int, tokens: int = 0) -> str:
    return measured_text(
        dollars if dollars or tokens else None,
        f"${amount_text(dollars)}",
        unmeasured=unpriced > 0,
        short=True,
    )


def _duration(seconds: float | None) -> str | None:
    """Format a duration with two or three significant digits."""
    if seconds is None:
        return None
    unit, size = next(((unit, size) for unit, size in UNITS if seconds >= size), ("ms", 0.001))
    return f"{seconds / size:.{1 if seconds < 10 * size else 0}f} {unit}"
