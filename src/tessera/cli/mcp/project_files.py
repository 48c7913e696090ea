"""Where agent programs keep the MCP servers of one project, and how to edit those files.

Claude Code has a section for each repository in its own settings, which covers all worktrees. The others read
only a file in the checkout, so each worktree needs a copy, which is excluded from git.
"""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Final

from tessera.agent_programs.record import table
from tessera.core.documents.agent_files import text_of
from tessera.core.errors import InvalidRequest
from tessera.core.locations.repository_store import Repository
from tessera.team.setup import mcp_config, permission_rules
from tessera.team.setup.set_up_record import CHECKOUT_FILES, Installed, checkouts

EXCLUDED_FILES: Final = {**CHECKOUT_FILES, "claude": permission_rules.FILE}


def project_files(client: str, repository: Repository, environ: Mapping[str, str]) -> list[Path]:
    """Return the files that configure a client for a repository."""
    if client == "claude":
        return [Path(environ.get("CLAUDE_CONFIG_DIR") or Path.home(), ".claude.json")]
    return [checkout / CHECKOUT_FILES[client] for checkout in checkouts(repository)]


def project_text_with(
    client: str, path: Path, repository: Repository, name: str, entry: mcp_config.Entry | None
) -> str:
    """Return the text of a client's file with the repository's server `name` set, or removed if None."""
    return mcp_config.text_with(client, path, name, entry, _section(path, repository))


def has_server(client: str, path: Path, repository: Repository, name: str) -> bool:
    """Return False if a client's file is known to lack the repository's server `name`."""
    with suppress(InvalidRequest, OSError):
        return name in mcp_config.servers_in(client, path, _section(path, repository))
    return True


def has_all_tools(installed: Installed, repository: Repository) -> bool:
    """Return True if a server was set up with `--tools all`."""
    for path in map(Path, installed.files):
        with suppress(InvalidRequest, OSError):
            servers = mcp_config.servers_in(installed.client, path, _section(path, repository))
            if entry := table(servers, installed.name):
                return "--tools" in (entry.get("args") or entry.get("command") or ())
    return False


def _section(path: Path, repository: Repository) -> Path | None:
    return repository.main if path.name == ".claude.json" else None


def exclude_file(repository: Repository) -> Path:
    """Return the file with the repository's private ignore rules."""
    return repository.state.parent / "info" / "exclude"


def exclude_text(clients: list[str], repository: Repository, *, excludes: bool) -> str:
    """Return the private ignore rules, with or without those for the files of `clients`."""
    text = text_of(exclude_file(repository))
    for client in clients:
        rule = f"# Written by `tessera mcp install {client}`\n/{EXCLUDED_FILES[client]}\n"
        if not excludes:
            text = text.replace(rule, "")
        elif rule not in text:
            text += ("\n" if text and not text.endswith("\n") else "") + rule
    return text
