"""The `enqueue` command. Scripts run it often, so it does not load the other commands for tasks."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import click

from tessera import models
from tessera.cli.common import options
from tessera.cli.common.model_options import TASK_HELP
from tessera.cli.tasks.waiting_hints import hint_at_agents

if TYPE_CHECKING:
    from tessera.library import Tessera


@click.command()
@options.queue
@click.argument("kind")
@click.argument("brief", type=options.DOCUMENT)
@click.option("--effect", "effect_class", type=options.EFFECT, help=TASK_HELP["effect_class"])
@click.option("--priority", type=int, help=TASK_HELP["priority"])
@click.option(
    "--depends-on",
    multiple=True,
    metavar="ID",
    type=options.TASK_ID,
    help="Start after this task ends, even if it fails or is cancelled. Repeatable.",
)
@click.option("--task-id", "--id", "task_id", metavar="ID", help=TASK_HELP["task_id"])
@click.option(
    "--delay", "delay_seconds", type=options.SECONDS, metavar="SECONDS", help=TASK_HELP["delay_seconds"]
)
@click.option(
    "--cancel-after",
    "--expires-in",
    "cancel_after_seconds",
    type=options.SECONDS,
    metavar="SECONDS",
    help=TASK_HELP["cancel_after_seconds"],
)
@click.option("--title", help=TASK_HELP["title"])
@click.option("--uses", "--resource", "uses", multiple=True, metavar="NAME", help=TASK_HELP["uses"])
@click.option("--alone", "--lock", "alone", multiple=True, metavar="NAME", help=TASK_HELP["alone"])
@click.option("--traceparent", help=TASK_HELP["traceparent"])
@click.option("--unique-key", "--dedupe-key", "unique_key", metavar="KEY", help=TASK_HELP["unique_key"])
@click.option("--unique-until", type=click.Choice(["claimed", "ended"]), help=TASK_HELP["unique_until"])
@click.option(
    "--unique-for",
    "unique_seconds",
    type=options.SECONDS,
    metavar="SECONDS",
    help=TASK_HELP["unique_seconds"],
)
@options.new_labels
@click.option(
    "--budget-usd", type=options.Dollars(min=0, min_open=True), metavar="USD", help=TASK_HELP["budget_usd"]
)
@click.option("--budget-tokens", type=click.IntRange(min=1), metavar="N", help=TASK_HELP["budget_tokens"])
@options.prints
@options.takes_store
def enqueue(store: Tessera, emit: Any, **spec: Any) -> None:
    """Add a task to a queue and print its id.

    KIND is a name of your choice that workers can filter by. BRIEF is the task's input: a JSON object,
    @FILE, or - for standard input. Create the queue first with `tessera queues define`.

    \b
    Example:
      tessera enqueue builds compile '{"target": "docs"}' --priority 5
      tessera enqueue builds compile @brief.json --depends-on t_0198c2
      tessera enqueue builds compile '{"target": "docs"}' --unique-key docs
    """
    from tessera.core.canonical_json import strict_json

    result = store.door.call("enqueue", strict_json(options.given(**spec)))
    emit(models.Enqueued(result.task_id))
    if isinstance(result, models.EnqueuedElsewise):
        click.echo(f"warning: {result.task_id} already exists and keeps its original brief", err=True)
    hint_at_agents(spec["queue"])
