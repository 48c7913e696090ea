"""The `status` and `top` commands, which show the dashboard once or live.

The decorators from `options` pass each command the open `store` and `emit`, which prints a result as text or
JSON.
"""

from __future__ import annotations

import os
import sys
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from tessera.cli.common import options
from tessera.cli.tasks.next_steps import hint_at_redo

if TYPE_CHECKING:
    from tessera.library import Tessera


@click.command()
@options.prints
@options.takes_store
def status(store: Tessera, emit: Any) -> None:
    """Show what needs attention or is running.

    Lists open questions, failures, expiring API keys, unresponsive workers, stalled or paused queues, and
    an app's limits and schedules that no running worker declares, each with the command that deals with it.
    Also lists the team's jobs, the agents in your terminals, your
    unread mail, and results that have not reached the agents that asked for them. Use `tessera top` for a
    live view.

    In a team's repository, it begins with the report of the latest `tessera up`, checked against git.

    \b
    Example:
      tessera status
      tessera status --json | jq -r '.attention[].command'
    """
    from tessera.cli.monitoring.dashboard import read_dashboard
    from tessera.repository.roots import root_of

    url = click.get_current_context().params["url"]
    dashboard = read_dashboard(
        store, root_of(Path.cwd()), url=url, with_report=True, for_people=not options.wants_json()
    )
    emit(dashboard, wire=dashboard.status)
    problems = dashboard.status.attention
    if failed_ids := [problem.task_id for problem in problems if problem.type == "dead" and problem.task_id]:
        hint_at_redo(store, failed_ids)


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
      tessera top --store http://127.0.0.1:8787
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
