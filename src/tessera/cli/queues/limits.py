"""`tessera limits`: concurrency limits, rate limits and temporary pauses."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import click

from tessera.cli.common import options

if TYPE_CHECKING:
    from tessera.library import Tessera

kind = click.option("--kind", metavar="KIND", help="Apply to all tasks of this kind together.")
resource = click.option("--resource", metavar="NAME", help="Apply to tasks that use this resource.")


@click.group()
def limits() -> None:
    """Set concurrency limits and rate limits, or pause tasks for a while.

    \b
    Example:
      tessera limits define builds --at-once 20
      tessera limits define builds --resource 'account:*' --at-once 2 --per-minute 30
    """


@limits.command()
@options.queue
@kind
@resource
@click.option(
    "--at-once",
    "--concurrency",
    "at_once",
    type=int,
    metavar="N",
    help="Maximum number of running tasks. Default: unlimited.",
)
@click.option(
    "--per-minute",
    "--rate-limit",
    "per_minute",
    type=int,
    metavar="N",
    help="Maximum number of tasks started per minute. Default: unlimited.",
)
@options.prints
@options.takes_store
def define(store: Tessera, emit: Any, queue: str, **limit: Any) -> None:
    """Limit a queue, a kind of task or a resource.

    Each call replaces both the concurrency limit and the rate limit. If you omit one of them, it is removed.

    If a resource name ends in `*`, the limits apply to each resource whose name has that prefix.

    \b
    Example:
      tessera limits define builds --at-once 20
      tessera limits define builds --kind deploy --at-once 1
      tessera limits define builds --resource 'account:*' --per-minute 30
    """
    emit(store.define_limit(queue, **limit))


@limits.command()
@options.queue
@options.paged("resource", "NAME")
@options.prints
@options.takes_store
def show(store: Tessera, emit: Any, queue: str, **page: Any) -> None:
    """Show a queue's limits and their current usage.

    Also shows how many ready tasks the limits are holding back.

    \b
    Example:
      tessera limits show builds
    """
    emit(store.limits(queue, **page))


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

    \b
    Example:
      tessera limits pause builds 90s --resource account:acme
      tessera limits pause builds 0 --resource account:acme
    """
    emit(store.pause_starts(queue, seconds, **fields))
