"""The `tessera wake bridge` command, which prompts idle agents when a store has work for them."""

from __future__ import annotations

import functools
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from tessera.cli.common import options
from tessera.cli.wake import common

if TYPE_CHECKING:
    from tessera.library import Tessera
    from tessera.wake.client import Client


def _waits_for_store(body: common.Body) -> common.Body:
    """Start logging, and unless `--once` is given, wait for a database that is down instead of failing."""

    @functools.wraps(body)
    def command(*args: Any, **params: Any) -> None:
        import logging

        from tessera.core.runtime import real_runtime
        from tessera.worker.outages import when_available

        if not params["once"]:
            logging.basicConfig(format="%(levelname)s %(message)s")
            logging.getLogger("tessera.wake").setLevel(logging.INFO)
            params["retrying"] = functools.partial(when_available, real_runtime())
        body(*args, **params)

    return command


@click.command()
@click.option(
    "--queue",
    "queues",
    multiple=True,
    metavar="QUEUE",
    help="Wake any idle agent in the current repository for this queue. Repeatable.",
)
@click.option(
    "--rules", "rules_path", type=click.Path(path_type=Path), metavar="FILE", help="TOML file with rules."
)
@click.option("--from-start", is_flag=True, help="On the first run, also process the store's past events.")
@click.option("--once", is_flag=True, help="Apply the rules once, then exit.")
@common.takes_socket
@_waits_for_store
@options.takes_store
def bridge(
    store: Tessera,
    client: Client,
    queues: tuple[str, ...],
    rules_path: Path | None,
    from_start: bool,
    once: bool,
) -> None:
    """Wake idle agents while a queue has tasks that they can claim.

    An agent is reminded with backoff while the work stays unclaimed. The bridge waits through outages, and a
    restart repeats no wake. Rules can also choose the agent and the text, or announce the store's events.

    Agents that were set up with `tessera team` need no bridge.

    \b
    Example:
      tessera wake bridge --queue review
      tessera wake bridge --store work.db --rules wakes.toml
    """
    from tessera.core.runtime import real_runtime
    from tessera.team.waking.bridge import Bridge, announced
    from tessera.team.waking.rules import load_rules, queue_rule
    from tessera.wake.paths import make_private, state_directory

    runtime = real_runtime()
    rules = load_rules(rules_path) if rules_path else []
    rules += [queue_rule(queue, common.current_repo(runtime, "--rules")) for queue in queues]
    if not rules:
        raise click.UsageError("pass --queue QUEUE or --rules FILE")
    url = click.get_current_context().params["url"]
    directory = state_directory()
    make_private(directory)
    source = url if "://" in url else str(Path(url).resolve())
    build = functools.partial(Bridge, store, source, client, rules, directory, runtime, from_start=from_start)
    if once:
        running = build()
        while running.step():
            pass
        return
    with announced(directory, url, rules) as report, suppress(KeyboardInterrupt):
        build(on_problems=report).run()
