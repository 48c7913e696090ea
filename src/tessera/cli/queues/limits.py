"""`tessera limits`: how many tasks of a queue may run at once, and how many may start in a minute."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import click

from tessera.cli.common import options

if TYPE_CHECKING:
    from tessera.library import Tessera

kind = click.option("--kind", metavar="KIND", help="Only for tasks of this kind, together.")
resource = click.option("--resource", metavar="NAME", help="Only for tasks that use this.")


@click.group()
def limits() -> None:
    """Say how many tasks may run at once, and pause what must wait.

    A limit may also say how many start in a minute.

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
    help="At most so many are leased. Left out: any number.",
)
@click.option(
    "--per-minute",
    "--rate-limit",
    "per_minute",
    type=int,
    metavar="N",
    help="At most so many start in a minute. Left out: any number.",
)
@options.prints
@options.takes_store
def define(store: Tessera, say: Any, queue: str, **limit: Any) -> None:
    """Limit a queue, a kind of its tasks or a resource.

    Give both numbers if both shall count: one that is left out counts no more.

    A resource that ends in `*` stands for each one whose name begins so.

    \b
    Example:
      tessera limits define builds --at-once 20
      tessera limits define builds --kind deploy --at-once 1
      tessera limits define builds --resource 'account:*' --per-minute 30
    """
    say(store.define_limit(queue, **limit))


@limits.command()
@options.queue
@options.paged("resource", "NAME")
@options.prints
@options.takes_store
def show(store: Tessera, say: Any, queue: str, **page: Any) -> None:
    """Show a queue's limits and what is in use.

    It also tells how many tasks wait for that.

    \b
    Example:
      tessera limits show builds
    """
    say(store.limits(queue, **page))


@limits.command()
@options.queue
@click.argument("seconds", type=options.SECONDS, metavar="DURATION")
@kind
@resource
@click.option("--reason", metavar="TEXT", help="Why, for whoever looks.")
@options.prints
@options.takes_store
def pause(store: Tessera, say: Any, queue: str, seconds: float, **what: Any) -> None:
    """Let nothing start for some time.

    That helps when a provider has said "too many requests". 0 ends a pause.

    \b
    Example:
      tessera limits pause builds 90s --resource account:acme
      tessera limits pause builds 0 --resource account:acme
    """
    say(store.pause_starts(queue, seconds, **what))
