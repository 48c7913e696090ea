"""Fast-forward the target branch in the user's repository, with the worktree that has it checked out.

The files change first, then the index, and the branch last. An update has therefore finished exactly if the
branch has moved, and is undone otherwise.

Why: docs/decisions/coding-agents.md#one-routine-updates-the-checkout
"""

from __future__ import annotations

import os
from collections.abc import Callable, Collection
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import cache
from typing import Final

import msgspec

from tessera.core.locations import checkout_update
from tessera.core.locations.checkout_update import Update
from tessera.core.runtime import Runtime
from tessera.repository.blockers import Blocked, Kind
from tessera.repository.git import checkout_locks, checkout_obstacles, checkout_recovery
from tessera.repository.git.checkout import HEADS, Checkout
from tessera.repository.git.checkout_files import CheckoutFiles, Edited, Staging, changes_between, flush
from tessera.repository.git.checkout_locks import Busy
from tessera.repository.git.clone import Clone
from tessera.repository.git.command import DISK_FULL, NETWORK_SECONDS, GitError, GitKilled

_REASON: Final = "tessera: fast-forward"  # in the reflogs
_FREE_SPACE: Final = "\nThe disk of {} is full: free some space. Your files are unchanged."


@dataclass(frozen=True)
class TargetBranch:
    """The user's target branch. Tessera only fast-forwards it, and never overwrites local changes."""

    checkout: Checkout
    clone: Clone
    name: str
    runtime: Runtime

    def require_clear(self, before: str, after: str, removed: Collection[str] = ()) -> None:
        """Raise `Blocked` if the user's work is in the way from `before` to a commit of the private clone.

        This takes no lock, and only saves a useless check. `fast_forward` decides.
        """
        try:
            self._inspect(self._holder(), before, after, removed)
        except Blocked:
            holder = self._holder()
            if self._is_at(before) and not checkout_locks.has_writer(self._guarded(holder)):
                self._inspect(holder, before, after, removed)  # the first look may have met a command

    def fast_forward(self, before: str, after: str, removed: Collection[str] = ()) -> bool:
        """Move the branch from `before` to `after`, a commit of the private clone.

        Return False if it is no longer at `before`, and raise `Blocked` if anything else prevents the move.
        Nothing has changed then, unless the error says so. A deleted file that git ignores stays in the
        worktree, unless it is among `removed`.
        """
        changes = changes_between(self.clone.git, before, after)
        staged = cache(lambda holder, *_settings: holder.stage(before, after, changes))
        try:
            with checkout_recovery.exclusive(self.checkout, self.runtime) as lock:
                if not self._is_at(before):
                    return False
                self.clone.export_commit(after)
                update = self._begin(before, after)
                has_moved = checkout_locks.patiently(
                    lambda: self._try(update, removed, staged, lock), self.runtime
                )
        except Busy as busy:
            raise Blocked(Kind.CHECKOUT, str(busy)) from None
        except Edited as edited:
            raise Blocked(Kind.CHECKOUT, f"it would overwrite your changes: {edited}") from None
        except (GitError, OSError) as error:
            advice = _FREE_SPACE.format(self.checkout.root) if DISK_FULL.search(str(error)) else ""
            raise Blocked(Kind.CHECKOUT, f"git cannot move {self.name}: {error}{advice}") from None
        if has_moved and not self.clone.is_sandboxed:  # a hook may run the files that have landed
            self._run_hook(before)
        return has_moved

    def _is_at(self, commit: str) -> bool:
        return self.checkout.git.resolve(HEADS + self.name) == commit

    def _begin(self, before: str, after: str) -> Update:
        return Update(self.name, before, after, git_dir=None)

    def _try(
        self, update: Update, removed: Collection[str], staged: Callable[..., Staging], lock: int
    ) -> bool:
        """Do the slow work, such as running filters, and then the update itself under git's locks."""
        holder = self._holder()
        staging = staged(holder, *holder.settings()) if holder else None
        branch_locks = checkout_recovery.branch_locks(self.checkout, self.name)
        with checkout_locks.held(self._guarded(holder), self.runtime, branch_locks):
            if self._holder() != holder or (holder and staging and holder.settings() != staging.settings):
                raise Busy("you keep switching branches: stay on one for a moment")
            if not self._is_at(update.before):
                return False
            if holder and staging:
                self._update_worktree(holder, update, removed, staging, lock)
            else:
                self._inspect(None, update.before, update.after, removed)
                checkout_update.save(self.checkout.state, update)
                try:
                    self._move_branch(None, update, lock)
                finally:
                    checkout_recovery.settle(self.checkout, update, None)
        return True

    def _update_worktree(
        self, files: CheckoutFiles, update: Update, removed: Collection[str], staging: Staging, lock: int
    ) -> None:
        changes = changes_between(self.clone.git, update.before, update.after)
        stamps = {change.name: files.stamp(change.name) for change in changes}  # before they are inspected
        kept, index = self._inspect(files, update.before, update.after, removed)
        skipped = {name for name in stamps if index[name].is_skipped or name in staging.sparse}
        end = self._prepare_ending(files, update, kept, skipped, lock)
        untouched = {*kept, *(name for name in skipped if not stamps[name])}
        checkout_update.save(self.checkout.state, self._journal(files, update, untouched))
        unplaced = set(stamps)
        try:
            for change in (change for change in changes if change.name not in untouched):
                files.place(change, staging, stamps[change.name])
                unplaced.remove(change.name)
            files.finish_directories(changes, staging.sparse)
            end()
        finally:
            checkout_recovery.settle(self.checkout, self._journal(files, update, unplaced), files)
        if not update.is_uncommitted:
            with suppress(GitError, GitKilled, OSError):  # this saves the user's next command some reading
                files.refresh_index()

    def _prepare_ending(
        self,
        files: CheckoutFiles,
        update: Update,
        kept: Collection[str],
        skipped: Collection[str],
        lock: int,
    ) -> Callable[[], None]:
        """Return the function that finishes `update` once its files are in place."""
        index = files.prepare_index(changes_between(self.clone.git, update.before, update.after), skipped)

        def end() -> None:
            files.install_index(index)
            self._move_branch(files, update, lock)

        return end

    def _move_branch(self, holder: CheckoutFiles | None, update: Update, lock: int) -> None:
        """Move the branch if it is still at `update.before`, while Tessera keeps its lock on HEAD.

        Git would want that lock to extend HEAD's reflog, so it runs as if in another worktree.
        """
        git = holder.git if holder else self.checkout.git
        arguments = ("update-ref", "-m", _REASON, HEADS + self.name, update.after, update.before)
        if holder is None or (self.checkout.common_dir / "reftable").exists():  # which has no HEAD.lock
            git.run(*arguments, pass_fds=[lock])  # after a kill, recovery waits for this process
        else:
            git_dir = holder.scratch_directory()
            (git_dir / "commondir").write_bytes(os.fsencode(self.checkout.common_dir))
            (git_dir / "HEAD").write_bytes(os.fsencode(f"ref: {HEADS}{self.name}\n"))
            replace(git, git_dir=git_dir).run(*arguments, pass_fds=[lock])
            with suppress(OSError), (holder.git_dir / "logs/HEAD").open("ab") as reflog:
                reflog.write((git_dir / "logs/HEAD").read_bytes())
        file = self.checkout.common_dir / HEADS / self.name
        flush([file, file.parent])  # git never flushes the directory, and the file only since version 2.36

    def _run_hook(self, before: str) -> None:
        """Run the user's `post-merge` hook as `git merge` does, which ignores its result."""
        with suppress(Blocked, GitError, GitKilled):
            holder = self._holder()
            hook = self.checkout.hooks_directory() / "post-merge"
            if holder and os.access(hook, os.X_OK):
                holder.git.run("update-ref", "ORIG_HEAD", before)
                command = ("-c", 'alias.post-merge=!"$TESSERA_HOOK" 0', "post-merge")
                holder.git.run(*command, env={"TESSERA_HOOK": str(hook)}, hooks=True, timeout=NETWORK_SECONDS)

    def _inspect(
        self, holder: CheckoutFiles | None, before: str, after: str, removed: Collection[str]
    ) -> checkout_obstacles.Clearance:
        git_dirs = (self.checkout.common_dir, *self.checkout.linked_worktrees())
        checkout_obstacles.require_no_operation(self.name, git_dirs, holder)
        if holder is None:
            return checkout_obstacles.Clearance(set(), {})
        return self._clearance(holder, before, after, removed)

    def _clearance(
        self, files: CheckoutFiles, before: str, after: str, removed: Collection[str]
    ) -> checkout_obstacles.Clearance:
        return checkout_obstacles.require_no_edits(files, self.clone.git, before, after, removed)

    def _journal(self, files: CheckoutFiles, update: Update, untouched: Collection[str]) -> Update:
        git_dir = os.path.relpath(files.git_dir, self.checkout.common_dir)
        return msgspec.structs.replace(update, git_dir=git_dir, untouched=tuple(map(os.fsencode, untouched)))

    def _holder(self) -> CheckoutFiles | None:
        """Return the worktree in which the branch is checked out, or None."""
        root = self.checkout.checked_out_in(self.name)
        if root is None:
            return None
        # Git misreports the main worktree's path if its git directory is elsewhere, as in a submodule.
        linked = {path: git_dir for git_dir, path in self.checkout.linked_worktrees().items()}
        git_dir = linked.get(root.resolve(), self.checkout.common_dir)
        if path := self.checkout.worktrees().get(git_dir):
            return CheckoutFiles(self.checkout.git, git_dir, path)
        raise Blocked(
            Kind.CHECKOUT, f"{self.name} is checked out in {root}, which is missing: restore that worktree"
        )

    def _guarded(self, holder: CheckoutFiles | None) -> checkout_locks.Worktrees:
        """Return the worktrees to lock. While none has the branch checked out, each could switch to it."""
        return {holder.git_dir: holder.root} if holder else self.checkout.worktrees()
