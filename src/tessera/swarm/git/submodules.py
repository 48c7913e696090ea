"""Submodules. A branch names a commit of each, and holds none of their files."""

from __future__ import annotations

from pathlib import Path
from typing import Final

from tessera.swarm.git.repository import GitFailed, Repository

FILE: Final = ".gitmodules"
FETCH_SECONDS_MAX: Final = 600.0
_LINK: Final = "160000"  # the mode of a submodule in a tree


def why_files_cannot_land(repository: Repository, worktree: str) -> str | None:
    """Tells of a folder with work that no branch of this repository can hold; None if there is none."""
    modules = Path(worktree, FILE)
    for name in repository.repositories_in(worktree):
        folder = Path(worktree, name)
        if not modules.exists() or name not in modules.read_text(errors="replace"):
            return f"{name} is a git repository of its own, so its files cannot land: it may have no .git"
        is_checked_out = (folder / ".git").exists()
        if not is_checked_out or repository.git("status", "--porcelain", "--untracked-files=no", cwd=folder):
            return f"{name} is a submodule, so what is written there cannot land: change nothing in it"
    return None


def check_out(repository: Repository, folder: Path, before: str) -> str | None:
    """Check out in a folder the submodules that the user's own checkout has. Tells why if that fails for a
    commit which was named since `before`: nobody else could fetch it either.
    """
    if not (folder / FILE).exists():
        return None
    try:
        repository.output(
            "submodule", "update", "--force", "--recursive", cwd=folder, seconds=FETCH_SECONDS_MAX
        )
    except GitFailed as error:
        changes = repository.git("diff", "--raw", before, "HEAD", cwd=folder).splitlines()
        if any(line.split()[1] == _LINK for line in changes):
            return f"it names a commit of a submodule that cannot be fetched:\n\n{error}"
    return None
