"""Deliver a merged commit to the user's repository: to the target branch, or to their uncommitted files.

`TargetBranch` fast-forwards the branch, together with the worktree that has it checked out. The files change
first, then the index, and the branch last. An update has therefore finished exactly if the branch has moved,
and is undone otherwise.

Why: docs/decisions/coding-agents.md#one-routine-updates-the-checkout
"""

from __future__ import annotations

import hashlib
import os
import shlex
from collections.abc import Callable, Collection, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import cache
from pathlib import Path
from typing import Final

import msgspec

from tessera.changes.problems import Kind
from tessera.core.locations import checkout_update
from tessera.core.locations.checkout_update import Update
from tessera.core.runtime import Runtime
from tessera.core.system.disk_writes import sync_directory, write_atomically
from tessera.repository.blockers import Blocked
from tessera.repository.git import checkout_copies, checkout_files, checkout_formats, checkout_recovery
from tessera.repository.git.checkout import HEADS, Checkout
from tessera.repository.git.checkout_copies import Copies, copy_file
from tessera.repository.git.checkout_files import (
    CheckoutFiles,
    Edited,
    PathChange,
    Staging,
    changes_between,
    flush,
)
from tessera.repository.git.checkout_recovery import Busy
from tessera.repository.git.clone import SNAPSHOT_REFS, Clone
from tessera.repository.git.command import DISK_FULL, NETWORK_SECONDS, GitError, GitKilled

_REFLOG_MESSAGE: Final = "tessera: fast-forward"  # in the reflogs
_FREE_SPACE: Final = "\nThe disk of {} is full: free some space. Your files are unchanged."
_TRIED: Final = "-tried/"  # after `ref`, in the ref that keeps the commit of an update
_PATCH_COMMAND: Final = ("diff-tree", "--patch", "--binary", "--no-renames")


@dataclass(frozen=True)
class TargetBranch:
    """The user's target branch. Tessera only fast-forwards it, and never overwrites local changes."""

    checkout: Checkout
    clone: Clone
    name: str
    runtime: Runtime

    def require_clear(
        self, before: str, after: str, removed: Collection[str] = (), agreed: Collection[str] = ()
    ) -> None:
        """Raise `Blocked` if the user's work is in the way from `before` to a commit of the private clone.

        This takes no lock, and only saves a useless check. `fast_forward` decides.
        """
        try:
            self._predict_obstacle(self._find_worktree(), before, after, removed, agreed)
        except Blocked:
            worktree = self._find_worktree()
            if self._is_at(before) and not checkout_recovery.has_writer(self._worktrees_to_lock(worktree)):
                # Test again, because a git command may have been running the first time.
                self._predict_obstacle(worktree, before, after, removed, agreed)

    def fast_forward(
        self, before: str, after: str, removed: Collection[str] = (), agreed: Collection[str] = ()
    ) -> bool:
        """Move the branch from `before` to `after`, a commit of the private clone.

        Return False if it is no longer at `before`, and raise `Blocked` if anything else prevents the move.
        Nothing has changed then, unless the error says so. A deleted file that git ignores stays in the
        worktree, unless it is among `removed`. Only files in `agreed` may lose content that git does not see.
        """
        changes = changes_between(self.clone.git, before, after)
        # Retries reuse the staged files. `_settings` is only a part of the cache's key.
        staged = cache(lambda worktree, *_settings: worktree.stage(before, after, changes))
        try:
            with checkout_recovery.exclusive(self.checkout, self.runtime) as lock:
                if not self._is_at(before):
                    return False
                self.clone.export_commit(after)
                update = self._begin(before, after)
                has_moved = checkout_recovery.retry_while_busy(
                    lambda: self._attempt_update(update, removed, agreed, staged, lock), self.runtime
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

    def _attempt_update(
        self,
        update: Update,
        removed: Collection[str],
        agreed: Collection[str],
        staged: Callable[..., Staging],
        lock: int,
    ) -> bool:
        """Do the slow work, such as running filters, and then the update itself under git's locks."""
        worktree = self._find_worktree()
        staging = staged(worktree, *worktree.settings()) if worktree else None
        branch_locks = checkout_recovery.branch_locks(self.checkout, self.name)
        with checkout_recovery.hold_locks(self._worktrees_to_lock(worktree), self.runtime, branch_locks):
            if self._find_worktree() != worktree or (
                worktree and staging and worktree.settings() != staging.settings
            ):
                raise Busy("you keep switching branches: stay on one for a moment")
            if not self._is_at(update.before):
                return False
            if worktree and staging:
                self._update_worktree(worktree, update, removed, agreed, staging, lock)
            else:
                self._require_no_obstacle(None, update.before, update.after, removed)
                checkout_update.save(self.checkout.state, update)
                try:
                    self._move_branch(None, update, lock)
                finally:
                    checkout_recovery.undo_unless_finished(self.checkout, update, None)
        return True

    def _update_worktree(
        self,
        files: CheckoutFiles,
        update: Update,
        removed: Collection[str],
        agreed: Collection[str],
        staging: Staging,
        lock: int,
    ) -> None:
        changes = changes_between(self.clone.git, update.before, update.after)
        stamps = {change.name: files.stamp(change.name) for change in changes}  # before they are checked
        kept, index = self._require_no_obstacle(files, update.before, update.after, removed)
        skipped = {name for name in stamps if index[name].is_skipped or name in staging.sparse}
        end = self._prepare_ending(files, update, kept, skipped, lock)
        untouched = {*kept, *(name for name in skipped if not stamps[name])}
        written = [change for change in changes if change.name not in untouched]
        hidden = self._require_agreement(files, written, agreed)
        checkout_formats.pass_on(files, written, staging)
        checkout_copies.save_originals(files, (change.name for change in written), self.checkout.state)
        self._keep_copies(files, update, staging, kept, hidden)
        checkout_update.save(self.checkout.state, self._journal(files, update, untouched))
        unplaced = set(stamps)
        try:
            for change in written:
                files.place(change, staging, stamps[change.name])
                unplaced.remove(change.name)
            files.finish_directories(changes, staging.sparse)
            end()
        finally:
            checkout_recovery.undo_unless_finished(
                self.checkout, self._journal(files, update, unplaced), files
            )
        if not update.is_uncommitted:
            with suppress(GitError, GitKilled, OSError):  # this saves the user's next command some reading
                files.refresh_index()

    def _keep_copies(
        self,
        files: CheckoutFiles,
        update: Update,
        staging: Staging,
        kept: Collection[str],
        hidden: Collection[str],
    ) -> None:
        """Keep the originals that git's history will not have: those with `hidden` content."""
        if hidden:
            copies = self._copies(update.after)
            copies.begin(self.runtime)
            for name in hidden:
                copy_file(files.root, copies.before, name)
            checkout_copies.flush_tree(copies.directory)

    def _copies(self, commit: str) -> Copies:
        return Copies(checkout_update.patch(self.checkout.state, commit).with_suffix(""))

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

    def _move_branch(self, worktree: CheckoutFiles | None, update: Update, lock: int) -> None:
        """Move the branch if it is still at `update.before`, while Tessera keeps its lock on HEAD.

        Git would want that lock to extend HEAD's reflog, so it runs as if in another worktree.
        """
        git = worktree.git if worktree else self.checkout.git
        arguments = ("update-ref", "-m", _REFLOG_MESSAGE, HEADS + self.name, update.after, update.before)
        if worktree is None or (self.checkout.common_dir / "reftable").exists():  # which has no HEAD.lock
            git.run(*arguments, pass_fds=[lock])  # after a kill, recovery waits for this process
        else:
            git_dir = worktree.scratch_directory()
            (git_dir / "commondir").write_bytes(os.fsencode(self.checkout.common_dir))
            (git_dir / "HEAD").write_bytes(os.fsencode(f"ref: {HEADS}{self.name}\n"))
            replace(git, git_dir=git_dir).run(*arguments, pass_fds=[lock])
            with suppress(OSError), (worktree.git_dir / "logs/HEAD").open("ab") as reflog:
                reflog.write((git_dir / "logs/HEAD").read_bytes())
        file = self.checkout.common_dir / HEADS / self.name
        flush([file, file.parent])  # git never flushes the directory, and the file only since version 2.36

    def _run_hook(self, before: str) -> None:
        """Run the user's `post-merge` hook as `git merge` does, which ignores its result."""
        with suppress(Blocked, GitError, GitKilled):
            worktree = self._find_worktree()
            hook = self.checkout.hooks_directory() / "post-merge"
            if worktree and os.access(hook, os.X_OK):
                worktree.git.run("update-ref", "ORIG_HEAD", before)
                command = ("-c", 'alias.post-merge=!"$TESSERA_HOOK" 0', "post-merge")
                worktree.git.run(
                    *command, env={"TESSERA_HOOK": str(hook)}, hooks=True, timeout=NETWORK_SECONDS
                )

    def _predict_obstacle(
        self,
        worktree: CheckoutFiles | None,
        before: str,
        after: str,
        removed: Collection[str],
        agreed: Collection[str],
    ) -> None:
        kept, _ = self._require_no_obstacle(worktree, before, after, removed)
        if worktree:
            changes = changes_between(self.clone.git, before, after)
            with suppress(GitError, OSError):  # the update reports a failing filter or a full disk
                self._require_agreement(worktree, [each for each in changes if each.name not in kept], agreed)

    def _require_agreement(
        self, files: CheckoutFiles, changes: Sequence[PathChange], agreed: Collection[str]
    ) -> set[str]:
        """Return the files that would lose content that git does not see, if all of them are in `agreed`."""
        hidden = checkout_formats.with_hidden_content(files, self.clone.git, changes)
        if unagreed := hidden.difference(agreed):
            raise checkout_formats.HiddenContent(unagreed, self.checkout.state / checkout_update.PATCHES)
        return hidden

    def _require_no_obstacle(
        self, worktree: CheckoutFiles | None, before: str, after: str, removed: Collection[str]
    ) -> checkout_files.Clearance:
        git_dirs = (self.checkout.common_dir, *self.checkout.linked_worktrees())
        checkout_files.require_no_operation(self.name, git_dirs, worktree)
        if worktree is None:
            return checkout_files.Clearance(kept=set(), indexed={})
        return checkout_files.require_no_edits(worktree, self.clone.git, before, after, removed)

    def _journal(self, files: CheckoutFiles, update: Update, untouched: Collection[str]) -> Update:
        """Return `update` with what undoing it needs: its worktree, and the files that it leaves alone."""
        git_dir = os.path.relpath(files.git_dir, self.checkout.common_dir)
        return msgspec.structs.replace(update, git_dir=git_dir, untouched=tuple(map(os.fsencode, untouched)))

    def _find_worktree(self) -> CheckoutFiles | None:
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

    def _worktrees_to_lock(self, worktree: CheckoutFiles | None) -> checkout_recovery.Worktrees:
        """Return the worktrees to lock. While none has the branch checked out, each could switch to it."""
        return {worktree.git_dir: worktree.root} if worktree else self.checkout.worktrees()


class UncommittedFiles(TargetBranch):
    """Applies a change to the files of the worktree that has the branch `name` checked out.

    The index and the branch stay as they are. The steps are those of a fast-forward, except that the last one
    saves the change's patch. Exact copies of the files, from before and after, let the user undo it.

    Why: docs/decisions/coding-agents.md#uncommitted-files-are-a-target-like-any-other
    """

    @property
    def ref(self) -> str:
        """The private clone's ref that has their latest snapshot."""
        return snapshot_ref(self.name)

    def applied(self) -> list[str]:
        """Return the commits that have been written to the files since the team was last idle."""
        tried = self.clone.git.refs(self.ref + _TRIED).values()
        return [commit for commit in tried if checkout_update.patch(self.checkout.state, commit).exists()]

    def root(self) -> Path:
        """Return the worktree. Raise `Blocked` if the branch is not checked out."""
        return self._find_worktree().root

    def undo_command(self, commit: str) -> str:
        """Return the command that takes an applied commit's change out of the files again."""
        copies = self._copies(commit)
        if copies.root():
            return copies.undo_command()
        root = self.checkout.checked_out_in(self.name) or self.checkout.root  # an earlier release applied it
        patch = checkout_update.patch(self.checkout.state, commit)
        return shlex.join(["git", "-C", str(root), "apply", "--reverse", "--whitespace=nowarn", str(patch)])

    def _find_worktree(self) -> CheckoutFiles:
        if worktree := super()._find_worktree():
            return worktree
        raise Blocked(
            Kind.CHECKOUT,
            f"this change continues your uncommitted files on {self.name}, which is not checked out. Switch"
            " back, or have the lead move the task to your current files with `tell`",
        )

    def _is_at(self, commit: str) -> bool:
        """Return True unless a change has been applied since. The user's edits are checked elsewhere."""
        return all(self.clone.git.is_ancestor(each, commit) for each in self.applied())

    def _require_no_obstacle(
        self, worktree: CheckoutFiles | None, before: str, after: str, removed: Collection[str]
    ) -> checkout_files.Clearance:
        """Allow an unfinished merge or cherry-pick, to which these files are the same as the user's edits."""
        assert worktree is not None
        return checkout_files.require_same_files(worktree, self.clone.git, before, after, removed)

    def _begin(self, before: str, after: str) -> Update:
        checkout_update.patch(self.checkout.state, after).unlink(missing_ok=True)  # of an undone batch
        self.clone.git.run("update-ref", self.ref + _TRIED + after, after)
        return Update(self.name, before, after, is_uncommitted=True)

    def _prepare_ending(
        self,
        files: CheckoutFiles,
        update: Update,
        kept: Collection[str],
        skipped: Collection[str],
        lock: int,
    ) -> Callable[[], None]:
        if skipped:
            names = checkout_files.listed(skipped)
            raise Blocked(Kind.CHECKOUT, f"your sparse checkout leaves out {names}: add that to it")
        git = self.clone.git
        paths = [f":(exclude,literal){name}" for name in kept]
        patches = {
            commit: git.run(*_PATCH_COMMAND, f"{commit}^", commit, "--", *paths)
            for commit in self._commits(update)
        }
        return lambda: self._save(patches)

    def _commits(self, update: Update) -> list[str]:
        """Return the commit of each change that `update` applies, the oldest first."""
        revisions = f"{update.before}..{update.after}"
        return self.clone.git.text("rev-list", "--reverse", "--first-parent", revisions).split()

    def _keep_copies(
        self,
        files: CheckoutFiles,
        update: Update,
        staging: Staging,
        kept: Collection[str],
        hidden: Collection[str],
    ) -> None:
        """Keep each change's files from before and after it, as if the changes were applied one by one."""
        latest: dict[str, Path] = {}  # the directory with a path's version after the changes so far
        parent = update.before
        for commit in self._commits(update):
            changes = [
                each for each in changes_between(self.clone.git, parent, commit) if each.name not in kept
            ]
            result = staging
            if (parent, commit) != (update.before, update.after):
                result = files.stage(parent, commit, changes)
                checkout_formats.pass_on(files, changes, result)
            copies = self._copies(commit)
            copies.begin(self.runtime)
            for change in changes:
                if change.old:
                    copy_file(latest.get(change.name, files.root), copies.before, change.name)
                if change.new:
                    copy_file(result.directory, copies.after, change.name)
                    latest[change.name] = copies.after
            copies.finish(files.root)
            parent = commit

    def _save(self, patches: dict[str, bytes]) -> None:
        """Write each change's patch, the newest last."""
        for commit, patch in patches.items():
            write_atomically(checkout_update.patch(self.checkout.state, commit), patch)
        sync_directory(self.checkout.state / checkout_update.PATCHES)

    def _run_hook(self, before: str) -> None:
        """Run no hook, because git has merged nothing."""


def snapshot_ref(branch: str) -> str:
    """Return the private clone's ref for the uncommitted files of a branch."""
    return f"{SNAPSHOT_REFS}files-{hashlib.sha256(os.fsencode(branch)).hexdigest()[:16]}"
