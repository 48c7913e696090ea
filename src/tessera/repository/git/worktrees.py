"""Create and remove the private clone's worktrees. A worktree's files are committed before it is removed.

The *private clone* is Tessera's own copy of the user's repository. Each attempt at a task gets a branch and
normally a new worktree there. A worktree is *complete* while its marker file exists, so one that a crash has
left half created or half removed is recognized and deleted.

Why: docs/decisions/coding-agents.md#git-may-be-killed-too
"""

from __future__ import annotations

import fcntl
import hashlib
import os
import re
import shutil
import tempfile
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final

from msgspec import Struct

from tessera.core.system.disk_writes import write_atomically
from tessera.core.system.file_lock import locked, try_lock
from tessera.repository.git import large_files, markerless_conflicts, ref_files, submodules
from tessera.repository.git.branches import Branches
from tessera.repository.git.checkout import CONTROL_DIRECTORY, HEADS, Checkout
from tessera.repository.git.clone import Clone
from tessera.repository.git.command import Git, GitError
from tessera.repository.git.exchange import BRANCH_FILE
from tessera.repository.git.state_directory import remove_tree
from tessera.repository.git.worktree import CHECK_WORKTREE, COMPLETE, DISPOSABLE, TRY_WORKTREE, Worktree

PLAN_WORKTREE: Final = "plan."  # followed by the process id of `tessera plan`; holds no work
REVIEW_WORKTREE: Final = "review."  # followed by the process id of a merge worker; holds no work
TASK_FILE: Final = "tessera-task"  # in a worktree's git directory
_DETACHED_AT: Final = "tessera-detached-at"
_TRASH: Final = "trash."  # starts the name of a directory with the files of a removed worktree
_UNSAFE: Final = re.compile(r"[^A-Za-z0-9_-]+")
_LEGACY_ATTEMPT: Final = re.compile(r"(.+)[+~]\d+")  # the directory of an attempt: TASK+NUMBER or TASK~NUMBER


class TaskBranch(Struct, frozen=True):
    """The worktree path, branch and base commit of one attempt at a task. Stored in checkpoints."""

    path: str
    branch: str
    base: str  # the commit from which the attempt started


class Worktrees:
    """Creates, finds and removes the git worktrees in which agents and checks run."""

    def __init__(
        self, clone: Clone, branches: Branches, say: Callable[[str], object], sign: bool, max_file_mb: float
    ) -> None:
        self._clone = clone
        self._branches = branches
        self._say = say
        self._sign = sign
        self._max_file_mb = max_file_mb

    def find(self, name: str) -> Worktree | None:
        """Return the worktree with this name, or None if it does not exist or is incomplete."""
        worktree = Worktree(self._clone, name)
        return worktree if (worktree.git_dir / COMPLETE).exists() else None

    def all(self) -> list[Worktree]:
        """Return all complete worktrees except the merge queue's check worktree, sorted by name."""
        worktrees = (self.find(name) for name in self._names() if name != CHECK_WORKTREE)
        return [worktree for worktree in worktrees if worktree]

    def tried(self) -> list[Worktree]:
        """Return the worktrees of `tessera try`, including incomplete ones. No other method lists them."""
        return [Worktree(self._clone, name) for name in self._names(is_tried=True)]

    def of_task(self, task_id: str) -> list[Worktree]:
        """Return the remaining worktrees of all attempts at a task."""
        return [worktree for worktree in self.all() if self.task_of(worktree) == task_id]

    @staticmethod
    def task_of(worktree: Worktree) -> str | None:
        """Return the id of the task for which a worktree was created, or None."""
        with suppress(OSError):
            return (worktree.git_dir / TASK_FILE).read_text() or None
        return None

    @staticmethod
    def branch_of(worktree: Worktree) -> str | None:
        """Return the branch of the attempt that uses a worktree, or None."""
        with suppress(OSError):
            return (worktree.git_dir / BRANCH_FILE).read_text()
        return None

    def begin(
        self,
        task_id: str,
        attempt: int,
        base: str,
        reuse: Worktree | None = None,
        *,
        at: Path | None = None,
        is_disposable: bool = False,
    ) -> tuple[Worktree, TaskBranch]:
        """Start an attempt on a new branch at the commit `base`, in a new worktree or in `reuse`.

        A new worktree is called `TASK+ATTEMPT`. Pass `at` to recreate it at the path of an earlier worktree,
        unless that is taken.
        """
        name = name_of(task_id)
        used = {branch.rpartition("/")[2] for branch in self._branches.of_task(name)}
        while str(attempt) in used or self.find(f"{name}+{attempt}"):  # left by a store that is gone
            attempt += 1
        branch = f"{self._branches.prefix()}{name}/{attempt}"
        if reuse is None:
            named = f"{name}+{attempt}"
            if at and not self.find(at.name):
                at.mkdir(parents=True, exist_ok=True)  # selects the worktree's area
                named = at.name
            worktree = self.add(named, base, branch=branch, task_id=task_id, is_disposable=is_disposable)
        else:
            worktree = reuse
            self.detach(worktree, "Work between two tasks")
            worktree.refresh_agent()
            worktree.git.run("checkout", "--quiet", "--force", "--no-track", "-b", branch, base, "--")
        (worktree.git_dir / BRANCH_FILE).write_text(branch)
        worktree.size_limit.start(self._max_file_mb)
        return worktree, TaskBranch(str(worktree.path), branch, base)

    def add(
        self,
        name: str,
        commit: str,
        *,
        branch: str | None = None,
        task_id: str = "",
        is_disposable: bool = False,
    ) -> Worktree:
        """Create a worktree at a commit, on a new branch or on a detached HEAD. No hook runs."""
        with self.creating(name, commit, task_id) as (worktree, lock):
            if is_disposable:
                (worktree.git_dir / DISPOSABLE).touch()
            worktree.git.run("reset", "--quiet", "--hard", commit, pass_fds=[lock])
            if branch is not None:
                worktree.git.run("update-ref", HEADS + branch, commit, "")
                write_atomically(
                    worktree.git_dir / "HEAD", os.fsencode(f"{ref_files.SYMBOLIC}{HEADS}{branch}\n")
                )
        return worktree

    @contextmanager
    def creating(self, name: str, commit: str, task_id: str) -> Iterator[tuple[Worktree, int]]:
        """Context manager that adds an empty worktree to the clone and yields `(worktree, lock_fd)`.

        The caller must check out the files inside the `with` block. Pass `lock_fd` to child processes, so
        that the worktree stays locked while they run. Unlike `git worktree add`, this creates the git
        directory atomically, so concurrent git commands are safe.
        """
        worktree = Worktree(self._clone, name)
        partial = self._clone.state / "worktree.partial"
        with locked(self._clone.state / "worktrees.lock"):
            if self.find(name) or not self._remove_incomplete(worktree):
                raise GitError(f"the worktree {worktree.path} already exists")
            remove_tree(worktree.private)
            remove_tree(partial)
            partial.mkdir()
            files = {"HEAD": commit, "commondir": "../..", "gitdir": str(worktree.path / ".git")}
            for file, content in files.items():
                (partial / file).write_bytes(os.fsencode(f"{content}\n"))
            (partial / TASK_FILE).write_text(task_id)
            keys = self._clone.git_crypt_keys()
            if keys is not None:
                (partial / "git-crypt").symlink_to(keys)
            lock = os.open(partial, os.O_RDONLY)
            try_lock(lock)
            worktree.git_dir.parent.mkdir(exist_ok=True)
            partial.rename(worktree.git_dir)
        try:
            worktree.repair_link()
            yield worktree, lock
            (worktree.git_dir / COMPLETE).touch()
            worktree.synchronize()
        except BaseException:
            self.discard(worktree)
            raise
        finally:
            os.close(lock)

    def save(self, worktree: Worktree, message: str) -> None:
        """Commit a worktree's files, except oversize ones, and copy its branch to the user's repository.

        A new branch is created for commits that are on no branch, so that they outlive the worktree.
        """
        if worktree.name.startswith((PLAN_WORKTREE, REVIEW_WORKTREE)) or worktree.is_disposable:
            return
        if not worktree.is_empty():
            worktree.repair_link()
            worktree.recover_head()
            if markerless_conflicts.undecided(worktree):
                message += markerless_conflicts.UNDECIDED_NOTE
            if large := worktree.stage():
                names = large_files.described(large)
                self._say(f"warning: the work in {worktree.name} is saved without {names}: see `max_file_mb`")
            worktree.commit(message, sign=self._sign)
        worktree.repair_link()
        head = worktree.head()
        branch = worktree.branch()
        self._publish_abandoned_branch(worktree, branch)
        is_own = HEADS + (branch or "") == ref_files.head_ref(worktree.git_dir)
        if branch is not None and is_own and self._branches.is_task_branch(branch):
            self._branches.publish(branch, head)
        elif not (self._was_detached_at(worktree, head) or self._branches.contain(head)):
            branch = self._branches.save(head)
            self._say(f"the changes in {worktree.name} are on the branch {branch}")

    def _publish_abandoned_branch(self, worktree: Worktree, current: str | None) -> None:
        """Save the task's branch to the user's repository if it is no longer checked out.

        `current` is the branch that is checked out now, or None if HEAD is detached, as during a rebase.
        """
        branch = self.branch_of(worktree)
        if branch and branch != current:
            commit = worktree.git.resolve(HEADS + branch)
            if commit is not None and not self._branches.contain(commit):
                self._branches.publish(branch, commit)

    def detach(self, worktree: Worktree, message: str) -> None:
        """Commit a worktree's changes to its branch, and then detach HEAD. The worktree is kept."""
        self.save(worktree, message)
        head = worktree.head()
        (worktree.git_dir / _DETACHED_AT).write_text(head)
        worktree.git.run("update-ref", "--no-deref", "HEAD", head)
        (worktree.git_dir / BRANCH_FILE).unlink(missing_ok=True)

    @staticmethod
    def _was_detached_at(worktree: Worktree, commit: str) -> bool:
        """Return True if Tessera itself detached the worktree's HEAD at `commit`.

        If so, `commit` is already on a branch, and the caller need not create a branch to preserve it.
        """
        file = worktree.git_dir / _DETACHED_AT
        return file.exists() and file.read_text() == commit

    def remove(self, worktree: Worktree, message: str | None, before_removal: Callable[[], object]) -> None:
        """Commit a worktree's changes to a branch, call `before_removal`, and delete the worktree.

        Without a `message`, the work is already saved. The worktree is kept if a submodule or nested
        repository in it has unsaved work.
        """
        with suppress(FileNotFoundError), _directory_lock(worktree, wait=True):
            if self.find(worktree.name) is None:
                return
            has_work = not (worktree.is_empty() or worktree.is_disposable)
            has_nested_work = has_work and bool(submodules.unsaved(worktree))
            try:
                if message is not None:
                    self.save(worktree, message)
            except GitError:
                if not has_nested_work:  # git cannot add a nested repository that has no commit
                    raise
            before_removal()
            if not has_nested_work:
                self.discard(worktree)

    def discard(self, worktree: Worktree) -> None:
        """Delete a worktree without saving its files. The disk space is freed in the background."""
        (worktree.git_dir / COMPLETE).unlink(missing_ok=True)
        with suppress(OSError):
            trash = Path(tempfile.mkdtemp(prefix=_TRASH, dir=worktree.area))
            try:
                worktree.path.rename(trash / "files")
            finally:
                threading.Thread(target=remove_tree, args=[trash]).start()
        remove_tree(worktree.path)
        with locked(self._clone.state / "worktrees.lock"):
            self._unregister(worktree)

    def remove_incomplete(self) -> None:
        """Delete worktrees whose creation or removal was interrupted. They hold no work.

        The disk space of removed worktrees is freed in the background.
        """
        with locked(self._clone.state / "worktrees.lock"):
            for name in self._names():
                self._remove_incomplete(Worktree(self._clone, name))
        for trash in [each for area in self._clone.areas for each in area.glob(f"{_TRASH}*")]:
            threading.Thread(target=remove_tree, args=[trash]).start()

    def _remove_incomplete(self, worktree: Worktree) -> bool:
        """Delete a worktree if it is incomplete and no process is changing it. Return True if it is gone."""
        if not worktree.git_dir.exists():
            return worktree.is_empty()
        with _directory_lock(worktree, wait=False) as is_free:
            if not is_free or self.find(worktree.name):
                return False
            remove_tree(worktree.path)
            self._unregister(worktree)
        return True

    def _unregister(self, worktree: Worktree) -> None:
        """Delete a worktree's git directory. It is moved away first, so git never sees it half deleted."""
        remove_tree(worktree.private)
        remove_tree(worktree.area / "worktrees" / worktree.name)  # that of the check is one level deeper
        partial = self._clone.state / "worktree.partial"
        remove_tree(partial)
        with suppress(FileNotFoundError):
            worktree.git_dir.rename(partial)
        remove_tree(partial)

    def _names(self, *, is_tried: bool = False) -> list[str]:
        directory = self._clone.git_dir / "worktrees"
        names = os.listdir(directory) if directory.is_dir() else []
        return sorted(name for name in names if name.startswith(TRY_WORKTREE) == is_tried)


@contextmanager
def _directory_lock(worktree: Worktree, *, wait: bool) -> Iterator[bool]:
    """Context manager that locks a worktree against concurrent creation and removal.

    Yield True if the lock was acquired. With `wait=False`, yield False instead of waiting for the lock.
    """
    descriptor = os.open(worktree.git_dir, os.O_RDONLY)
    try:
        if wait:
            fcntl.flock(descriptor, fcntl.LOCK_EX)
        yield wait or try_lock(descriptor)
    finally:
        os.close(descriptor)


def name_of(task_id: str) -> str:
    """Convert a task id for use in branch and directory names. Different ids get different names."""
    name = _UNSAFE.sub("-", task_id)
    return name if name == task_id else f"{name}-{hashlib.sha256(task_id.encode()).hexdigest()[:8]}"


def adopt_legacy_worktrees(checkout: Checkout, clone: Clone, worktrees: Worktrees) -> None:
    """Move the worktrees of earlier releases out of the user's checkout.

    Those releases kept them in `.tessera`, attached to the user's repository. Each one becomes a worktree of
    the private clone, with the same name, branch and files. The next call continues an interrupted move.
    """
    control = checkout.root / CONTROL_DIRECTORY
    with locked(clone.state / "legacy.lock"):
        marker = control / "worktrees.changing"  # points to a worktree that was half created or half removed
        incomplete = marker.readlink().name if marker.is_symlink() else None
        for git_dir, recorded in checkout.linked_worktrees().items():
            place = recorded.parts[-2:] if recorded.name == CHECK_WORKTREE else recorded.parts[-3:]
            if place[0] != CONTROL_DIRECTORY or place[1] not in (CHECK_WORKTREE, "worktrees"):
                continue
            path = checkout.root.joinpath(*place)  # the recorded path is outdated if the checkout has moved
            if not path.exists() or (recorded != path and _belongs_to(recorded, git_dir)):
                continue
            if path.name not in (CHECK_WORKTREE, incomplete) and not worktrees.find(path.name):
                _copy_legacy_worktree(
                    Git(git_dir, path, checkout.git.env, runtime=clone.runtime), clone, worktrees
                )
            remove_tree(git_dir)
            remove_tree(path)
        marker.unlink(missing_ok=True)
        for directory in (control / "worktrees", checkout.common_dir / "worktrees"):
            with suppress(OSError):  # the directory is missing or not empty
                directory.rmdir()


def _belongs_to(path: Path, git_dir: Path) -> bool:
    """Return True if `path` is an existing worktree whose `.git` file points to `git_dir`."""
    with suppress(OSError):
        link = (path / ".git").read_text().removeprefix("gitdir:").strip()
        return (path / link).resolve() == git_dir
    return False


def _copy_legacy_worktree(source: Git, clone: Clone, worktrees: Worktrees) -> None:
    assert source.git_dir is not None
    assert source.work_tree is not None
    name = source.work_tree.name
    head = source.text("rev-parse", "HEAD")
    branch = source.text("symbolic-ref", "--quiet", "HEAD", exit_codes=(0, 1))
    index = head
    merging = source.resolve("MERGE_HEAD")
    with suppress(GitError):  # the index has conflicts
        index = source.text(
            "commit-tree", "--no-gpg-sign", "-p", head, "-m", "Index", source.text("write-tree")
        )
    for commit in filter(None, (index, merging)):
        clone.import_commit(commit)
    task_file = source.git_dir / TASK_FILE
    attempt = _LEGACY_ATTEMPT.fullmatch(name)
    task_id = task_file.read_text() if task_file.exists() else attempt[1] if attempt else ""
    with worktrees.creating(name, head, task_id) as (worktree, _):
        (worktree.path / ".git").unlink()
        shutil.copytree(
            source.work_tree, worktree.path, symlinks=True, dirs_exist_ok=True, ignore=_special_files
        )
        worktree.repair_link()
        worktree.git.run("read-tree", index)
        if merging:
            (worktree.git_dir / "MERGE_HEAD").write_text(f"{merging}\n")
        if branch.startswith(HEADS):
            worktree.git.run("update-ref", branch, head)
            worktree.git.run("symbolic-ref", "HEAD", branch)
            (worktree.git_dir / BRANCH_FILE).write_text(branch.removeprefix(HEADS))


def _special_files(directory: str, names: list[str]) -> list[str]:
    """Return the names of sockets and pipes, which cannot be copied."""
    return [name for name in names if (path := Path(directory, name)).is_socket() or path.is_fifo()]
