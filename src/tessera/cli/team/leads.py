"""Give Tessera's tools to the programs that can lead, keeping what an earlier `mcp install` has chosen."""

from __future__ import annotations

import shutil
from collections.abc import Collection
from pathlib import Path
from typing import Final, NamedTuple

from tessera.agent_programs import TESTED
from tessera.cli.mcp import project_files, registration
from tessera.core.errors import InvalidRequest
from tessera.core.locations.repository_store import Repository
from tessera.team.setup import set_up_record

SERVER: Final = "tessera"
QUEUE: Final = "jobs"  # for the tasks of agents that are already running


class Pending(NamedTuple):
    """What `install_leads` would do."""

    files: list[Path]
    new_clients: list[str]
    warnings: list[str]


def choose_leads(repository: Repository, programs: list[str], *, is_set_up: bool) -> list[str]:
    """Return the programs to set up: those named, or else those of the last run, or else all installed."""
    allowed = [each.client for each in _servers(repository) if each.allows_tools]
    if is_set_up and allowed and not programs:
        return [name for name in TESTED if name in allowed]
    if missing := [name for name in programs if not shutil.which(name.split()[0] if name.strip() else name)]:
        raise InvalidRequest(f"{missing[0]!r} is not installed, or not in the PATH")
    installed = [name for name in TESTED if shutil.which(name)]
    if not installed:
        raise InvalidRequest(f"no program that can lead was found: install one of {', '.join(TESTED)}")
    return [name for name in programs if name in TESTED] or installed


def pending_for_leads(repository: Repository, clients: list[str], url: str, key_file: str | None) -> Pending:
    """Work out the changes, without making them."""
    plans = [_plan_for_lead(repository, client, url, key_file) for client in clients]
    files = [change.path or repository.state for plan in plans for change in plan.changes]
    known = {each.client for each in _servers(repository)}
    warnings = [warning for plan in plans for warning in plan.warnings]
    return Pending(list(dict.fromkeys(files)), [each for each in clients if each not in known], warnings)


def install_leads(repository: Repository, clients: list[str], url: str, key_file: str | None) -> None:
    """Give the tools to each client, and allow it to use them."""
    for client in clients:
        _plan_for_lead(repository, client, url, key_file).apply()


def remove_leads(repository: Repository, added: Collection[str], url: str, key_file: str | None) -> None:
    """Undo `install_leads`. A client that it has not `added` gets back its earlier set-up."""
    for installed in _servers(repository):
        if not installed.allows_tools:
            continue
        is_wide = project_files.has_all_tools(installed, repository)
        registration.plan_removal(repository, [installed.client]).apply()
        if installed.client not in added:
            _as_before(repository, installed, url, key_file, is_wide=is_wide, allows_tools=False).apply()


def _servers(repository: Repository) -> list[set_up_record.Installed]:
    return [each for each in set_up_record.read(repository).servers if each.name == SERVER]


def _plan_for_lead(repository: Repository, client: str, url: str, key_file: str | None) -> registration.Plan:
    servers = _servers(repository)
    fresh = set_up_record.Installed(client, SERVER, servers[0].queues if servers else [QUEUE], [])
    installed = next((each for each in servers if each.client == client), fresh)
    is_wide = project_files.has_all_tools(installed, repository)
    return _as_before(repository, installed, url, key_file, is_wide=is_wide, allows_tools=True)


def _as_before(
    repository: Repository,
    earlier: set_up_record.Installed,
    url: str,
    key_file: str | None,
    *,
    is_wide: bool,
    allows_tools: bool,
) -> registration.Plan:
    settings = Path(earlier.files[-1]) if earlier.settings else None
    return registration.plan_installation(
        repository,
        [earlier.client],
        earlier.queues,
        url,
        key_file,
        settings=settings,
        wide=is_wide,
        allows_tools=allows_tools,
    )
