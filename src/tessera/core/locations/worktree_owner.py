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


def is_agents_process() -> bool:
    """Return True if this process appears to have been started by one of Tessera's coding agents.

    The usual sign is the TESSERA_WORKTREE variable. Some agent programs do not pass that variable to the MCP
    servers that they start, so a current directory inside an agent's worktree also counts.
    """
    if os.environ.get("TESSERA_WORKTREE"):
        return True
    with suppress(OSError):  # the current directory was deleted
        return git_directory_of_owner(Path.cwd()) is not None
    return False


def git_directory_of_owner(directory: Path) -> Path | None:
    """Return the git directory of the user's checkout, given a `directory` inside an agent's worktree.

    Return None if `directory` is not inside an agent's worktree.
    """
    for parent in directory.parents:
        if parent.parts[-3:-1] == ("tessera", REPOSITORIES) or parent.parent.name == VISIBLE_HOME:
            with suppress(OSError):
                return Path(os.fsdecode((parent / OWNER_FILE).read_bytes()))
    return None
