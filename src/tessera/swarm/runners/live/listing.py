"""The registry of a repository's live sessions, with one file each, for `tessera top` and `tessera open`."""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path
from typing import Final

import msgspec
from msgspec import Struct

from tessera.core.atomic_write import atomic_write
from tessera.swarm.git.checkout import CONTROL_DIRECTORY
from tessera.swarm.workspace import strays

WORKTREE: Final = "live."  # the prefix of a session's worktree name


class Entry(Struct, frozen=True):
    """A live session's entry in the registry."""

    name: str
    worker: str
    owner: str  # the identity of the process that runs the session
    socket: str  # of its tmux server
    waits_for: str = ""  # what the user must do before the session takes a task


def entries(root: Path) -> list[Entry]:
    """Return the running sessions of the checkout at `root`, sorted by name."""
    found = []
    for file in sorted((root / CONTROL_DIRECTORY / "live").glob("*.json")):
        with suppress(OSError, msgspec.DecodeError):
            found.append(msgspec.json.decode(file.read_bytes(), type=Entry))
    return [entry for entry in found if strays.is_alive(entry.owner)]


def write(root: Path, entry: Entry) -> None:
    """Add or replace a live session's file in the registry of the checkout at `root`."""
    path = root / CONTROL_DIRECTORY / "live" / f"{entry.name}.json"
    path.parent.mkdir(exist_ok=True)
    with atomic_write(path, sync=False) as file:
        file.write(msgspec.json.encode(entry))
