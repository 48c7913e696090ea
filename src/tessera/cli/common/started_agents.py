"""Restart the agents that a lead has started, after a command has given them work again."""

from __future__ import annotations

import os
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING

import click

from tessera.core.errors import TesseraError
from tessera.core.locations import repository_store

if TYPE_CHECKING:
    from tessera.library import Tessera


def resume(store: Tessera) -> None:
    """Start the repository's supervisor if it has tasks, because their lead may have exited."""
    from tessera.agent_programs import marker_in
    from tessera.features.user_tasks.names import TEAM_QUEUES
    from tessera.team.started.launching import launch
    from tessera.team.started.records import Records, Start

    with suppress(TesseraError, OSError):  # the command itself has succeeded
        repository = repository_store.repository_of(Path.cwd())
        records = Records(repository) if repository else None
        if not (records and records.consent()) or records.running():
            return
        has_work = any(counts.ready or counts.leased for counts in map(store.backlog, TEAM_QUEUES))
        # An agent's command may run in its sandbox, so its MCP server starts the supervisor instead.
        may_start = has_work and not marker_in(os.environ)
        if may_start and (problem := launch(Start(), Path.cwd(), os.environ).problem):
            click.echo(f"warning: no agent continues the work: {problem}", err=True)
