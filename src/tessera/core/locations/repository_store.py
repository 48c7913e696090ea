"""Give a git repository one store, which all of its subdirectories and linked worktrees share.

Setting up a repository records the store's location in the git directory, where `git clean` cannot delete it.
Every command looks for that record, so the lookup only reads files, and imports little.
"""

from __future__ import annotations

import os
import re
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple

from tessera.core.errors import InvalidRequest
from tessera.core.locations import git_layout
from tessera.core.locations.git_layout import git_directory_of_owner, is_tried
from tessera.core.locations.store_paths import DEFAULT_STORE, is_file, path_of

CONTROL_DIRECTORY: Final = ".tessera"  # in the checkout's root; holds locks and a link to the web UI's key
STATE: Final = "tessera"  # Tessera's directory inside a git directory
SET_UP: Final = "agents.json"  # in that directory; what `tessera mcp install --queue` has set up
TEAM_CONSENT: Final = "team-consent.json"  # in that directory; what `tessera team` has allowed
_RECORD: Final = "store"  # in that directory; one line with a URL or a path
_GIT: Final = ".git"  # at the start of a recorded path, stands for the git directory wherever that is
_TEAM_FILE: Final = "swarm.toml"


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


def using(url: str) -> Repository | None:
    """Return the repository that has recorded a store, and that contains it or this process."""
    with suppress(InvalidRequest, OSError):
        location = _normalized(url)
        for directory in [Path.cwd(), *([Path(location).parent] if is_file(url) else [])]:
            repository = repository_of(directory)
            own = recorded(repository) if repository else None
            if own and _normalized(own) == location:
                return repository
    return None


def _normalized(url: str) -> str:
    return path_of(url) if is_file(url) else url.rstrip("/")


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
    from tessera.core.system.disk_writes import sync_directory, write_atomically

    line = _portable(repository, Path(path_of(location))) if is_file(location) else location
    if not location or not _is_line(line):
        raise InvalidRequest("the store's path or URL must be one line of text, and cannot be empty")
    repository.state.mkdir(exist_ok=True)
    write_atomically(repository.state / _RECORD, os.fsencode(line + "\n"))
    sync_directory(repository.state)
    sync_directory(repository.state.parent)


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
    # An agent controls the files in its worktree, so they must not choose the store.
    is_agents_worktree = git_directory_of_owner(here) and not is_tried(here)
    if repository is None or is_agents_worktree:
        return None
    location = recorded(repository)
    team_store = repository.root / DEFAULT_STORE
    has_team = os.path.lexists(team_store) and os.path.exists(repository.root / _TEAM_FILE)
    if has_team and (location or is_tried(here)):
        return os.path.realpath(team_store)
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
        if os.path.exists(os.path.join(directory, _TEAM_FILE)) and git_layout.is_checkout(Path(directory)):
            in_root = os.path.join(directory, path)
            in_git_dir = os.path.join(directory, ".git", STATE, path)
            if not os.path.lexists(in_root) and os.path.exists(in_git_dir):
                return os.path.normpath(in_git_dir)
            return path if directory == here else os.path.normpath(in_root)
        directory = os.path.dirname(directory)
    return path


def ignore_store(checkout: Path, git_dir: Path, store: Path) -> None:
    """Make git ignore a store if it is in the checkout. `git_dir` is the one that all worktrees share.

    The rule goes into the repository's private `info/exclude`.
    """
    if not store.is_relative_to(checkout) or store.is_relative_to(git_dir):
        return
    rule = _exclude_rule(checkout, store)
    exclude = git_dir / "info" / "exclude"
    exclude.parent.mkdir(exist_ok=True)
    content = exclude.read_bytes() if exclude.exists() else b""
    if rule.rstrip() not in content.splitlines():
        with exclude.open("ab") as file:
            file.write(rule if not content or content.endswith(b"\n") else b"\n" + rule)


def unignore_store(checkout: Path, git_dir: Path, store: Path) -> None:
    """Remove the rule that `ignore_store` has written."""
    exclude = git_dir / "info" / "exclude"
    if store.is_relative_to(checkout) and exclude.exists():
        lines = exclude.read_bytes().splitlines(keepends=True)
        exclude.write_bytes(b"".join(line for line in lines if line != _exclude_rule(checkout, store)))


def _exclude_rule(checkout: Path, store: Path) -> bytes:
    literal = re.sub(r"[\\*?\[]", r"\\\g<0>", str(store.relative_to(checkout))).replace("\n", "?")
    return os.fsencode(f"/{literal}*\n")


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
