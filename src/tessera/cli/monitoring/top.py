"""`tessera top`: who works on what and what waits for a person, live in a terminal."""

from __future__ import annotations

import os
import sys
from pathlib import Path
from typing import TYPE_CHECKING

import click

from tessera.cli.common import options

if TYPE_CHECKING:
    from tessera.library import Tessera


@click.command()
@options.looks_at_store
def top(store: Tessera) -> None:
    """Watch who works on what and what waits for you, and act on it.

    The keys at the bottom answer a question, requeue a dead task, pause a queue and show a task. In the
    agents' repository they also open a session. Into a pipe it prints one dashboard and ends.

    \b
    Example:
      tessera top
      tessera top --store http://127.0.0.1:8000
    """
    from tessera.cli.common import text_layout
    from tessera.cli.monitoring.dashboard import read_dashboard
    from tessera.swarm.open_session import root_of

    root = root_of(Path.cwd())
    first = read_dashboard(store, root)
    if not (sys.stdin.isatty() and sys.stdout.isatty()) or os.environ.get("TERM", "dumb") == "dumb":
        text_layout.write(first.plain())
        return
    from tessera.cli.monitoring.top_live import LiveView

    try:
        LiveView(store, first, root).run()
    except (KeyboardInterrupt, EOFError):
        return
