"""Find a git repository's directories by reading its files, without running git.

The files are described in gitrepository-layout(5). Agents' worktrees are kept outside the user's checkout, in
`~/tessera-worktrees` or in Tessera's state directory, with a file that names the checkout which owns them.
"""

from __future__ import annotations

import os
import re
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple

_GIT_FILE_PREFIX: Final = "gitdir: "
_TRUE: Final = ("true", "yes", "on", "1")
REPOSITORIES: Final = "repositories"  # in Tessera's state directory, with one directory for each checkout
VISIBLE_HOME: Final = "tessera-worktrees"  # also has one for each checkout, if the state directory is hidden
OWNER_FILE: Final = "checkout"  # in each of those; contains the path of the checkout's git directory
TRY_DIRECTORY: Final = "try"  # likewise; has the worktrees that `tessera try` has given to the user


class Layout(NamedTuple):
    """The directories of a checkout, with symbolic links resolved."""

    root: Path  # the top of the working tree
    git_dir: Path  # this checkout's own git directory
    common_dir: Path  # the git directory that all worktrees of the repository share

    @property
    def is_linked(self) -> bool:
        """True for a checkout that `git worktree add` created."""
        return self.git_dir != self.common_dir


def is_checkout(directory: Path) -> bool:
    """Return True for the top of a working tree. Like git, ignore a `.git` directory that has no `HEAD`."""
    marker = directory / ".git"
    return os.path.isfile(marker) or os.path.lexists(marker / "HEAD")


def layout_of(directory: Path) -> Layout | None:
    """Return the layout of the innermost checkout that contains `directory`.

    Return None if there is no such checkout, if its git directory is missing or unreadable, or if it belongs
    to another user. That user could otherwise control commands below a shared directory such as `/tmp`.
    """
    directory = _resolved(directory)
    for root in (directory, *directory.parents):
        if is_checkout(root):
            try:
                return _read_layout(root)
            except (OSError, ValueError):
                return None
    return None


def main_of(layout: Layout) -> Path:
    """Return the repository's main working tree, or its git directory if it is bare."""
    if layout.is_linked or _is_bare(_core_settings(layout.common_dir)):
        return home_of(layout.common_dir)
    return layout.root


def home_of(common_dir: Path) -> Path:
    """Return the main working tree that a git directory names, or else the git directory itself.

    A bare repository names none, and neither does one that was created with `--separate-git-dir`.
    """
    settings = _core_settings(common_dir)
    if _is_bare(settings):
        return common_dir
    if "worktree" in settings:  # as in a submodule
        return _resolved(common_dir / settings["worktree"])
    return common_dir.parent if common_dir.name == ".git" else common_dir


def checkout_of(git_dir: Path) -> Path:
    """Return the working tree of a git directory, which may be that of a linked worktree."""
    try:
        return _resolved(git_dir / _read_text(git_dir / "gitdir")).parent
    except OSError:
        return home_of(git_dir)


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
    candidates = (parent.parent for parent in directory.parents if parent.name == TRY_DIRECTORY)
    return any(map(_holds_worktrees, candidates))


def git_directory_of_owner(directory: Path) -> Path | None:
    """Return the git directory of the user's checkout, given a `directory` inside an agent's worktree.

    Return None if `directory` is not inside an agent's worktree.
    """
    for parent in directory.parents:
        if _holds_worktrees(parent):
            with suppress(OSError):
                return Path(os.fsdecode((parent / OWNER_FILE).read_bytes()))
    return None


def _read_layout(root: Path) -> Layout | None:
    marker = root / ".git"
    git_dir = _resolved(marker)
    if marker.is_file():
        line = _read_text(marker)
        if not line.startswith(_GIT_FILE_PREFIX):
            return None
        git_dir = _resolved(root / line.removeprefix(_GIT_FILE_PREFIX))
    if not os.path.lexists(git_dir / "HEAD"):
        return None
    common_dir = git_dir
    if (git_dir / "commondir").is_file():
        common_dir = _resolved(git_dir / _read_text(git_dir / "commondir"))
    if not all(map(_is_owned_by_user, (root, marker, git_dir, common_dir))):
        return None
    return Layout(root, git_dir, common_dir)


def _is_owned_by_user(path: Path) -> bool:
    """Return True if the current user owns `path`. Like git, also accept the user who ran `sudo`."""
    if not hasattr(os, "geteuid"):  # Windows
        return False
    owner = path.lstat().st_uid
    user = os.geteuid()
    return owner == user or (user == 0 and str(owner) == os.environ.get("SUDO_UID"))


def _core_settings(common_dir: Path) -> dict[str, str]:
    """Return the `[core]` section of a repository's configuration, in the syntax that git itself writes."""
    settings = {}
    for file in (common_dir / "config", common_dir / "config.worktree"):
        section = ""
        for line in _lines(file):
            if line.startswith("["):
                section = line.lower()
            elif section == "[core]":
                name, _, value = line.partition("=")
                settings[name.strip().lower()] = _unquoted(value.strip())
    return settings


def _is_bare(settings: dict[str, str]) -> bool:
    return settings.get("bare", "").lower() in _TRUE


def _unquoted(value: str) -> str:
    """Remove the quotes and backslashes with which git protects a setting's value."""
    return re.sub(r'\\(["\\])|"', r"\1", value)


def _lines(file: Path) -> list[str]:
    try:
        return [line.strip() for line in _read_text(file).split("\n")]
    except OSError:
        return []


def _read_text(file: Path) -> str:
    return os.fsdecode(file.read_bytes()).rstrip("\r\n")


def _resolved(path: Path) -> Path:
    return Path(os.path.realpath(path))  # `Path.resolve` raises on a loop of links


def _holds_worktrees(directory: Path) -> bool:
    """Return True if this is one checkout's directory of agents' worktrees, in either location."""
    return directory.parts[-3:-1] == ("tessera", REPOSITORIES) or directory.parent.name == VISIBLE_HOME
