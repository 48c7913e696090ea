"""A git repository in which agents work, and how git is run there."""

from __future__ import annotations

import glob
import os
import re
import signal
import subprocess
from collections.abc import Iterable, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

from msgspec import Struct

from tessera.core.errors import InvalidRequest, Unavailable
from tessera.core.runtime import real_runtime
from tessera.swarm.git import stale_locks as git_locks

FOLDER: Final = ".tessera"  # in the repository's root; git ignores it
BRANCHES: Final = "tessera/"
DIFF_CHARS_MAX: Final = 200_000  # in a task's output
COMMITS_MAX: Final = 100
TRIES: Final = 5
TRY_AGAIN_SECONDS: Final = 0.3
# Another git command holds a lock for a moment. Nothing is concluded from that.
_BUSY: Final = re.compile(r"\.(lock|new)'?: File exists|cannot lock ref|Another git process", re.IGNORECASE)
_KILLED: Final = re.compile(r"^error: \S+ died of signal \d+$", re.MULTILINE)  # a part of the command
_USERS_VARIABLES: Final = (
    "GIT_AUTHOR_",
    "GIT_COMMITTER_",
    "GIT_CONFIG",
    "GIT_SSH",
    "GIT_SSL_",
    "GIT_ASKPASS",
)
# Locks that the git commands of a swarm take outside of its worktrees.
_LOCKS: Final = (
    f"refs/heads/{BRANCHES}**/*.lock",
    "packed-refs.lock",
    "packed-refs.new",
    "objects/maintenance.lock",
)
_NO_HOOKS: Final = ("-c", f"core.hooksPath={os.devnull}")  # --no-verify leaves out only some
_SOMEBODY: Final = {
    "GIT_AUTHOR_NAME": "Tessera",
    "GIT_AUTHOR_EMAIL": "tessera@localhost",
    "GIT_COMMITTER_NAME": "Tessera",
    "GIT_COMMITTER_EMAIL": "tessera@localhost",
}


class GitFailed(Exception):
    """A git command has failed. The text is what it printed."""


class GitKilled(Unavailable):
    """A git command was killed. That tells nothing about the repository, or about a task."""


class Worktree(Struct, frozen=True):
    """Where one attempt works. `base` is the commit that it began from."""

    path: str
    branch: str
    base: str


class Work(Struct, frozen=True):
    """What an attempt has committed on its branch."""

    branch: str
    base: str
    commit: str
    commits: list[str]  # "abc1234 subject", newest first
    files: list[str]
    diff: str


class Repository:
    """The repository that a folder belongs to."""

    def __init__(self, folder: Path, *, begin: bool = False) -> None:
        """Refuses with `invalid_request` a folder that is in no repository, and a repository without a
        commit, unless it is to `begin` with an empty one.
        """
        self._env = {
            name: value
            for name, value in os.environ.items()
            if not name.startswith("GIT_") or name.startswith(_USERS_VARIABLES)
        } | {"LC_ALL": "C", "GIT_TERMINAL_PROMPT": "0", "GIT_EDITOR": "true"}
        try:
            self.root = Path(self.git("rev-parse", "--show-toplevel", cwd=folder))
        except FileNotFoundError:
            raise InvalidRequest("git is not installed, or the folder does not exist") from None
        except GitFailed:
            raise InvalidRequest(f"{folder} is in no git repository: run `git init` there") from None
        self.git_folder = Path(self.git("rev-parse", "--path-format=absolute", "--git-common-dir"))
        if not self.succeeds("var", "GIT_COMMITTER_IDENT"):
            self._env |= _SOMEBODY
        if self.succeeds("rev-parse", "--verify", "--quiet", "HEAD"):
            return
        if not begin:
            raise InvalidRequest(
                f"{self.root} has no commit yet, and agents need one to begin from:"
                " git commit --allow-empty -m 'Begin'"
            )
        self.git(*_NO_HOOKS, "commit", "--quiet", "--allow-empty", "--no-gpg-sign", "-m", "Begin")

    def git(
        self,
        *words: str,
        cwd: Path | str | None = None,
        also_fine: Iterable[int] = (),
        holding: Sequence[int] = (),
    ) -> str:
        """What a git command prints, as text."""
        printed = self.output(*words, cwd=cwd, also_fine=also_fine, holding=holding)
        return printed.decode(errors="replace").rstrip("\n")

    def output(
        self,
        *words: str,
        cwd: Path | str | None = None,
        also_fine: Iterable[int] = (),
        holding: Sequence[int] = (),
        seconds: float | None = None,
    ) -> bytes:
        """What a git command prints. It is tried again while another one holds a lock. Git has a session of
        its own, so it comes to its end even if this process is killed. It inherits the descriptors `holding`.
        After `seconds` it is ended, and has failed.
        """
        for tried in range(1, TRIES + 1):
            ran = self._run(words, cwd or self.root, holding, seconds)
            if ran.returncode == 0 or ran.returncode in also_fine:
                return ran.stdout
            said = (ran.stderr.strip() or ran.stdout.strip()).decode(errors="replace")
            if ran.returncode < 0 or _KILLED.search(said):
                raise GitKilled("git was killed: try again")
            if tried == TRIES or not _BUSY.search(said):
                break
            real_runtime().sleep(TRY_AGAIN_SECONDS)
            if tried > 1:
                self.remove_stale_locks()
        raise GitFailed(said or f"git {' '.join(words)} failed")

    def _run(
        self, words: Sequence[str], cwd: Path | str, holding: Sequence[int], seconds: float | None
    ) -> subprocess.CompletedProcess[bytes]:
        with subprocess.Popen(  # noqa: S603
            ["git", *words],  # noqa: S607
            cwd=cwd,
            env=self._env,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            start_new_session=True,
            pass_fds=holding,
        ) as git:
            try:
                printed = git.communicate(timeout=seconds)
            except subprocess.TimeoutExpired:
                with suppress(ProcessLookupError):
                    os.killpg(git.pid, signal.SIGTERM)
                raise GitFailed(f"git {words[0]} has not ended within {seconds:g} seconds") from None
        return subprocess.CompletedProcess(words, git.returncode, *printed)

    def succeeds(self, *words: str, cwd: Path | str | None = None) -> bool:
        """Whether a git command succeeds."""
        try:
            self.git(*words, cwd=cwd)
        except GitFailed:
            return False
        return True

    def commit_of(self, name: str) -> str:
        """The commit that a branch or another name stands for. Refuses one that there is not."""
        try:
            return self.git("rev-parse", "--verify", "--quiet", f"{name}^{{commit}}")
        except GitFailed:
            raise InvalidRequest(f"{self.root} has no branch or commit {name!r}") from None

    def current_branch(self) -> str:
        """The branch that is checked out in the user's own folder. Refuses a detached HEAD."""
        try:
            return self.git("symbolic-ref", "--quiet", "--short", "HEAD")
        except GitFailed:
            raise InvalidRequest(
                f"{self.root} is on no branch: `git switch` to the one that work shall land in"
            ) from None

    def has_commit(self, commit: str, *, in_branch: str) -> bool:
        """Whether a commit is part of a branch."""
        return self.succeeds("merge-base", "--is-ancestor", commit, in_branch)

    def branches(self, beginning: str = "", *options: str) -> list[str]:
        """The branches of agents."""
        pattern = f"refs/heads/{BRANCHES}{beginning}"
        return self.git("for-each-ref", "--format=%(refname:lstrip=2)", *options, pattern).split()

    def checkouts(self) -> list[Path]:
        """The folders in which git may be at work on this repository."""
        return [self.root, self.git_folder.parent, *self._worktree_folders().values()]

    def remove_stale_locks(self) -> None:
        """Remove the locks that killed git commands of agents have left. Those of the user's
        checkouts stay.
        """
        locks = [lock for pattern in _LOCKS for lock in _found(self.git_folder, pattern)]
        for own, folder in self._worktree_folders().items():
            if folder.is_relative_to(self.root / FOLDER):
                locks += _found(own, "*.lock")
        git_locks.remove_stale(locks, self.checkouts())

    def _worktree_folders(self) -> dict[Path, Path]:
        """Git's own folder for each worktree, and the worktree."""
        found = {}
        for file in _found(self.git_folder, "worktrees/*/gitdir"):
            with suppress(FileNotFoundError):
                found[file.parent] = Path(file.parent, file.read_text().strip()).resolve().parent
        return found

    # Tessera's own files

    def folder(self, *names: str) -> Path:
        """A folder or file of Tessera's own below the repository. Git does not see it."""
        own = self.root / FOLDER
        own.mkdir(exist_ok=True)
        ignore = own / ".gitignore"
        if not ignore.exists() or not ignore.stat().st_size:
            ignore.write_text("*\n")
        return own.joinpath(*names)

    def ignore(self, path: str) -> None:
        """Keep a store's files out of git's sight if they lie in the repository, without a change to the
        user's own list of ignored files.
        """
        if not Path(path).is_relative_to(self.root):
            return
        line, exclude = self._ignored(path), self._exclude()
        exclude.parent.mkdir(exist_ok=True)
        if not exclude.exists() or line not in exclude.read_text():
            with exclude.open("a") as file:
                file.write(line)

    def ignore_no_more(self, path: str) -> None:
        """Let git see a store's files again."""
        exclude = self._exclude()
        if Path(path).is_relative_to(self.root) and exclude.exists():
            exclude.write_text(exclude.read_text().replace(self._ignored(path), ""))

    def _ignored(self, path: str) -> str:
        return f"/{Path(path).relative_to(self.root)}*\n"

    def _exclude(self) -> Path:
        return Path(self.git("rev-parse", "--path-format=absolute", "--git-path", "info/exclude"))

    # In a worktree

    def merge(self, commit: str, *, cwd: str | Path, message: str) -> list[str]:
        """Merge a commit into what is checked out there. The files in conflict, which then have the usual
        marks; empty when the merge is committed. Raises `GitFailed` if git does not even begin.
        """
        try:
            self.git(
                *_NO_HOOKS,
                "merge",
                "--no-ff",
                "--no-gpg-sign",
                "--no-edit",
                "--no-autostash",
                "-m",
                message,
                commit,
                cwd=cwd,
            )
        except GitFailed:
            conflicts = self.git("diff", "--name-only", "--diff-filter=U", cwd=cwd).splitlines()
            if not conflicts:
                raise
            return conflicts
        return []

    def marks_left(self, worktree: Worktree) -> list[str]:
        """Files in which a merge's marks still stand."""
        names = self.git("diff", "--name-only", worktree.base, cwd=worktree.path).splitlines()
        return [name for name in names if _has_marks(Path(worktree.path, name))]

    def save(self, path: str | Path, message: str) -> None:
        """Commit whatever is not committed there; git's own list of ignored files counts."""
        self.git("add", "--all", cwd=path)
        merging = self.succeeds("rev-parse", "--verify", "--quiet", "MERGE_HEAD", cwd=path)
        if merging or not self.succeeds("diff", "--cached", "--quiet", cwd=path):
            self.git(*_NO_HOOKS, "commit", "--quiet", "--no-gpg-sign", "-m", message, cwd=path)

    def staged(self, path: str | Path) -> list[str]:
        """The files that the next commit there would change; none if it ends a merge."""
        if self.succeeds("rev-parse", "--verify", "--quiet", "MERGE_HEAD", cwd=path):
            return []
        named = self.git("diff", "--cached", "--name-only", "--no-renames", "-z", cwd=path)
        return [name for name in named.split("\0") if name]

    def repositories_in(self, path: str | Path) -> list[str]:
        """The other repositories that have files there. These are on none of our branches."""
        entries = self.git("ls-files", "--stage", "-z", cwd=path).split("\0")
        links = [entry.partition("\t")[2] for entry in entries if entry.startswith("160000 ")]
        untracked = self.git("ls-files", "--others", "--exclude-standard", "-z", cwd=path).split("\0")
        links += [name.removesuffix("/") for name in untracked if name.endswith("/")]
        return [link for link in links if any(Path(path, link).glob("*"))]

    def ignored_in(self, path: str | Path) -> list[str]:
        """The files there that git ignores."""
        found = self.git("ls-files", "--others", "--ignored", "--exclude-standard", "-z", cwd=path)
        return [name for name in found.split("\0") if name]

    def work_in(self, worktree: Worktree, commit: str) -> Work | None:
        """What an attempt has committed, up to that commit; None if nothing."""
        if commit == worktree.base:
            return None
        both = f"{worktree.base}..{commit}"
        diff = self.git("diff", worktree.base, commit)
        if len(diff) > DIFF_CHARS_MAX:
            diff = f"{diff[:DIFF_CHARS_MAX]}\n[… cut: `git diff {both}` has all of it]"
        return Work(
            branch=worktree.branch,
            base=worktree.base,
            commit=commit,
            diff=diff,
            commits=self.git("log", "--format=%h %s", f"--max-count={COMMITS_MAX}", both).splitlines(),
            files=self.git("diff", "--name-only", worktree.base, commit).splitlines(),
        )

    # Landing

    def merge_with(self, commit: str, branch: str) -> str | None:
        """The merge that brought a commit into a branch; None if there was none."""
        path = self.git("rev-list", "--merges", "--ancestry-path", "--first-parent", f"{commit}..{branch}")
        return path.splitlines()[-1] if path else None

    def both_sides(self, ours: str, theirs: str, files: Sequence[str]) -> str:
        """What is in conflict, and what each side has changed there, in words for whoever resolves it."""
        base = self.git("merge-base", ours, theirs)
        told = [f"Conflicts in {', '.join(files)}."]
        for side, commit in (("the target branch", ours), ("the branch to be merged", theirs)):
            log = self.git("log", "--format=- %h %s", "--no-merges", f"{base}..{commit}", "--", *files)
            told.append(f"What changed these files in {side}:\n{log}")
        return "\n\n".join(told)

    def drop_branch(self, branch: str, *, landed_in: str) -> bool:
        """Remove a branch whose commits are all in another one, unless it is checked out; whether it was."""
        ref = f"refs/heads/{branch}"
        told = self.git(
            "for-each-ref", "--format=%(objectname) %(worktreepath)", f"--merged={landed_in}", ref
        )
        commit, _, folder = told.partition(" ")
        return bool(commit) and not folder and self.succeeds("update-ref", "-d", ref, commit)


def _found(folder: Path, pattern: str) -> list[Path]:
    """Files by a pattern. Unlike `Path.glob`, this bears folders that go away meanwhile."""
    return [folder / name for name in glob.glob(pattern, root_dir=folder, recursive=True)]


def _has_marks(file: Path) -> bool:
    try:
        lines = file.read_bytes().splitlines()
    except OSError:  # it was deleted, or is a folder
        return False
    return any(line.startswith(b"<<<<<<< ") for line in lines) and b"=======" in lines
