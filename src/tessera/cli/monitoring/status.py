"""`tessera status`: what needs attention and what is running."""

from __future__ import annotations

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

    Lists open questions, failures, doubts, expiring API keys, unresponsive workers, and stalled or paused
    queues, each with the command that deals with it. Also lists the agents that have joined a queue, for whom
    tasks wait, your unread mail, and results that have not reached their senders. Use `tessera top` for a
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
    if dead := [each.task_id for each in problems if each.type == "dead" and each.task_id]:
        hint_at_redo(store, map(dashboard.names.task, dead))
