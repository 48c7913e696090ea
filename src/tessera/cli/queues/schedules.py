"""`tessera schedules`: recurring tasks.

A scheduled task's input is either `words` (plain text) or a `brief` (JSON).

The decorators from `options` pass each command the open `store` and `emit`, which prints a result with the
`@view` function for its type, or as JSON.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

import click

from tessera import models
from tessera.cli.common import options, text_layout, unknown_names
from tessera.cli.common.model_options import SCHEDULE_HELP, TASK_HELP
from tessera.cli.common.text_layout import Renderable, view
from tessera.core import text_tasks
from tessera.core.limits import REAP_SECONDS_MAX, SECOND_US
from tessera.core.timestamps import moment
from tessera.queue.schedules.slots import described

if TYPE_CHECKING:
    from tessera.library import Tessera

TASK_FIELDS: Final = (
    "queue", "kind", "brief", "effect_class", "priority", "title", "uses", "alone", "cancel_after_seconds",
    "labels",
)  # fmt: skip


@click.group()
def schedules() -> None:
    """Schedule recurring tasks by cron expression or interval.

    \b
    Example:
      tessera schedules define nightly --cron "0 3 * * *" --queue builds \\
        --timezone Europe/Berlin --kind test --brief '{"target": "all"}'
    """


@schedules.command()
@click.argument("name")
@click.argument("words", required=False, type=options.TEXT)
@click.option("--cron", help=SCHEDULE_HELP["cron"])
@click.option("--timezone", metavar="ZONE", help=SCHEDULE_HELP["timezone"])
@click.option(
    "--every",
    "every_seconds",
    type=options.WHOLE_SECONDS,
    metavar="SECONDS",
    help="An interval instead of --cron: 15m.",
)
@click.option("--queue", shell_complete=options.complete_queues, help="The queue to add the tasks to.")
@click.option("--kind", help=f"The tasks' kind. Default: {text_tasks.DEFAULT_KIND}.")
@click.option("--brief", type=options.DOCUMENT, help="The tasks' input, instead of words: JSON, @FILE or -.")
@click.option("--effect", "effect_class", type=options.EFFECT, help=TASK_HELP["effect_class"])
@click.option("--priority", type=options.Priority(), help=f"{options.Priority.HELP} Default: 0.")
@click.option("--title", help=TASK_HELP["title"])
@click.option("--uses", "--resource", "uses", multiple=True, metavar="NAME", help=TASK_HELP["uses"])
@click.option("--alone", "--lock", "alone", multiple=True, metavar="NAME", help=TASK_HELP["alone"])
@click.option(
    "--cancel-after",
    "cancel_after_seconds",
    type=options.SECONDS,
    metavar="SECONDS",
    help=TASK_HELP["cancel_after_seconds"],
)
@options.new_labels
@click.option("--missed", type=click.Choice(["none", "last", "all"]), help=SCHEDULE_HELP["missed"])
@click.option(
    "--overlap", type=click.Choice(["wait", "skip", "cancel", "allow"]), help=SCHEDULE_HELP["overlap"]
)
@options.prints
@options.makes_store
def define(store: Tessera, emit: Any, name: str, words: str | None, **settings: Any) -> None:
    """Create a schedule or change its settings.

    Describe the task in WORDS, which may be @FILE or -, or pass JSON with --brief.

    An existing schedule keeps the settings that you omit. Scheduled tasks are created only while `tessera
    serve` or `tessera work` is running. Without either, run `tessera reap` regularly to enqueue the tasks
    that are due.

    \b
    Example:
      tessera schedules define nightly --cron "0 3 * * *" --queue builds \\
        --timezone Europe/Berlin --kind test --brief '{"target": "all"}'
      tessera schedules define audit "Audit the dependencies" --every 1d --queue jobs
      tessera schedules define nightly --cron "30 4 * * *"
      tessera schedules define news --every 15m --queue feeds --kind poll --brief '{}'
    """
    settings = options.given(**settings)
    task: dict[str, Any] = {field: settings.pop(field) for field in TASK_FIELDS if field in settings}
    if words is not None and "brief" in task:
        raise click.UsageError("a task's input is either words or --brief")
    if task or words is not None:
        settings["task"] = _completed(store, name, task, words)
    defined = store.define_schedule(name, **settings)
    emit(defined)
    if defined.every_seconds is not None and "timezone" in settings:
        click.echo(
            "warning: --every uses UTC, not --timezone. For a time of day in that zone, use --cron.", err=True
        )
    if not _is_reaped(store):
        click.echo(
            "No process is creating scheduled tasks: start tessera serve or a worker, or run tessera reap "
            "every minute.",
            err=True,
        )


def _completed(store: Tessera, name: str, task: dict[str, Any], words: str | None) -> dict[str, Any]:
    """Return the changes to a schedule's task, with its words and, for a new schedule, the default kind.

    A task that is described in words keeps them, unless `task` has a JSON brief.
    """
    before: dict[str, Any] = next(
        (schedule.task for schedule in store.schedules() if schedule.name == name), {}
    )
    if words is None and "brief" not in task:
        words = text_tasks.words_of(before.get("brief"), before.get("labels"))
    elif words is not None and "queue" in task:
        unknown_names.create_if_missing(store, task["queue"])
    if words is not None:
        task = task | text_tasks.fields(words, task.get("labels", before.get("labels")))
    if not before and "brief" not in task:
        raise click.UsageError("the task is missing: describe it in WORDS, or pass --brief")
    return task if before else {"kind": text_tasks.DEFAULT_KIND, **task}


def _is_reaped(store: Tessera) -> bool:
    """Return True if the background job that enqueues scheduled tasks (the reaper) ran recently."""
    from tessera.core.timestamps import instant_us

    health = store.health()
    last = health.reaper_last_run
    return last is not None and instant_us(health.time) - instant_us(last) <= 2 * REAP_SECONDS_MAX * SECOND_US


@schedules.command("list")
@options.paged("schedule", "NAME")
@options.prints
@options.takes_store
def list_(store: Tessera, emit: Any, **page: Any) -> None:
    """List schedules with their next run and latest task.

    \b
    Example:
      tessera schedules list
    """
    emit(store.schedules_page(**page))


@schedules.command()
@click.argument("name")
@options.prints
@options.takes_store
def pause(store: Tessera, emit: Any, name: str) -> None:
    """Stop creating tasks until the schedule is resumed.

    \b
    Example:
      tessera schedules pause nightly
    """
    emit(store.pause_schedule(name))


@schedules.command()
@click.argument("name")
@options.prints
@options.takes_store
def resume(store: Tessera, emit: Any, name: str) -> None:
    """Resume a schedule from its next run.

    Runs that were missed during the pause are skipped.

    \b
    Example:
      tessera schedules resume nightly
    """
    emit(store.resume_schedule(name))


@schedules.command()
@click.argument("name")
@options.prints
@options.takes_store
def run(store: Tessera, emit: Any, name: str) -> None:
    """Enqueue a schedule's task now, and print the task's id.

    The regular runs are not affected. If the schedule has `--overlap skip` and its previous task is
    unfinished, no task is created. The previous task's id is printed instead.

    \b
    Example:
      tessera schedules run nightly
    """
    emit(models.Enqueued(store.run_schedule(name)))


@schedules.command()
@click.argument("name")
@options.prints
@options.takes_store
def remove(store: Tessera, emit: Any, name: str) -> None:
    """Remove a schedule and keep its existing tasks.

    \b
    Example:
      tessera schedules remove nightly
    """
    emit(store.remove_schedule(name))
    options.hint(f"Removed schedule {name}. Its existing tasks are kept.")


@view
def _render_schedule(schedule: models.Schedule) -> Renderable:
    """Render one schedule as a table."""
    return _render_schedules(models.Schedules([schedule], next=None))


@view
def _render_schedules(page: models.Schedules) -> Renderable:
    """Render a row for each schedule."""
    rows = (
        (
            entry.name,
            described(entry),
            entry.task["queue"],
            entry.task["kind"],
            _next(entry),
            entry.last_task_id,
        )
        for entry in page.schedules
    )
    columns = "schedule, when, queue, kind, next (UTC), latest task"
    return text_layout.table(
        columns, rows, none="No schedules yet. Create one: tessera schedules define --help"
    )


def _next(entry: models.Schedule) -> str:
    """Return the time of a schedule's next run, or "paused" or "never"."""
    if entry.paused:
        return "paused"
    return "never" if entry.next_at is None else moment(entry.next_at)
