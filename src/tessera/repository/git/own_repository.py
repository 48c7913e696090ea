"""Give a worktree's files a git repository for the user, without anything that an agent could configure."""

from __future__ import annotations

import os
from contextlib import suppress

from tessera.repository import untrusted_files
from tessera.repository.git import settings, submodules
from tessera.repository.git.clone import content_of, replace_file
from tessera.repository.git.command import Git
from tessera.repository.git.worktree import Worktree


def _create_repository(worktree: Worktree, commit: str) -> None:
    """Replace the worktree's link to its agent's git directory with a repository that has `commit` as HEAD.

    The repository has its own objects, so no garbage collection elsewhere damages it. No process may be
    running in the worktree, and `worktree.git` must not be used afterwards.
    """
    clone = worktree.clone
    git = _users_git(worktree)
    git_dir = worktree.path / ".git"
    untrusted_files.remove(worktree.path, ".git")
    Git(None, worktree.path.parent, {**git.env, "GIT_DEFAULT_REF_FORMAT": "files"}).run(
        *("-c", "protocol.file.allow=always", "clone", "--quiet", "--bare", "--template="),
        *("--", str(clone.git_dir), str(git_dir)),
    )
    # The user's hooks and file monitor may be paths in the working tree, where they are the agent's files.
    own = [
        ("core.bare", "false"),
        ("core.logAllRefUpdates", "true"),
        ("core.hooksPath", os.devnull),
        ("core.fsmonitor", ""),
    ]
    includes = [("include.path", str(file)) for file in clone.config_files]
    replace_file(git_dir / "config", settings.formatted([*includes, *clone.format_settings, *own]))
    excluded = content_of(clone.git_dir / "info/exclude") + content_of(worktree.agent.ignore_file)
    replace_file(git_dir / "info/exclude", excluded)
    replace_file(git_dir / "info/attributes", content_of(clone.git_dir / "info/attributes"))
    if keys := clone.git_crypt_keys():
        (git_dir / "git-crypt").symlink_to(keys)
    if git.resolve(commit) is None:  # a clone of a shallow repository has only the commits of its branches
        git.fetch(clone.git_dir, commit)
    git.run("update-ref", "--no-deref", "HEAD", commit)
    git.run("read-tree", commit)
    for name in submodules.paths(git):  # `git status` would obey their settings, which setup could write
        with suppress(NotADirectoryError):
            untrusted_files.remove(worktree.path, f"{name}/.git")
    git.run("update-index", "-q", "--refresh")


def _users_git(worktree: Worktree) -> Git:
    """Return a runner for git commands in the repository that `_create_repository` gives a worktree."""
    return Git(worktree.path / ".git", worktree.path, worktree.clone.worktree_environment())
