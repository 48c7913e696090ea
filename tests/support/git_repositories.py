"""Create real git repositories, worktrees and submodules, unaffected by the user's git settings."""

from __future__ import annotations

import os
import subprocess
from pathlib import Path

_SETTINGS = ("user.name=Ann", "user.email=ann@example.com", "protocol.file.allow=always")


def git(directory: Path, *words: str | Path) -> None:
    """Run git in `directory`."""
    options = [word for setting in _SETTINGS for word in ("-c", setting)]
    env = {**os.environ, "GIT_CONFIG_GLOBAL": os.devnull, "GIT_CONFIG_NOSYSTEM": "1"}
    subprocess.run(["git", *options, *words], cwd=directory, env=env, check=True, capture_output=True)


def new_repository(root: Path, *options: str | Path) -> Path:
    """Create a repository with one commit, which has the directory `src`. `options` go to `git init`."""
    (root / "src").mkdir(parents=True)
    (root / "src" / "main.py").write_text("")
    git(root, "init", "--initial-branch=main", *options)
    git(root, "add", "src")
    git(root, "commit", "-m", "Start")
    return root


def new_worktree(repository: Path, path: Path) -> Path:
    """Add a linked worktree at `path`, on a branch that is named after it."""
    git(repository, "worktree", "add", path)
    return path


def new_submodule(repository: Path, name: str) -> Path:
    """Add a new repository as the submodule `name`, and return its working tree."""
    origin = new_repository(repository.with_name("origin-of-submodule"))
    git(repository, "submodule", "add", origin, name)
    return repository / name
