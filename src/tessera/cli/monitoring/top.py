"""`tessera top`: a live dashboard in the terminal."""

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
@options.polls_store
def top(store: Tessera) -> None:
    """Watch workers, queues and failures live.

    Use the keys shown at the bottom to answer a question, retry failed tasks, pause a queue or show a task.
    If coding agents are running, you can also review their branches and open their conversations. If the
    output is not a terminal, the command prints one snapshot and exits.

    \b
    Example:
      tessera top
      tessera top --store http://127.0.0.1:8000
    """
    from tessera.cli.common import text_layout
    from tessera.cli.monitoring.dashboard import read_dashboard
    from tessera.repository.roots import root_of

    root = root_of(Path.cwd())
    url = click.get_current_context().params["url"]
    first = read_dashboard(store, root, url=url)
    if not (sys.stdin.isatty() and sys.stdout.isatty()) or os.environ.get("TERM", "dumb") == "dumb":
        text_layout.write(first.plain())
        return
    from tessera.cli.monitoring.top_live import LiveView
    from tessera.core.runtime import real_runtime

    try:
        LiveView(store, first, root, real_runtime(), url).run()
    except (KeyboardInterrupt, EOFError):
        return
