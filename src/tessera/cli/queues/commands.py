"""`tessera queues`: create, inspect, pause, resume and remove queues."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Any, Final

import click

from tessera.cli.common import options
from tessera.cli.data import erasing

if TYPE_CHECKING:
    from tessera.library import Tessera

SETTINGS: Final = {
    "heartbeat_seconds": "Expected interval between heartbeats, 1 to 600. Default: 60.",
    "miss_limit": "Missed heartbeats before the lease expires, 1 to 10. Default: 3.",
    "lease_seconds": "Maximum length of a lease, even with heartbeats, 1 to 3600. Default: 600.",
    "max_attempts": "Failed attempts before a task fails, 1 to 20. Default: 3.",
    "max_crashes": "Crashes in a row before a task fails, 0 to 20. Default: 0 (they count as failures).",
    "backoff_base_seconds": "Maximum delay before the first retry, 0 to 2592000 (30 days). Default: 30.",
    "backoff_cap_seconds": "Maximum delay before any retry, 0 to 2592000. Default: 900.",
    "weight": "Relative share of a worker that serves several queues, 1 to 1000. Default: 1.",
}


queue_name = click.argument("name", shell_complete=options.complete_queues)
settings = options.combined(
    *(
        click.option(
            f"--{name.replace('_', '-')}",
            type=options.WHOLE_SECONDS if name.endswith("_seconds") else int,
            help=text,
        )
        for name, text in SETTINGS.items()
    )
)


@click.group()
def queues() -> None:
    """Create, list, pause and resume queues.

    \b
    Example:
      tessera queues define builds --lease-seconds 900
    """


@queues.command()
@queue_name
@settings
@click.option(
    "--turns-by", metavar="LABEL", help="Let the values of this label take turns. '' turns that off."
)
@click.option("--paused/--no-paused", default=None, help="Pause or resume the queue.")
@options.prints
@options.makes_store
def define(store: Tessera, emit: Any, name: str, **given: Any) -> None:
    """Create a queue or change its settings.

    An existing queue keeps the settings that you omit.

    \b
    Example:
      tessera queues define builds --heartbeat-seconds 30 --max-attempts 5
    """
    changes = options.given(**given)
    if given["turns_by"] == "":
        changes["turns_by"] = None
    emit(store.define_queue(name, **changes))


@queues.command("list")
@options.paged("queue", "NAME")
@options.prints
@options.takes_store
def list_(store: Tessera, emit: Any, **page: Any) -> None:
    """List queues and their settings.

    \b
    Example:
      tessera queues list
    """
    emit(store.queues_page(**page))


@queues.command()
@queue_name
@options.prints
@options.takes_store
def backlog(store: Tessera, emit: Any, name: str) -> None:
    """Count a queue's unfinished tasks.

    \b
    Example:
      tessera queues backlog builds
    """
    emit(store.backlog(name))


@queues.command()
@queue_name
@options.prints
@options.takes_store
def pause(store: Tessera, emit: Any, name: str) -> None:
    """Pause a queue, so that no new tasks start.

    Running tasks continue, and you can still enqueue tasks. Undo with `tessera queues resume`.

    `tessera queues pause` is an alias of `tessera pause`.

    \b
    Example:
      tessera pause builds
      tessera queues pause builds
    """
    _report_state(emit, store.pause_queue(name))
    options.hint(f"Running tasks continue. Resume the queue: tessera queues resume {name}")


@queues.command()
@queue_name
@options.prints
@options.takes_store
def resume(store: Tessera, emit: Any, name: str) -> None:
    """Resume a paused queue.

    `tessera queues resume` is an alias of `tessera unpause`.

    \b
    Example:
      tessera unpause builds
      tessera queues resume builds
    """
    from tessera.cli.queues.limit_views import timed_pause

    _report_state(emit, store.resume_queue(name))
    if pause := timed_pause(store, name):
        options.hint(f"However, {pause}. To end that pause: tessera limits pause {name} 0")


@queues.command()
@queue_name
@erasing.flags
@options.prints
@options.takes_store
def remove(store: Tessera, emit: Any, name: str, **flags: bool) -> None:
    """Permanently remove a queue that has no tasks or schedules.

    Its notes, settings and dead ends go with it. The ids and receipts of its former tasks stay.

    \b
    Example:
      tessera queues remove builds --dry-run
    """
    erasing.run(emit, partial(store.remove_queue, name), partial(erasing.describe_queue, name), **flags)


def _report_state(emit: Any, queue: Any) -> None:
    if options.wants_json():
        emit(queue)
    else:
        click.echo(f"{'Paused' if queue.paused else 'Resumed'} queue {queue.name}.")
