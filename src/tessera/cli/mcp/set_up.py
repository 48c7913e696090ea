"""`tessera mcp install --queue`: set up a repository so that its agents work off a queue, or undo that."""

from __future__ import annotations

from pathlib import Path
from typing import Any, Final, NamedTuple

import click

from tessera.cli.common import options
from tessera.cli.common.agent_files import confirm
from tessera.cli.mcp import registration
from tessera.core.errors import InvalidRequest
from tessera.core.locations import repository_store
from tessera.team.setup import set_up_record
from tessera.team.setup.mcp_config import start_command

_NEXT: Final = """\
This repository is set up. Start or restart an agent in it, and add a task from another terminal:
  {start}
  tessera enqueue {queue} "What does this repository do?" --wait"""


class Request(NamedTuple):
    """The options of `tessera mcp install` that a set-up uses."""

    client: str
    name: str
    settings: Path | None
    yes: bool
    emit: Any


def current_repository() -> repository_store.Repository:
    """Return the repository of the current directory. Raise `InvalidRequest` if there is none."""
    repository = repository_store.repository_of(Path.cwd())
    if repository is None:
        raise InvalidRequest(
            "--queue sets up a git repository: change to one that you own, or run `git init`"
        )
    return repository


def install(request: Request, queues: list[str], url: str, key_file: str | None, *, wide: bool) -> None:
    """Set up the current repository. `url` is the value of `--store`."""
    client = request.client
    name = request.name
    plan = registration.plan_installation(
        current_repository(), [client], queues, url, key_file, name=name, settings=request.settings, wide=wide
    )
    _ask_and_apply(plan, request)
    start = start_command(client, name).replace("--standalone", "--standalone  # and send it any message")
    advice = _NEXT.format(start=start, queue=queues[0])
    request.emit(
        {"paths": list(map(str, plan.paths)), "changed": bool(plan.changes), "queues": queues}, advice
    )


def is_installed(client: str, name: str) -> bool:
    """Return True if the current repository was set up with this server."""
    repository = repository_store.repository_of(Path.cwd())
    return repository is not None and set_up_record.read(repository).server(client, name) is not None


def remove(request: Request) -> None:
    """Undo the set-up of one server. The store stays, and commands still find it."""
    repository = current_repository()
    client = request.client
    if not is_installed(client, request.name):
        request.emit({"paths": [], "changed": False}, f"This repository is not set up for {client}.")
        return
    plan = registration.plan_removal(repository, [client], name=request.name)
    _ask_and_apply(plan, request)
    kept = options.without_password(repository_store.recorded(repository) or "the store")
    request.emit(
        {"paths": list(map(str, plan.paths)), "changed": True},
        f"Removed. Restart any running {client}. Tasks, results and records stay in {kept}.",
    )


def _ask_and_apply(plan: registration.Plan, request: Request) -> None:
    for change in plan.changes:
        click.echo(change.shown, err=True)
    if plan.changes and not request.yes:
        confirm("Make these changes?")
    plan.apply()
