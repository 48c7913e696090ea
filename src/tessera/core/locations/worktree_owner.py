"""Find the user's git checkout that an agent's worktree belongs to.

Agents' worktrees are kept outside the checkout, in `~/tessera-worktrees` or in Tessera's state directory.
"""

from __future__ import annotations

import os
from contextlib import suppress
from pathlib import Path
from typing import Final

REPOSITORIES: Final = "repositories"  # in Tessera's state directory, with one directory for each checkout
VISIBLE_HOME: Final = "tessera-worktrees"  # also has one for each checkout, if the state directory is hidden
OWNER_FILE: Final = "checkout"  # in each of those; contains the path of the checkout's git directory
TRY_DIRECTORY: Final = "try"  # likewise; has the worktrees that `tessera try` has given to the user


def is_agents_process() -> bool:
    """Return True if this process appears to have been started by one of Tessera's coding agents.

    The usual sign is the TESSERA_WORKTREE variable. Some agent programs do not pass that variable to the MCP
    servers that they start, so a current directory inside an agent's worktree also counts.
    """
    if os.environ.get("TESSERA_WORKTREE"):
        return True
    with suppress(OSError):  # the current directory was deleted
        return git_directory_of_owner(Path.cwd()) is not None and not is_tried(Path.cwd())
    return False


def is_tried(directory: Path) -> bool:
    """Return True if `directory` is in a worktree that `tessera try` has prepared for the user."""
    areas = (parent.parent for parent in directory.parents if parent.name == TRY_DIRECTORY)
    return any(map(_is_area, areas))


def git_directory_of_owner(directory: Path) -> Path | None:
    """Return the git directory of the user's checkout, given a `directory` inside an agent's worktree.

    Return None if `directory` is not inside an agent's worktree.
    """
    for parent in directory.parents:
        if _is_area(parent):
            with suppress(OSError):
                return Path(os.fsdecode((parent / OWNER_FILE).read_bytes()))
    return None


def _is_area(directory: Path) -> bool:
    return directory.parts[-3:-1] == ("tessera", REPOSITORIES) or directory.parent.name == VISIBLE_HOME
