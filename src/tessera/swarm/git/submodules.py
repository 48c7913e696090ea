"""Submodules and nested repositories. A branch records only a commit id for each, and none of their files."""

from __future__ import annotations

from contextlib import suppress
from typing import Final

from tessera.swarm.git.command import NETWORK_SECONDS, Git, GitError
from tessera.swarm.git.worktree import Worktree

FILE: Final = ".gitmodules"
_GITLINK: Final = "160000"  # the mode of a submodule in a tree


def why_files_cannot_land(worktree: Worktree) -> str | None:
    """Explain why a directory's changes cannot be committed to the branch, or return None if all can."""
    modules = worktree.path / FILE
    for name in _nested(worktree):
        if not modules.exists() or name not in modules.read_text(errors="replace"):
            return (
                f"{name} is a git repository of its own, so its files cannot land: do not create {name}/.git"
            )
        if _has_changes(worktree, name):
            return f"{name} is a submodule, so changes to its files cannot land: change nothing in it"
    return None


def unsaved(worktree: Worktree) -> list[str]:
    """Return the nested repositories with changes or commits that exist only in this worktree."""
    return [
        name
        for name in _nested(worktree)
        if _has_changes(worktree, name)
        or _git(worktree, name).text("rev-list", "-1", "HEAD", "--not", "--remotes")
    ]


def check_out(worktree: Worktree, base: str) -> str | None:
    """Check out the submodules that the user's checkout has initialized, without leftover files.

    Return an explanation if that fails and a submodule has changed since `base`. In that case the branch
    records a commit that nobody else could fetch.
    """
    if not (worktree.path / FILE).exists():
        return None
    git = worktree.git
    try:
        git.run("submodule", "update", "--force", "--recursive", timeout=NETWORK_SECONDS)
        git.run("submodule", "foreach", "--quiet", "--recursive", "git clean --quiet -ffdx")
    except GitError as error:
        changes = git.fields("diff-tree", "-r", "-z", "--no-renames", base, "HEAD")[::2]
        if any(change.split()[1] == _GITLINK for change in changes):
            return f"it records a submodule commit that cannot be fetched:\n\n{error}"
    return None


def _nested(worktree: Worktree) -> list[str]:
    """Return the paths of submodules and nested repositories that contain files."""
    entries = worktree.git.fields("ls-files", "--stage", "-z")
    paths = [entry.partition("\t")[2] for entry in entries if entry.startswith(_GITLINK)]
    untracked = worktree.git.fields("ls-files", "--others", "--exclude-standard", "-z")
    paths += [name.removesuffix("/") for name in untracked if name.endswith("/")]
    return [path for path in paths if any((worktree.path / path).glob("*"))]


def _has_changes(worktree: Worktree, name: str) -> bool:
    """Return True if a nested repository has uncommitted changes, has no commit, or is not checked out."""
    git = _git(worktree, name)
    with suppress(GitError):
        return not git.resolve("HEAD") or bool(git.run("status", "--porcelain", "--untracked-files=no"))
    return True


def _git(worktree: Worktree, name: str) -> Git:
    return Git(worktree.path / name / ".git", worktree.path / name, worktree.git.env)
