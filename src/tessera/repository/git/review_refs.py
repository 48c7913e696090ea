"""Keep the trial merges of large reviews in the private clone, and find the repositories that may have them.

The store has only a part of a large diff, so the review's page and commands read the rest from git.
"""

from __future__ import annotations

from typing import Final

from tessera.changes.git_history.reader import Reader
from tessera.changes.git_history.whole_diffs import REVIEW_REFS
from tessera.core.locations.private_state import clones_of
from tessera.repository.git.command import Git

KEPT_MAX: Final = 200


def keep(git: Git, ref: str, commit: str) -> None:
    """Point a review's ref at `commit`, and delete the oldest of the others."""
    others = [name for name in git.refs("--sort=-committerdate", REVIEW_REFS) if name != ref]
    commands = [f"update {ref} {commit}\n", *(f"delete {name}\n" for name in others[KEPT_MAX - 1 :])]
    git.run("update-ref", "--stdin", stdin="".join(commands).encode())


def repositories_of(git: Reader | None) -> list[Reader]:
    """Return the private clones of all of a repository's checkouts, followed by the repository itself."""
    if git is None:
        return []
    return [*map(Reader, clones_of(git.git_dir, git.common_dir)), git]
