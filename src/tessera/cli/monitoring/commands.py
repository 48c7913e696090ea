"""Looking at the store as a whole: counts, health, the log, and the reaper."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

import click

from tessera.cli.common import options
from tessera.core.limits import EVENTS_PAGE_MAX

if TYPE_CHECKING:
    from tessera import models
    from tessera.library import Tessera

LOOK_SECONDS: Final = 0.2  # between two looks of `events --follow`


@click.command()
@click.option("--recount", is_flag=True, help="Count the tasks themselves too; exit 1 when the two disagree.")
@options.prints
@options.takes_store
def counts(store: Tessera, say: Any, recount: bool) -> None:
    """Show how many tasks are in each state.

    \b
    Example:
      tessera counts --recount
    """
    answer = store.counts(recount)
    say(answer)
    if not options.wants_json():
        _tell_delayed(store)
    if recount and answer.agree is not True:
        raise click.exceptions.Exit(1)


def _tell_delayed(store: Tessera) -> None:
    """Say which queues have ready tasks and give none of them away now."""
    for name, queue in store.health().queues.items():
        if queue.ready and queue.oldest_ready_age_seconds is None:
            why = "each waits for a retry, a delay or a limit"
            click.echo(f"{name}: no ready task can be claimed yet, {why}", err=True)


@click.command()
@options.prints
@options.takes_store
def health(store: Tessera, say: Any) -> None:
    """Show whether the store answers, and what is late in it. Exits 1 when the database is not well.

    \b
    Example:
      tessera health --json
    """
    answer = store.health()
    say(answer)
    if not answer.db_ok:
        raise click.exceptions.Exit(1)


@click.command()
@options.paged("seq", "N", EVENTS_PAGE_MAX)
@click.option("--follow", "-f", is_flag=True, help="Go on with what happens, until Ctrl-C.")
@options.prints
@options.takes_store
def events(store: Tessera, say: Any, after: int, limit: int, follow: bool) -> None:
    """Read the log, or follow it: a page of it, or one line an event without end.

    \b
    Example:
      tessera events --after 1200 --follow --json
    """
    from tessera import models

    if not follow:
        say(models.Events(store.events(after, limit)))
        return
    try:
        _follow(store, say, after, limit)
    except KeyboardInterrupt:
        return


def _follow(store: Tessera, say: Any, after: int, limit: int) -> None:
    from tessera.cli.common.wait_until import ask_until

    last = after

    def page() -> list[models.Event]:
        nonlocal last
        lines = store.events(last, limit)
        for line in lines:
            say(line)
            last = line.seq
        return lines

    ask_until(page, lambda lines: 0 if lines else LOOK_SECONDS, within=None)


@click.command()
@options.prints
@options.takes_store
def reap(store: Tessera, say: Any) -> None:
    """Settle everything that has fallen due: lapsed leases, retries, parks whose time is up.

    \b
    Example:
      tessera reap
    """
    from tessera import models

    say(models.Reaped(store.reap()))


@click.command()
@options.prints
@options.takes_store
def workers(store: Tessera, say: Any) -> None:
    """Show which worker holds which task, and whose lease expired in the last hour.

    \b
    Example:
      tessera workers
    """
    from tessera import models

    say(models.Workers(workers=store.workers(), whole=True, next=None))


@click.command()
@options.queue_filter
@click.option("--day", type=options.TIMESTAMP, help="Only this day: today, yesterday, 2026-12-01.")
@click.option("--since", type=options.TIMESTAMP, help="Only from this time on: 7d, yesterday, 2026-12-01.")
@click.option("--until", type=options.TIMESTAMP, help="Only before this time. A date means its midnight.")
@options.prints
@options.takes_store
def costs(
    store: Tessera, say: Any, queue: str | None, day: str | None, since: str | None, until: str | None
) -> None:
    """Show the cost of LLM calls by queue, worker, model and day.

    Dates in options are local, and the table of days is in UTC. The same date for --since and --until selects
    that whole day.

    \b
    Example:
      tessera costs --day yesterday
      tessera costs --since 7d --queue builds
    """
    from tessera.core.canonical_json import strict_json

    if day and (since or until):
        raise click.UsageError("--day cannot be combined with --since or --until")
    if day := day or (since if since == until else None):
        since, until = _local_day(day)
    say(store.door.call("costs", strict_json(options.given(queue=queue, since=since, until=until))))


def _local_day(time: str) -> tuple[str, str]:
    """Return the start and the end of the local day that contains `time`."""
    from datetime import datetime, timedelta

    day = datetime.fromisoformat(time).astimezone().date()
    start, end = (options.TIMESTAMP(str(day + timedelta(days))) for days in (0, 1))
    return str(start), str(end)
