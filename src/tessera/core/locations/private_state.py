"""Find a checkout's state directory, which has Tessera's private clone. This only reads files.

`repository/git/state_directory.py` creates the directory.
"""

from __future__ import annotations

import os
import re
from pathlib import Path
from typing import Final

from tessera.core.locations.git_layout import OWNER_FILE, REPOSITORIES

POINTER: Final = "tessera/state"  # in the checkout's git directory; has the state directory's name
UNSAFE: Final = re.compile(r"[^A-Za-z0-9_-]+")  # in that name


def state_home() -> Path:
    """Return Tessera's directory in `$XDG_STATE_HOME`, by default `~/.local/state/tessera`."""
    configured = os.environ.get("XDG_STATE_HOME", "")
    home = Path(configured) if os.path.isabs(configured) else Path.home() / ".local" / "state"
    return home.resolve() / "tessera"


def of_git_dir(git_dir: Path) -> Path | None:
    """Return the state directory of the checkout with this git directory, or None if it has none yet."""
    name = read_text(git_dir / POINTER)
    if not name or UNSAFE.search(name):
        return None
    directory = state_home() / REPOSITORIES / name
    owner = Path(read_text(directory / OWNER_FILE) or git_dir)
    is_copy = owner != git_dir and read_text(owner / POINTER) == name
    return directory if directory.is_dir() and not is_copy else None


def read_text(file: Path) -> str:
    """Return the text of a small file, or "" if it cannot be read."""
    try:
        return os.fsdecode(file.read_bytes())
    except OSError:
        return ""


def clones_of(git_dir: Path, common_dir: Path) -> list[Path]:
    """Return the private clones of all of a repository's checkouts, first that of `git_dir`."""
    checkouts = dict.fromkeys([git_dir, common_dir, *common_dir.glob("worktrees/*")])
    return [state / "git" for state in map(of_git_dir, checkouts) if state]
