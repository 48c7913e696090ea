"""The record of the MCP servers that a repository's set-up has added, to explain or undo that.

A `client` is an agent program, such as Codex, in whose settings the server was entered. With that entry, the
program's sessions *join* the server's queues, and take their tasks.
"""

from __future__ import annotations

import os
from contextlib import suppress
from pathlib import Path
from typing import Final

import msgspec

from tessera.core.errors import InvalidRequest
from tessera.core.locations.git_layout import is_checkout
from tessera.core.locations.repository_store import SET_UP, Repository, repository_of
from tessera.core.system.disk_writes import write_atomically

CHECKOUT_FILES: Final = {"codex": Path(".codex/config.toml"), "opencode": Path(".opencode/opencode.json")}


class Before(msgspec.Struct, frozen=True):
    """What Claude Code's settings had before a rule was added, and must still have after it is removed."""

    has_permissions: bool
    has_allow: bool
    blank_text: str | None  # of a file without settings


class Installed(msgspec.Struct, frozen=True):
    """One MCP server entry, and the configuration files that it was written to."""

    client: str
    name: str
    queues: list[str]
    files: list[str]
    settings: bool = False  # the user has chosen the file
    allows_tools: bool = False  # the client needs no permission for the tools
    before_permission: Before | None = None  # set if the set-up has added a rule to Claude Code's settings

    @property
    def command(self) -> str:
        """The command that writes the entry again, in every checkout."""
        name = [] if self.name == "tessera" else ["--name", self.name]
        queues = [word for queue in self.queues for word in ("--queue", queue)]
        return " ".join(["tessera mcp install", self.client, *name, *queues])


class SetUp(msgspec.Struct, frozen=True):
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
            f"{_path(repository)} is damaged: remove it, and run `tessera team` or your set-up again"
        ) from error


def write(repository: Repository, set_up: SetUp) -> None:
    """Replace a repository's set-up."""
    if not set_up.servers:
        _path(repository).unlink(missing_ok=True)
        return
    repository.state.mkdir(exist_ok=True)
    write_atomically(_path(repository), msgspec.json.encode(set_up))


def checkouts(repository: Repository) -> list[Path]:
    """Return the repository's main working tree and its linked worktrees."""
    paths = [repository.main, repository.root]
    for link in sorted((repository.state.parent / "worktrees").glob("*/gitdir")):
        with suppress(OSError):
            paths.append((link.parent / os.fsdecode(link.read_bytes()).rstrip("\n")).resolve().parent)
    return list(filter(is_checkout, dict.fromkeys(paths)))


def missing_tools(directory: Path, recipient: str | None) -> str:
    """Return a sentence about a checkout in which a recipient cannot join, such as a new worktree, or ""."""
    repository = repository_of(directory)
    if repository is None:
        return ""
    with suppress(InvalidRequest):  # `status` reports a damaged record
        for server in read(repository).servers:
            file = None if server.settings else CHECKOUT_FILES.get(server.client)
            lacking = [path for path in checkouts(repository) if file and not (path / file).exists()]
            if lacking and (not recipient or server.client in recipient):
                return (
                    f" In {lacking[0]}, {server.client} can join only after the user runs `{server.command}`."
                )
    return ""


def _path(repository: Repository) -> Path:
    return repository.state / SET_UP
