"""The `counts`, `health`, `events`, `reap`, `workers` and `costs` commands.

The decorators from `options` pass each command the open `store` and `emit`, which prints a result as text or
JSON.
"""

from __future__ import annotations

from datetime import datetime, timedelta
from typing import TYPE_CHECKING, Any, Final

import click

from tessera import models
from tessera.cli.common import options
from tessera.core.limits import EVENTS_PAGE_MAX, PAGE_MAX
from tessera.core.runtime import Runtime, real_runtime

if TYPE_CHECKING:
    from tessera.library import Tessera

POLL_SECONDS: Final = 0.2  # between polls of `events --follow`
NAMES_SHOWN_MAX: Final = 5


@click.command()
@click.option(
    "--recount", is_flag=True, help="Also recount the tasks, and exit 1 if the stored counts differ."
)
@options.prints
@options.takes_store
def counts(store: Tessera, emit: Any, recount: bool) -> None:
    """Count each queue's tasks by stored state.

    This is a lower-level form of `tessera status`, which also shows what needs attention.

    \b
    Example:
      tessera counts --recount
    """
    result = store.counts(recount)
    emit(result)
    if not options.wants_json():
        _mention_delayed(store)
    if recount and result.agree is not True:
        raise click.exceptions.Exit(1)


def _mention_delayed(store: Tessera) -> None:
    """Point out the tasks that are counted as `ready`, but cannot be claimed yet."""
    for name, queue in store.health().queues.items():
        if queue.suspended:
            why = "waiting for a timer, a message, a budget or a step's limit"
            click.echo(f"{name}: queued includes {queue.suspended:,} {why}", err=True)
        elif queue.ready and queue.oldest_ready_age_seconds is None:
            why = "each waits for a retry, a delay or a limit"
            click.echo(f"{name}: no queued task can be claimed yet, {why}", err=True)


@click.command()
@options.prints
@options.takes_store
def health(store: Tessera, emit: Any) -> None:
    """Check the database and show the state of each queue.

    For each queue, shows the task counts, the age of the oldest queued task and the number of expired leases.
    Exits 1 if the database is unhealthy.

    This is a lower-level form of `tessera doctor`, meant for probes and scripts.

    \b
    Example:
      tessera health --json
    """
    result = store.health()
    emit(result)
    if not result.db_ok:
        raise click.exceptions.Exit(1)


@click.command()
@options.paged("event", "N", EVENTS_PAGE_MAX)
@click.option("--follow", "-f", is_flag=True, help="Keep printing new events until Ctrl-C.")
@options.prints
@options.takes_store
def events(store: Tessera, emit: Any, after: int, limit: int, follow: bool) -> None:
    """Print a page of the event log, or follow new events.

    For the history of one task, use `tessera logs`.

    \b
    Example:
      tessera events --after 1200 --follow --json
    """
    if not follow:
        emit(models.Events(store.events(after, limit)))
        return
    try:
        _follow(store, emit, after, limit, real_runtime())
    except KeyboardInterrupt:
        return


def _follow(store: Tessera, emit: Any, after: int, limit: int, runtime: Runtime) -> None:
    from tessera.cli.common.wait_until import poll_until

    last = after

    def page() -> list[models.Event]:
        nonlocal last
        batch = store.events(last, limit)
        for event in batch:
            emit(event)
            last = event.seq
        return batch

    poll_until(page, lambda batch: 0 if batch else POLL_SECONDS, None, runtime)


@click.command()
@options.prints
@options.takes_store
def reap(store: Tessera, emit: Any) -> None:
    """Recover tasks whose leases expired, and apply timeouts.

    This also releases the retries whose delay has passed. A running service or worker does all of this
    automatically.

    \b
    Example:
      tessera reap
    """
    emit(models.Reaped(store.reap()))


@click.command()
@options.prints
@options.takes_store
def workers(store: Tessera, emit: Any) -> None:
    """Show which tasks each worker is running.

    A worker whose lease expired in the last hour is listed too, because it may have crashed. `tessera status`
    reports such workers, along with other problems. To see idle workers and each worker's speed, use `tessera
    stats`.

    \b
    Example:
      tessera workers
    """
    emit(models.Workers(workers=store.workers(), whole=True, next=None))


@click.command()
@options.queue_filter
@click.option("--day", type=options.TIMESTAMP, help="Only this day: today, yesterday, 2026-12-01.")
@click.option("--since", type=options.TIMESTAMP, help="Only from this time on: 7d, yesterday, 2026-12-01.")
@click.option("--until", type=options.TIMESTAMP, help="Only before this time, or before this date begins.")
@options.label_filter
@click.option("--by-label", metavar="KEY", help="Also show the cost for each value of this label.")
@options.prints
@options.takes_store
def costs(
    store: Tessera,
    emit: Any,
    queue: str | None,
    day: str | None,
    since: str | None,
    until: str | None,
    **labels: Any,
) -> None:
    """Show the cost of LLM calls by queue, worker, model and day.

    Dates that you pass are in local time, but the output groups costs by UTC day. If --since and --until are
    the same date, the command shows that whole day. Without a period or a label, it also lists a team's
    most expensive tasks.

    Plain commands and agents in your own terminals, such as a lead, report no usage. Their work is not
    measured, and is named below the total.

    \b
    Example:
      tessera costs --day yesterday
      tessera costs --since 7d --queue builds
    """
    from tessera.changes.lookups import coding_queues

    if day and (since or until):
        raise click.UsageError("--day cannot be combined with --since or --until")
    if day := day or (since if since == until else None):
        since, until = _local_day(day)
    report = store.costs(queue, since, until, **labels)
    team_queues = [] if options.wants_json() else coding_queues(store, queue)
    if any(entry.name in team_queues for entry in report.queues):
        from tessera.cli.tasks.change_tables import show_costs

        show_costs(store, team_queues, report, by_task=not (since or until or labels["labels"]))
    else:
        emit(report)
    if not options.wants_json():
        _show_unmeasured(store, report, queue=queue, since=since, until=until, labels=labels["labels"])
    if since or until:
        start = _local_time(since, "the beginning")
        end = _local_time(until, "now")
        options.hint(f"Period: {start} to {end}")


def _show_unmeasured(store: Tessera, report: models.Costs, **filters: Any) -> None:
    """Name the workers of the newest matching tasks, and the agents, that have reported no usage."""
    from tessera.changes.change import Phase
    from tessera.changes.lookups import changes_among, coding_queues
    from tessera.changes.names import helper_queues
    from tessera.cli.tasks.waiting_hints import agents_of
    from tessera.core.text.safe_text import one_line

    teams = coding_queues(store)
    tasks = store.find_tasks(limit=PAGE_MAX, **options.given(**filters)).tasks
    tasks = [task for task in tasks if task.worker and task.queue not in helper_queues(teams)]
    # Merging a branch calls no model, so only a change's agents count.
    coding = [task.task_id for task in tasks if task.queue in teams]
    landing = {found.task.task_id for found in changes_among(store, coding, phase=Phase.LANDING)}
    names = {task.worker for task in tasks if task.worker and task.task_id not in landing}
    for task_id in sorted(landing)[:NAMES_SHOWN_MAX]:
        names |= {each.worker for each in store.code_change(task_id).rounds if each.worker}
    if not any(filters.values()):  # what an agent does in the user's terminal belongs to no task
        names |= {agent.name for agent in agents_of(store).listed.known}
    if missing := sorted(names - {entry.name for entry in report.workers}):
        more = f" and {len(missing) - NAMES_SHOWN_MAX:,} more" if len(missing) > NAMES_SHOWN_MAX else ""
        shown = one_line(", ".join(missing[:NAMES_SHOWN_MAX]))
        click.echo(f"\nNot measured, and so not included: the work of {shown}{more}.")


def _local_time(time: str | None, default: str) -> str:
    return f"{datetime.fromisoformat(time).astimezone():%Y-%m-%d %H:%M %Z}" if time else default


def _local_day(time: str) -> tuple[str, str]:
    """Return the start and the end of the local day that contains `time`."""
    day = datetime.fromisoformat(time).astimezone().date()
    start, end = (options.TIMESTAMP(str(day + timedelta(days))) for days in (0, 1))
    return str(start), str(end)
