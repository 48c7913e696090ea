"""Run `install` and `setup` in a worktree, with an installation from the pool in place of the first."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from typing import Literal

from tessera.repository.git.worktree import Worktree
from tessera.repository.workspace.installation_pool import Pool
from tessera.repository.workspace.installations.installation import Installation, Owner, untracked

Run = Callable[[Literal["install", "setup"]], None]  # raises if the command fails


@dataclass(frozen=True)
class Reuse:
    """How a worktree shares installations.

    Attributes:
        owner: Whose installations it uses.
        is_landed: Returns True if the worktree has only landed work. `install` may run the project's code, so
            no other worktree's installation is kept.
        is_cold: Whether to run `install` even if the pool has its result.
    """

    owner: Owner
    is_landed: Callable[[], bool]
    is_cold: bool = False

    def borrow(self, worktree: Worktree, key: str) -> Installation | None:
        """Move an installation to `worktree` and return it, or return None if none is available."""
        if self.is_cold:
            return None
        pool = Pool(worktree.area)
        if self.owner == "agents" and not worktree.is_disposable:  # a reading task does not wait
            pool.copy_for_agents(key)
        lent = pool.lend(worktree, key, self.owner)
        if lent:
            worktree.ignore(lent.names_in_worktree())
        return lent

    def install(self, worktree: Worktree, key: str, run: Run) -> None:
        """Run both commands, and record the installation if a later worktree can use it."""
        if not self.is_landed():
            run("install")
            run("setup")
            return
        before = untracked(worktree)
        modified = _modified(worktree)
        run("install")
        made = None
        with suppress(OSError):  # it has unreadable files
            if _modified(worktree) == modified:  # npm makes a workspace's programs executable, for example
                made = Installation.of(worktree, before, key, self.owner)
        run("setup")
        # What `setup` writes again comes from the project, and may be stale in another commit.
        with suppress(OSError):
            if made and made.names_in_worktree() and made.inventory.is_untouched(made.roots()):
                made.save(worktree.git_dir)


def _modified(worktree: Worktree) -> list[str]:
    return worktree.git.fields("ls-files", "--modified", "-z")
