"""The branch in which a team's reports look for the work that the store lists as landed.

A task has *landed* if its work was merged. A `Verdict` says whether that work is still in the branch.
"""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass
from typing import TYPE_CHECKING

from tessera.changes.git_history import landed
from tessera.changes.git_history.landed import TaskIds, Verdict
from tessera.changes.git_history.reader import Reader
from tessera.changes.stored import Landed
from tessera.repository.git.checkout import Checkout
from tessera.repository.git.command import GitError

if TYPE_CHECKING:
    from tessera.repository.git.repository import Repository


@dataclass(frozen=True)
class Target:
    """A target branch, and the remote to which landings are pushed, if any."""

    checkout: Checkout
    branch: str
    remote: str | None = None

    @classmethod
    def fetched(cls, repository: Repository) -> Target:
        """Return a repository's target, after fetching what other clones have landed."""
        if repository.remote is not None:
            with suppress(GitError):  # the preflight reports that
                repository.remote.fetch(repository.target)
        return cls(repository.checkout, repository.target, repository.landing.push)

    def check(self, landings: landed.Landings) -> dict[TaskIds, Verdict]:
        """Look for the work of each task."""
        return landed.in_branch(self.checkout.git_dir, self.branch, landings, self.remote) if landings else {}

    def check_own_branches(self, landings: Mapping[TaskIds, Landed]) -> dict[TaskIds, Verdict]:
        """Look for the work of each task in the branch in which it has landed."""
        return landed.in_own_branches(Reader(self.checkout.git_dir), landings, is_their_repository=True)
