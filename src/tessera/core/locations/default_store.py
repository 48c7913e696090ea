"""Find the store that is used when neither an argument nor TESSERA_STORE names one."""

from __future__ import annotations

import os
from pathlib import Path
from typing import Final

from tessera.core.locations.repository_store import STATE, recorded, repository_of
from tessera.core.locations.store_paths import DEFAULT_STORE
from tessera.core.locations.worktree_owner import git_directory_of_owner, is_tried

_TEAM_FILE: Final = "swarm.toml"


def store_of_current_repository() -> str | None:
    """Return the store to use in place of `./tessera.db`, in a repository that has recorded one.

    Return None anywhere else, and if `./tessera.db` exists. A `tessera.db` next to `swarm.toml` takes
    precedence in its whole checkout, so that a team keeps its tasks.
    """
    if os.path.lexists(DEFAULT_STORE):
        return None
    try:
        here = Path.cwd()
    except OSError:  # the current directory was deleted
        return None
    repository = repository_of(here)
    is_agents = git_directory_of_owner(here) and not is_tried(here)  # it controls its worktree's files
    if repository is None or is_agents:
        return None
    location = recorded(repository)
    of_team = repository.root / DEFAULT_STORE
    has_team = os.path.lexists(of_team) and os.path.exists(repository.root / _TEAM_FILE)
    if has_team and (location or is_tried(here)):
        return os.path.realpath(of_team)
    return location


def find_team_store(path: str) -> str:
    """Locate the default store file, whose relative path is `path`.

    Look in the current directory first. Inside a git repository that has a `swarm.toml`, look next in the
    repository's root, and then in `.git/tessera`.

    `tessera up` keeps its store in `.git/tessera` and links to it from the root. The last lookup finds the
    store even if `git clean` has deleted that link.
    """
    here = directory = os.getcwd()
    while not os.path.exists(path) and directory != os.path.dirname(directory):
        if all(os.path.exists(os.path.join(directory, name)) for name in (_TEAM_FILE, ".git")):
            usual = os.path.join(directory, path)
            real = os.path.join(directory, ".git", STATE, path)
            if not os.path.lexists(usual) and os.path.exists(real):
                return os.path.normpath(real)
            return path if directory == here else os.path.normpath(usual)
        directory = os.path.dirname(directory)
    return path
