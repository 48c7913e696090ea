"""Give a git repository one store, which all of its subdirectories and linked worktrees share.

Setting up a repository records the store's location in the git directory, where `git clean` cannot delete it.
Every command looks for that record, so this module only reads files, and imports little.
"""

from __future__ import annotations

import os
from pathlib import Path
from typing import Final, NamedTuple

from tessera.core.errors import InvalidRequest
from tessera.core.locations import git_layout
from tessera.core.locations.store_paths import DEFAULT_STORE, is_file, path_of
from tessera.core.locations.worktree_owner import git_directory_of_owner, is_tried

CONTROL_DIRECTORY: Final = ".tessera"  # in the checkout's root; holds locks and a link to the web UI's key
STATE: Final = "tessera"  # Tessera's directory inside a git directory
SET_UP: Final = "agents.json"  # in that directory; what `tessera mcp install --queue` has set up
TEAM_CONSENT: Final = "team-consent.json"  # in that directory; what `tessera team` has allowed
_RECORD: Final = "store"  # in that directory; one line with a URL or a path
_GIT: Final = ".git"  # at the start of a recorded path, stands for the git directory wherever that is


class Repository(NamedTuple):
    """A git repository, as seen from one of its checkouts."""

    root: Path  # the checkout, which may be a linked worktree
    main: Path  # the main working tree, or the bare repository
    state: Path  # Tessera's directory in the git directory that all worktrees share; may not exist yet


def repository_of(directory: Path) -> Repository | None:
    """Return the repository that contains `directory`, or None. One that another user owns is ignored.

    A submodule or a nested repository is a repository of its own. A directory of `tessera try` is not.
    """
    owner = git_directory_of_owner(directory) if is_tried(directory) else None
    layout = git_layout.layout_of(git_layout.checkout_of(owner) if owner else directory)
    if layout is None:
        return None
    return Repository(layout.root, git_layout.main_of(layout), layout.common_dir / STATE)


def recorded(repository: Repository) -> str | None:
    """Return the absolute path or URL of the repository's store, or None if it was not set up.

    Raises `InvalidRequest` if the record is unreadable or damaged.
    """
    file = repository.state / _RECORD
    if not os.path.lexists(file):
        return None
    location = _read(file)
    if "://" in location:
        return location
    git_dir = repository.state.parent
    path = Path(location)
    if path.is_relative_to(_GIT):
        return str(git_dir / path.relative_to(_GIT))
    return str(git_layout.home_of(git_dir) / path)


def default_location(repository: Repository) -> str:
    """Return the store to set up the repository with, if the user names none.

    That is the recorded store, or else an existing `tessera.db` in the current directory or in the main
    working tree, or else the file in the git directory that `tessera up` also uses.
    """
    if location := recorded(repository):
        return location
    for directory in (Path.cwd(), repository.main):
        if (directory / DEFAULT_STORE).exists():
            return os.path.realpath(directory / DEFAULT_STORE)
    return str(repository.state / DEFAULT_STORE)


def record(repository: Repository, location: str) -> None:
    """Make `location`, a path or URL, the repository's store. The change is atomic and durable.

    Only the user can read the record, because a URL may contain a password. Raises `InvalidRequest` if
    `location` cannot name a store.
    """
    # imported lazily: commands that only read the record do not need them
    from tessera.core.system.atomic_write import write_atomically
    from tessera.core.system.disk_writes import sync_directory

    line = _portable(repository, Path(path_of(location))) if is_file(location) else location
    if not location or not _is_line(line):
        raise InvalidRequest("the store's path or URL must be one line of text, and cannot be empty")
    repository.state.mkdir(exist_ok=True)
    write_atomically(repository.state / _RECORD, os.fsencode(line + "\n"))
    sync_directory(repository.state)
    sync_directory(repository.state.parent)


def _portable(repository: Repository, path: Path) -> str:
    """Make a path inside the repository relative, so that a moved or copied repository uses its own store."""
    git_dir = repository.state.parent
    if path.is_relative_to(git_dir):
        return str(_GIT / path.relative_to(git_dir))
    home = git_layout.home_of(git_dir)
    return str(path.relative_to(home) if path.is_relative_to(home) else path)


def _read(file: Path) -> str:
    advice = "delete that file and run `tessera team` or `tessera mcp install` again, or pass --store"
    try:
        location = os.fsdecode(file.read_bytes()).rstrip("\r\n")
    except OSError as error:
        raise InvalidRequest(
            f"cannot read {file}, which names this repository's store ({error.strerror}): {advice}"
        ) from error
    if not _is_line(location):
        raise InvalidRequest(f"{file} should name this repository's store, but is damaged: {advice}")
    return location


def _is_line(text: str) -> bool:
    return bool(text) and not any(character in text for character in "\0\r\n")
