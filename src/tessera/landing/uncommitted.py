"""Copy the user's uncommitted files into the private clone, for tasks that read or continue them.

Each copy is a commit, called a snapshot, and nothing is written to the user's repository. The merge queue can
treat the history of snapshots as a target branch. Each descends from the previous one, from the user's HEAD
and from the changes that have been applied since, so merges separate an agent's work from the user's.

Why: docs/decisions/coding-agents.md#uncommitted-files-are-a-target-like-any-other
"""

from __future__ import annotations

import os
import re
import stat
import tempfile
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from typing import Final

from tessera.changes.assignments import Assignment, Snapshot
from tessera.changes.problems import Kind
from tessera.core.locations.git_layout import is_checkout
from tessera.core.redaction import Redactor
from tessera.landing.gates import inspection
from tessera.landing.gates.findings import Change
from tessera.landing.gates.inspection import Inspection
from tessera.repository import transcript
from tessera.repository.blockers import Blocked
from tessera.repository.config import FILE
from tessera.repository.git import checkout_recovery
from tessera.repository.git.checkout import HEADS, Checkout
from tessera.repository.git.clone import SNAPSHOT_REFS, content_of
from tessera.repository.git.command import GitError, joined
from tessera.repository.git.repository import Repository
from tessera.repository.git.target_branch import UncommittedFiles
from tessera.repository.processes.known_secrets import is_env_file

TRIES_MAX: Final = 5
NAMES_SHOWN_MAX: Final = 20
SUBJECT: Final = "Uncommitted changes"
_STATUS_CHARS: Final = 3  # before each path that `git status` prints
_DELETED: Final = re.compile("D |[^DU]D")  # unlike a conflict about a deletion, which leaves a file
_ONE_FLUSH: Final = "core.fsyncMethod=batch"  # instead of one for each file
_DATE: Final = "2000-01-01T00:00:00Z"  # so that the same files give the same commit


def update_target(repository: Repository) -> None:
    """Make the target the user's files as they are now. Raise `Blocked` if its branch is not checked out."""
    checkout = repository.checkout
    git = repository.clone.git
    files = UncommittedFiles(checkout, repository.clone, repository.branch, repository.runtime)
    with checkout_recovery.exclusive(checkout, repository.runtime):
        head, snapshot = _stable_snapshot(repository, files)
        ancestors = filter(None, [git.resolve(files.ref), *files.applied(), head])
        parents = git.text("merge-base", "--independent", *ancestors).split()
        tip = parents[0]
        if len(parents) > 1 or git.tree(tip) != git.tree(snapshot):
            options = [word for parent in parents for word in ("-p", parent)]
            tip = git.text("commit-tree", "--no-gpg-sign", *options, "-m", SUBJECT, git.tree(snapshot))
        git.run("update-ref", files.ref, tip)


def _stable_snapshot(repository: Repository, files: UncommittedFiles) -> tuple[str, str]:
    """Return the user's commit, and a snapshot during which they have neither committed nor switched."""
    problem = "you keep committing or switching branches"
    for _ in range(TRIES_MAX):
        root = files.root()
        try:
            snapshot = take_snapshot(repository, root, transcript.current().redactor).after
        except GitError as error:  # a file may have been written meanwhile
            problem = str(error)
            continue
        assert snapshot is not None
        if files.root() == root and repository.checkout.git.resolve(HEADS + files.name) == snapshot["base"]:
            return snapshot["base"], snapshot["commit"]
    raise Blocked(Kind.CHECKOUT, f"cannot copy your uncommitted files: {problem}")


def take_snapshot(
    repository: Repository,
    directory: Path,
    redactor: Redactor,
    own_settings: str | None = None,
    ignored: Sequence[str] = (),
) -> Assignment:
    """Take a snapshot of the checkout that contains `directory`, and return the assignment of a task on it.

    It has the uncommitted and new files, except those that are ignored, too large or contain a secret. A
    tracked file that is left out keeps its committed content. An untracked `swarm.toml` with the text
    `own_settings` is not the user's work, so it is left out too, by default with any text. `ignored` lists
    the ignored files that the task names.
    """
    checkout = Checkout(directory)
    clone = repository.clone
    head = checkout.git.text("rev-parse", "HEAD")
    clone.import_commit(head)
    entries = changed_files(checkout)
    # Whatever is now at a deleted path may be ignored, or behind a link. If it counts, it has its own entry.
    deleted = {path for status, path in entries if _DELETED.match(status)}
    statuses = {path: status for status, path in entries if not _DELETED.match(status)}
    file_filter = _FileFilter(repository, checkout.root, head, redactor)
    omitted = {path: reason for path in statuses if (reason := file_filter.objection(path, statuses[path]))}
    is_own = own_settings is None or content_of(checkout.root / FILE) == own_settings.encode()
    if statuses.get(FILE) == "??" and is_own:  # "??" means untracked
        omitted[FILE] = "written by Tessera"
    written = statuses.keys() - omitted.keys()
    deleted -= omitted.keys()
    included = written | deleted
    commit = _commit(repository, checkout.root, head, deleted, written) if included else head
    clone.git.run("update-ref", SNAPSHOT_REFS + commit, commit)
    omitted = dict.fromkeys(ignored, "ignored by git") | omitted
    names = abridged([f"{printable(path)} ({reason})" for path, reason in omitted.items()])
    subdirectory = os.path.relpath(directory, checkout.root)
    snapshot = Snapshot(printable(checkout.root), printable(subdirectory), len(included), names)
    return Assignment(is_read_only=True, after={"base": head, "commit": commit}, snapshot=snapshot)


def changed_files(checkout: Checkout, untracked: str = "all") -> list[tuple[str, str]]:
    """Return git's two letters of status, and the path, for each uncommitted or new file.

    If `untracked` is "normal", a new directory has one entry.
    """
    options = ("--porcelain", "-z", f"--untracked-files={untracked}", "--no-renames")
    entries = checkout.git.fields("--no-optional-locks", "status", *options)
    return [(entry[:2], entry[_STATUS_CHARS:]) for entry in entries]


def abridged(names: list[str]) -> tuple[str, ...]:
    """Return the first names, followed by the number of the others."""
    more = len(names) - NAMES_SHOWN_MAX
    return (*names[:NAMES_SHOWN_MAX], f"{more:,} more") if more > 0 else tuple(names)


class _FileFilter:
    """Decides which files to leave out. It reads them itself, so that git never stores a secret."""

    def __init__(self, repository: Repository, root: Path, head: str, redactor: Redactor) -> None:
        self._root = root
        self._head = head
        self._redactor = redactor
        self._committed = Inspection(repository.clone.git, redactor)
        self._megabytes_max = repository.landing.max_file_mb

    def objection(self, path: str, status: str) -> str:
        """Return why a changed file is left out, or "" if it is included. `status` is git's two letters."""
        file = self._root / path
        try:
            file_status = file.lstat()
            if stat.S_ISDIR(file_status.st_mode):
                return "" if "U" in status and not is_checkout(file) else "another repository"
            if not stat.S_ISREG(file_status.st_mode):
                return "" if stat.S_ISLNK(file_status.st_mode) else "not a regular file"
            if file_status.st_size > self._megabytes_max * 1e6:
                return f"larger than {self._megabytes_max:g} MB"
            text = file.read_bytes().decode(errors="replace")
        except (FileNotFoundError, NotADirectoryError):
            return "outside the sparse checkout" if status.endswith(" ") else ""
        except OSError:
            return "unreadable"
        is_secret = self._adds_secret(path, "", text) and self._adds_secret(path, self._before(path), text)
        return "may contain a secret" if is_secret else ""

    def _before(self, path: str) -> str:
        """Return the committed text whose secrets do not count. Any new value in `.env` may be one."""
        return "" if is_env_file(path) else self._committed.text(self._head, path)

    def _adds_secret(self, path: str, before: str, after: str) -> bool:
        return any(inspection.find_secrets([Change(path, before, after)], self._redactor))


def _commit(repository: Repository, root: Path, head: str, deleted: set[str], written: set[str]) -> str:
    """Commit the changes through a temporary git directory, which shares the objects of the clone."""
    clone = repository.clone
    with tempfile.TemporaryDirectory() as scratch:
        Path(scratch, "HEAD").write_text(head)
        Path(scratch, "commondir").write_bytes(bytes(clone.git_dir))
        if keys := clone.git_crypt_keys():
            Path(scratch, "git-crypt").symlink_to(keys)
        env = {**clone.git.env, "GIT_AUTHOR_DATE": _DATE, "GIT_COMMITTER_DATE": _DATE}
        git = replace(clone.git, git_dir=Path(scratch), work_tree=root, env=env, settings=[_ONE_FLUSH])
        git.run("read-tree", head)
        git.run("update-index", "--force-remove", "-z", "--stdin", stdin=joined(deleted))
        git.run(
            "update-index", "--add", "--remove", "--replace", "-z", "--stdin", stdin=joined(sorted(written))
        )
        tree = git.text("write-tree")
        return git.text("commit-tree", "--no-gpg-sign", "-p", head, "-m", SUBJECT, tree)


def printable(path: str | Path) -> str:
    """Return a path as valid Unicode."""
    return os.fsencode(path).decode(errors="replace")
