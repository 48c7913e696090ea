"""Map a swarm's worktrees, which are in the user's state directory, back to the checkout they belong to."""

from __future__ import annotations

import os
from contextlib import suppress
from pathlib import Path
from typing import Final

REPOSITORIES: Final = "repositories"  # in Tessera's state directory, with one directory for each checkout
OWNER_FILE: Final = "checkout"  # in each of those; contains the path of the checkout's git directory


def is_agents_process() -> bool:
    """Return True if this process descends from a command in a swarm's worktree, or runs in one.

    Some agent programs start MCP servers without their environment variables, but in their worktree.
    """
    if os.environ.get("TESSERA_WORKTREE"):
        return True
    with suppress(OSError):  # the current directory was deleted
        return git_directory_of_owner(Path.cwd()) is not None
    return False


def git_directory_of_owner(directory: Path) -> Path | None:
    """Return the git directory of the user's checkout if `directory` is in one of its agents' worktrees."""
    for parent in directory.parents:
        if parent.parts[-3:-1] == ("tessera", REPOSITORIES):
            with suppress(OSError):
                return Path(os.fsdecode((parent / OWNER_FILE).read_bytes()))
    return None
