"""`tessera schedules`: tasks that are due again and again."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

import click

from tessera.cli.common import options

if TYPE_CHECKING:
    from tessera.library import Tessera

TASK_FIELDS: Final = (
    "queue", "kind", "brief", "effect_class", "priority", "title", "uses", "alone", "cancel_after_seconds",
)  # fmt: skip


@click.group()
def schedules() -> None:
    """Enqueue tasks by the clock: define, list, pause, run and remove schedules.

    \b
    Example:
      tessera schedules define nightly --cron "0 3 * * *" --timezone Europe/Berlin \\
        --queue builds --kind test --brief '{"target": "all"}'
    """


@schedules.command()
@click.argument("name")
@click.option("--cron", help='Minute, hour, day of the month, month, day of the week, such as "0 3 * * 1".')
@click.option("--timezone", metavar="ZONE", help="By whose clocks, such as Europe/Berlin. New: UTC.")
@click.option(
    "--every", "every_seconds", type=options.WHOLE_SECONDS, metavar="SECONDS", help="Or every so often: 15m."
)
@click.option("--queue", shell_complete=options.complete_queues, help="The queue of the tasks.")
@click.option("--kind", help="Their kind.")
@click.option("--brief", type=options.DOCUMENT, help="Their brief: JSON, @FILE or -.")
@click.option("--effect", "effect_class", type=options.EFFECT, help="What they may change. New: read.")
@click.option("--priority", type=int, help="High goes first, -1000 to 1000. New: 0.")
@click.option("--title", help="What lists call them.")
@click.option("--uses", multiple=True, metavar="NAME", help="What limits may be about; may be repeated.")
@click.option("--alone", multiple=True, metavar="NAME", help="What no other task may use meanwhile.")
@click.option(
    "--cancel-after",
    "cancel_after_seconds",
    type=options.SECONDS,
    metavar="SECONDS",
    help="Cancel a task that has not ended by then.",
)
@click.option(
    "--missed",
    type=click.Choice(["none", "last", "all"]),
    help="Slots that get a task late, if nothing ran when they came. New: last.",
)
@click.option(
    "--overlap",
    type=click.Choice(["wait", "skip", "cancel", "allow"]),
    help="If the task before has not ended: wait for its end, skip the slot, cancel that task, or allow "
    "both. New: wait.",
)
@options.prints
@options.makes_store
def define(store: Tessera, say: Any, name: str, **given: Any) -> None:
    """Enqueue a task again and again, or change what is given.

    A service, `tessera work` or `tessera reap` must run for the tasks to be made.

    \b
    Example:
      tessera schedules define nightly --cron "0 3 * * *" --timezone Europe/Berlin \\
        --queue builds --kind test --brief '{"target": "all"}'
      tessera schedules define nightly --cron "30 4 * * *"
      tessera schedules define news --every 15m --queue feeds --kind poll --brief '{}'
    """
    given = options.given(**given)
    task = {field: given.pop(field) for field in TASK_FIELDS if field in given}
    if task:
        given["task"] = task
    defined = store.define_schedule(name, **given)
    say(defined)
    if defined.every_seconds is not None and "timezone" in given:
        click.echo("warning: --every counts in UTC. For a time of day in that zone, use --cron.", err=True)
    if not _is_reaped(store):
        click.echo(
            "Nothing runs that makes the tasks: start tessera serve or a worker, or run tessera reap every "
            "minute.",
            err=True,
        )


def _is_reaped(store: Tessera) -> bool:
    """Whether somebody has lately settled what was due."""
    from tessera.core.limits import REAP_SECONDS_MAX, SECOND_US
    from tessera.core.timestamps import instant_us

    health = store.health()
    last = health.reaper_last_run
    return last is not None and instant_us(health.time) - instant_us(last) <= 2 * REAP_SECONDS_MAX * SECOND_US


@schedules.command("list")
@options.paged("schedule", "NAME")
@options.prints
@options.takes_store
def list_(store: Tessera, say: Any, **page: Any) -> None:
    """List a page of the schedules, with their next slot and latest task.

    \b
    Example:
      tessera schedules list
    """
    say(store.schedules_page(**page))


@schedules.command()
@click.argument("name")
@options.prints
@options.takes_store
def pause(store: Tessera, say: Any, name: str) -> None:
    """Make no tasks until the schedule is resumed.

    \b
    Example:
      tessera schedules pause nightly
    """
    say(store.pause_schedule(name))


@schedules.command()
@click.argument("name")
@options.prints
@options.takes_store
def resume(store: Tessera, say: Any, name: str) -> None:
    """Go on with the next slot.

    \b
    Example:
      tessera schedules resume nightly
    """
    say(store.resume_schedule(name))


@schedules.command()
@click.argument("name")
@options.prints
@options.takes_store
def run(store: Tessera, say: Any, name: str) -> None:
    """Make the task now, beside the slots, and print its id.

    With `--overlap skip` none is made while the one before is unfinished: then the id is that one's.

    \b
    Example:
      tessera schedules run nightly
    """
    from tessera import models

    say(models.Enqueued(store.run_schedule(name)))


@schedules.command()
@click.argument("name")
@options.prints
@options.takes_store
def remove(store: Tessera, say: Any, name: str) -> None:
    """Make no more tasks by a schedule; those that were made stay.

    \b
    Example:
      tessera schedules remove nightly
    """
    say(store.remove_schedule(name))
