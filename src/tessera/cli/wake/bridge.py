"""The `tessera wake bridge` command, which prompts idle agents when events occur in a store."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from tessera.cli.common import options
from tessera.cli.wake import common
from tessera.core.errors import NotFound

if TYPE_CHECKING:
    from tessera.library import Tessera
    from tessera.wake.client import Client


@click.command()
@click.option(
    "--rules",
    "rules_path",
    type=click.Path(path_type=Path),
    required=True,
    metavar="FILE",
    help="TOML file with the rules.",
)
@click.option("--from-start", is_flag=True, help="On the first run, also process the store's past events.")
@click.option("--once", is_flag=True, help="Process new events, then exit.")
@common.takes_socket
@options.takes_store
def bridge(store: Tessera, client: Client, rules_path: Path, from_start: bool, once: bool) -> None:
    """Prompt idle agents when a store's events match your rules.

    Each event sends one wake-up prompt per matching rule. Restarting the bridge does not send a prompt twice.
    The store must already exist.

    \b
    Example:
      tessera wake bridge --store work.db --rules wakes.toml
    """
    from tessera.core.runtime import real_runtime
    from tessera.wake.event_bridge import Bridge, load_rules
    from tessera.wake.paths import make_private, state_directory

    def kind_of(task_id: str) -> str | None:
        try:
            return store.task(task_id).kind
        except NotFound:
            return None

    def read(after: int, limit: int) -> list[Any]:
        return store.events(after, limit)

    directory = state_directory()
    make_private(directory)
    event_bridge = Bridge(client, load_rules(rules_path), read, kind_of, directory)
    event_bridge.begin(at_start=from_start)
    if once:
        while event_bridge.step():
            pass
        return
    try:
        event_bridge.run(real_runtime())
    except KeyboardInterrupt:
        return
