"""What `tessera mcp install --queue` has set up in a repository, so that it can be explained and undone."""

from __future__ import annotations

from pathlib import Path

import msgspec
from msgspec import Struct

from tessera.cli.mcp.claude_permission import Before
from tessera.core.errors import InvalidRequest
from tessera.core.locations.repository_store import SET_UP, Repository
from tessera.core.system.atomic_write import atomic_write


class Installed(Struct, frozen=True):
    """One MCP server entry, and the configuration files that it was written to."""

    client: str
    name: str
    queues: list[str]
    files: list[str]
    settings: bool = False  # the user has chosen the file
    allows_tools: bool = False  # the client needs no permission and no look-up for the tools
    before_permission: Before | None = None  # set if the set-up has added a rule to Claude Code's settings


class SetUp(Struct, frozen=True):
    """A repository's set-up. `registered` is True if it added the repository to gita's list."""

    servers: list[Installed] = []
    registered: bool = False

    def server(self, client: str, name: str) -> Installed | None:
        """Return the entry with this name in a client's configuration, or None."""
        return next((each for each in self.servers if (each.client, each.name) == (client, name)), None)


def read(repository: Repository) -> SetUp:
    """Return a repository's set-up, which may be empty."""
    try:
        return msgspec.json.decode(_path(repository).read_bytes(), type=SetUp)
    except FileNotFoundError:
        return SetUp()
    except msgspec.MsgspecError as error:
        raise InvalidRequest(
            f"{_path(repository)} is damaged: remove it, and run `tessera mcp install` with --queue again"
        ) from error


def write(repository: Repository, set_up: SetUp) -> None:
    """Replace a repository's set-up."""
    if not set_up.servers:
        _path(repository).unlink(missing_ok=True)
        return
    repository.state.mkdir(exist_ok=True)
    with atomic_write(_path(repository)) as file:
        file.write(msgspec.json.encode(set_up))


def _path(repository: Repository) -> Path:
    return repository.state / SET_UP
