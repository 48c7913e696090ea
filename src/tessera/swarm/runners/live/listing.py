"""Which live sessions a repository has: a file for each, for `tessera top` and `tessera open`."""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path
from typing import Final

import msgspec
from msgspec import Struct

from tessera.swarm.git.checkout import CONTROL_DIRECTORY
from tessera.swarm.workspace import strays

WORKTREE: Final = "live."  # how the name of a session's worktree begins


class Entry(Struct, frozen=True):
    """A live session."""

    name: str
    worker: str
    owner: str  # the process that runs it
    socket: str  # of its tmux server
    waits_for: str = ""  # what a person has to do before it takes a task


def entries(root: Path) -> list[Entry]:
    """The sessions that are running, by name."""
    found = []
    for file in sorted((root / CONTROL_DIRECTORY / "live").glob("*.json")):
        with suppress(OSError, msgspec.DecodeError):
            found.append(msgspec.json.decode(file.read_bytes(), type=Entry))
    return [entry for entry in found if strays.is_alive(entry.owner)]


def write(root: Path, entry: Entry) -> None:
    """Enter a session, or change its entry."""
    new = root / CONTROL_DIRECTORY / "live" / f"{entry.name}.new"
    new.parent.mkdir(exist_ok=True)
    new.write_bytes(msgspec.json.encode(entry))
    new.replace(new.with_suffix(".json"))
