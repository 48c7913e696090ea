"""Track a repository's live sessions (interactive agents in tmux), with one JSON file each.

`tessera top` and `tessera open` read these files.
"""

from __future__ import annotations

from pathlib import Path
from typing import Final

import msgspec

from tessera.core.documents import lenient
from tessera.core.system.disk_writes import write_atomically
from tessera.repository.git.checkout import CONTROL_DIRECTORY
from tessera.repository.processes import strays

WORKTREE: Final = "live."  # the prefix of a session's worktree name


class Entry(msgspec.Struct, frozen=True):
    """The details of one interactive agent in tmux, as listed by `tessera top` and `tessera open`."""

    name: str
    worker: str
    owner: str  # the identity of the process that runs the session
    socket: str  # of its tmux server
    waits_for: str = ""  # what the user must do before the session takes a task


def entries(root: Path) -> list[Entry]:
    """Return the interactive agent sessions running for the checkout at `root`, sorted by name."""
    files = sorted((root / CONTROL_DIRECTORY / "live").glob("*.json"))
    found = (lenient.read(file, Entry) for file in files)
    return [entry for entry in found if entry and strays.is_alive(entry.owner)]


def write(root: Path, entry: Entry) -> None:
    """Save an interactive agent session's `entry` as a JSON file in the checkout at `root`."""
    path = root / CONTROL_DIRECTORY / "live" / f"{entry.name}.json"
    path.parent.mkdir(exist_ok=True)
    write_atomically(path, msgspec.json.encode(entry), sync=False)
