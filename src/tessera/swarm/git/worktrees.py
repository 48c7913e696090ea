"""The worktrees of agents. What is written in one is committed to its branch before the folder is removed.

Why: docs/decisions/swarm.md#git-may-be-killed-too
"""

from __future__ import annotations

import hashlib
import re
import shutil
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final

from tessera.core.file_lock import locked
from tessera.swarm.git.repository import BRANCHES, GitFailed, Repository, Worktree

FOLDER: Final = "worktrees"
# An attempt's folder is TASK+NUMBER. Older ones are TASK~NUMBER, which Claude Code distrusts as a path.
_ATTEMPT: Final = re.compile(r"(.+)[+~]\d+")
_TASK_FILE: Final = "tessera-task"  # in git's own folder for a worktree
_NOT_IN_A_NAME: Final = re.compile(r"[^A-Za-z0-9_-]+")


class Worktrees:
    """The worktrees below a repository's `.tessera`."""

    def __init__(self, repository: Repository, say: Callable[[str], object] = lambda _: None) -> None:
        """`say` is told when work that was on no branch gets one."""
        self._repository = repository
        self._say = say

    def paths(self, pattern: str = "*") -> list[Path]:
        """The folders that are there."""
        with self._locked():
            return sorted(self._repository.folder(FOLDER).glob(pattern))

    def mend(self) -> None:
        """Remove what is left of a worktree whose making or removal was cut off."""
        with self._locked():
            pass

    def begin(self, task_id: str, attempt: int, base: str, folder: Path | None = None) -> Worktree:
        """A new branch for this attempt, in a new worktree or in that folder. What earlier attempts at the
        task have left in their worktrees is committed first, and stays on their branches.
        """
        repository, name = self._repository, name_of(task_id)
        self.put_away_all(task_id)
        taken = self.branches_of(task_id)  # also by attempts of a store that is gone
        while (branch := f"{BRANCHES}{name}/{attempt}") in taken:
            attempt += 1
        commit = repository.commit_of(base)
        if folder is None:
            folder = repository.folder(FOLDER, f"{name}+{attempt}")
            self.add(folder, commit, "-b", branch)
            self._task_file(folder).write_text(task_id)
        else:
            self.leave_branch(folder, "Work between two tasks")
            repository.git("switch", "--quiet", "--create", branch, commit, cwd=folder)
        return Worktree(str(folder), branch, commit)

    def task_of(self, path: Path) -> str | None:
        """The task that a worktree was made for; None if it is no attempt's."""
        named = _ATTEMPT.fullmatch(path.name)
        if named is None:
            return None
        with suppress(OSError, GitFailed):
            if task_id := self._task_file(path).read_text():
                return task_id
        return named[1]

    def branches_of(self, task_id: str) -> list[str]:
        """The branches of earlier attempts at a task, oldest first."""
        found = self._repository.branches(f"{name_of(task_id)}/")
        return sorted(found, key=lambda name: (len(name), name))

    def add(self, path: Path, commit: str, *options: str) -> None:
        """Make a worktree where nothing is."""
        with self._locked() as lock:
            if path.exists():
                raise GitFailed(f"{path} is in the way: move it, or remove it")
            self._change(lock, path, "add", "--quiet", *options, str(path), commit)

    def leave_branch(self, path: str | Path, message: str) -> None:
        """Commit what is written there, and go on with the same files on no branch."""
        self._save(path, message)
        self._repository.git("checkout", "--quiet", "--detach", cwd=path)

    def put_away(self, path: str | Path, message: str) -> None:
        """Remove a worktree. What it holds stays on its branch. A folder that git does not take for a clean
        worktree stays where it is.
        """
        repository = self._repository
        with self._locked() as lock:
            if not Path(path, ".git").exists():
                return
            if Path(repository.git("rev-parse", "--show-toplevel", cwd=path)) != Path(path).resolve():
                return  # an ordinary folder: git looks at the repository around it
            try:
                self._save(path, message)
            except GitFailed:
                if not repository.repositories_in(path):  # git never adds one that has no commit
                    raise
                return
            if not repository.repositories_in(path):
                with suppress(GitFailed):
                    self._change(lock, Path(path), "remove", str(path))

    def put_away_all(self, task_id: str) -> None:
        """The same for the worktrees of all attempts at a task."""
        for path in self.paths(f"{name_of(task_id)}[+~]*"):
            self.put_away(path, f"Unfinished work on {task_id}")

    def _save(self, path: str | Path, message: str) -> None:
        """Commit what is written. Commits that are on no branch get one."""
        repository = self._repository
        repository.save(path, message)
        commit = repository.git("rev-parse", "HEAD", cwd=path)
        if not repository.git("for-each-ref", "--count=1", "--contains", commit, "refs/heads"):
            branch = f"{BRANCHES}saved.{commit[:8]}"
            repository.git("branch", branch, commit)
            self._say(f"what was changed in {Path(path).name} is on the branch {branch}")

    def _task_file(self, path: Path) -> Path:
        return Path(self._repository.git("rev-parse", "--absolute-git-dir", cwd=path), _TASK_FILE)

    @contextmanager
    def _locked(self) -> Iterator[int]:
        """One process at a time: git removes the folder of all worktrees with the last one, also while
        another git begins to write there.
        """
        with locked(self._repository.folder("worktrees.lock")) as fd:
            self._remove_half()
            yield fd

    def _change(self, lock: int, path: Path, *words: str) -> None:
        """Add or remove a worktree. Meanwhile a link names it. Git shares the lock, for it may outlive us."""
        self._repository.git("worktree", "prune", holding=[lock])
        self._changing.symlink_to(path)
        try:
            self._repository.git("worktree", *words, holding=[lock])
        except GitFailed:  # git has undone what it had begun
            self._changing.unlink()
            raise
        else:
            self._changing.unlink()
        finally:
            self._remove_half()

    def _remove_half(self) -> None:
        """Remove a worktree that was half made or half removed. It holds nobody's work, and the files that it
        lacks must not be committed as deleted.
        """
        if not self._changing.is_symlink():
            return
        path = self._changing.readlink()
        if path.is_relative_to(self._repository.folder()):
            shutil.rmtree(path, ignore_errors=True)
        for own in self._repository.git_folder.glob(f"worktrees/{path.name.replace('~', '-')}*"):
            named = (own / "gitdir").read_text().strip() if (own / "gitdir").exists() else ""
            if named in ("", str(path / ".git")):
                shutil.rmtree(own, ignore_errors=True)
        self._changing.unlink()

    @property
    def _changing(self) -> Path:
        return self._repository.folder("worktrees.changing")


def name_of(task_id: str) -> str:
    """A task's id as a part of a branch's name. Different ids have different names."""
    name = _NOT_IN_A_NAME.sub("-", task_id)
    return name if name == task_id else f"{name}-{hashlib.sha256(task_id.encode()).hexdigest()[:8]}"
