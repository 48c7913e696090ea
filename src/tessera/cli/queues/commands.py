"""`tessera queues`: create, inspect, pause, resume and remove queues.

The decorators from `options` pass each command the open `store` and `emit`, which prints a result with the
`@view` function for its type, or as JSON.
"""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Any

import click

from tessera import models
from tessera.cli.common import options, text_layout
from tessera.cli.common.model_options import queue_settings
from tessera.cli.common.text_layout import Renderable, view
from tessera.cli.common.unknown_names import ADD_A_TASK
from tessera.cli.data import erasing

if TYPE_CHECKING:
    from tessera.library import Tessera

queue_name = click.argument("name", shell_complete=options.complete_queues)


@click.group()
def queues() -> None:
    """Create, list, pause and resume queues.

    \b
    Example:
      tessera queues define builds --lease-seconds 900
    """


@queues.command()
@queue_name
@queue_settings
@options.prints
@options.makes_store
def define(store: Tessera, emit: Any, name: str, **settings: Any) -> None:
    """Create a queue or change its settings.

    An existing queue keeps the settings that you omit.

    \b
    Example:
      tessera queues define builds --heartbeat-seconds 30 --max-attempts 5
    """
    changes: dict[str, Any] = {
        setting: None if value == "" else value for setting, value in options.given(**settings).items()
    }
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

    `tessera pause` is an alias of `tessera queues pause`.

    \b
    Example:
      tessera queues pause builds
      tessera pause builds
    """
    _report_state(emit, store.pause_queue(name))
    options.hint(f"Running tasks continue. Resume the queue: tessera queues resume {name}")


@queues.command()
@queue_name
@options.prints
@options.takes_store
def resume(store: Tessera, emit: Any, name: str) -> None:
    """Resume a paused queue.

    `tessera unpause` is an alias of `tessera queues resume`.

    \b
    Example:
      tessera queues resume builds
      tessera unpause builds
    """
    from tessera.monitoring.attention import timed_pause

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

    Its notes, settings and records of failed tasks are removed too. The ids and receipts of its former tasks
    stay.

    \b
    Example:
      tessera queues remove builds --dry-run
    """
    erasing.run(emit, partial(store.remove_queue, name), partial(erasing.describe_queue, name), **flags)


def _report_state(emit: Any, queue: Any) -> None:
    options.report(emit, queue, f"{'Paused' if queue.paused else 'Resumed'} queue {queue.name}.")


@view
def _render_queue(queue: models.QueueConfig) -> Renderable:
    return _render_queues(models.Queues([queue], next=None))


@view
def _render_backlog(backlog: models.Backlog) -> Renderable:
    ready = backlog.ready - backlog.suspended
    waiting = backlog.waiting + backlog.suspended
    row = (backlog.queue, ready, backlog.leased, waiting, backlog.parked, backlog.held_back)
    return text_layout.table(
        "queue, queued, running, waiting, to answer or paused, held back", [row], none=""
    )


def _state(queue: models.QueueConfig) -> str:
    from tessera.queue.state import queue_settings  # imported lazily, because it loads `storage`

    state = "paused" if queue.paused else "open"
    settings = (f"{name} {value}" for name, value in queue_settings.for_display(queue).items())
    return ", ".join([state, *settings])


@view
def _render_queues(page: models.Queues) -> Renderable:
    rows = (
        (
            queue.name,
            _state(queue),
            f"{queue.heartbeat_seconds} s",
            queue.miss_limit,
            f"{queue.lease_seconds} s",
            queue.max_attempts,
            f"{queue.backoff_base_seconds} to {queue.backoff_cap_seconds} s",
            queue.weight,
        )
        for queue in page.queues
    )
    columns = "queue, state, heartbeat, misses, lease, attempts, backoff, weight"
    return text_layout.table(columns, rows, none=f"No queues yet. {ADD_A_TASK}")
