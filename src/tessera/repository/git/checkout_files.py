"""Replace files and index entries in one of the user's worktrees, without overwriting the user's work.

Git writes the new files into a staging directory, from which they are renamed into place. A full disk, a
failing filter or a kill therefore never leaves a partly written file in the checkout.

`target_branch` calls this module to bring merged work into the checkout. A *stamp* is a file's inode, mode,
size and time, which reveals an edit during the update. The `require_…` functions raise `Blocked`, a problem
for the user to fix, if their work is in the way.

Why: docs/decisions/coding-agents.md#one-routine-updates-the-checkout
"""

from __future__ import annotations

import errno
import os
import re
import shutil
import stat
import tempfile
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from itertools import accumulate
from pathlib import Path
from typing import Final, NamedTuple

from tessera.changes.problems import Kind
from tessera.core.system.disk_writes import sync_directory
from tessera.repository.blockers import Blocked
from tessera.repository.git.checkout import HEADS
from tessera.repository.git.clone import content_of
from tessera.repository.git.command import NETWORK_SECONDS, Git, joined
from tessera.repository.git.settings import quoted

PATHSPECS_MAX: Final = 100  # git lists the whole index faster than it matches more
_SCRATCH: Final = "tessera-update"  # in the git directory
_COPY: Final = ".tessera-update"  # beside a file on another disk, which a rename cannot reach
_SUBMODULE: Final = "160000"
_FILTER: Final = re.compile(r"filter\..+\.(clean|smudge|process)")
_PLAIN_INDEX: Final = ("core.splitIndex=false", "index.sparse=false")
Stamp = tuple[int, int, int, int] | None  # changes whenever a file does; None if there is no file
FILES_SHOWN_MAX: Final = 10
_HIDDEN_EDITS: Final = (
    "your changes to {}, which git hides: clear that with `git update-index --no-skip-worktree` or"
    " `--no-assume-unchanged`, and stash them"
)
_NOT_IN_SNAPSHOT: Final = (
    "{}, whose content the agent did not get, as it is ignored, too large or may have a secret: move or stash"
    " that, or cancel the task"
)
# Aborting one of these operations would undo a landing. Each file in a git directory marks one.
_BRANCH_OPERATIONS: Final = ("rebase-merge/head-name", "rebase-apply/head-name", "BISECT_START")
_WORKTREE_OPERATIONS: Final = {
    "MERGE_HEAD": "a merge",
    "CHERRY_PICK_HEAD": "a cherry-pick",
    "REVERT_HEAD": "a revert",
    "sequencer": "a cherry-pick or revert",
    "rebase-apply": "`git am`",
}


class PathChange(NamedTuple):
    """A path that differs between two commits. An entry is "MODE OBJECT", or "" if the path is absent."""

    name: str
    old: str
    new: str


class Indexed(NamedTuple):
    """What the user's index says about a path."""

    entry: str = ""
    is_edited: bool = False
    is_skipped: bool = False  # git neither reads nor writes the file
    is_hidden: bool = False  # git does not look for edits


class Staging(NamedTuple):
    """The new files of an update, which wait in `directory`."""

    directory: Path
    sparse: Collection[str]  # the paths that a sparse checkout leaves out
    settings: list[bytes]  # under which git wrote them
    git: Git  # runs commands in `directory`

    def differing(self, changes: Sequence[PathChange]) -> list[PathChange]:
        """Return the changes whose files no longer match their new entries, in git's judgement."""
        if not changes:
            return []
        _set_entries(self.git, changes)  # or git would judge by the sizes
        modified = set(self.git.fields("ls-files", "-z", "--modified"))
        return [change for change in changes if change.name in modified]


class Edited(Exception):
    """The user has written a file that was about to be replaced."""


def changes_between(git: Git, before: str, after: str) -> list[PathChange]:
    """Return the paths that differ between two commits, with the deleted ones first."""
    fields = git.changed_entries(before, after)
    changes = []
    for description, name in zip(fields[::2], fields[1::2], strict=True):
        old_mode, new_mode, old_id, new_id, status = description.removeprefix(":").split()
        old = "" if status == "A" else f"{old_mode} {old_id}"
        new = "" if status == "D" else f"{new_mode} {new_id}"
        changes.append(PathChange(name, old, new))
    return sorted(changes, key=lambda change: bool(change.new))


def _is_file(entry: str) -> bool:
    """Return True if an entry is a file or a symbolic link, and not a submodule."""
    return bool(entry) and not entry.startswith(_SUBMODULE)


@dataclass(frozen=True)
class CheckoutFiles:
    """The files and the index of one worktree. A caller that changes them is inside `hold_locks`."""

    repository: Git = field(compare=False)
    git_dir: Path
    root: Path

    @property
    def git(self) -> Git:
        """Runs commands in this worktree."""
        return replace(self.repository, git_dir=self.git_dir, work_tree=self.root)

    def indexed(self, names: Collection[str]) -> dict[str, Indexed]:
        """Return the state of each of `names` in the user's index."""
        states = dict.fromkeys(names, Indexed())
        pathspecs = names if len(names) <= PATHSPECS_MAX else ()
        listing = ("--literal-pathspecs", "ls-files", "-z", "--stage", "-v", "--modified", "--", *pathspecs)
        for line in self.git.fields(*listing) if names else ():
            description, _, name = line.partition("\t")
            if name in states:
                tag, mode, object_id, _ = description.split()
                states[name] = Indexed(
                    f"{mode} {object_id}",
                    is_edited=tag.upper() in "CM" and mode != _SUBMODULE,
                    is_skipped=tag.upper() == "S",
                    is_hidden=tag == "S" or tag.islower(),
                )
        return states

    def matching(self, entries: Mapping[str, str]) -> set[str]:
        """Return the paths whose files are exactly what their entries describe, in git's judgement."""
        present = set(filter(self.stamp, entries))
        matches = {name for name, entry in entries.items() if _is_file(entry) == (name in present)}
        if files := [PathChange(name, "", entries[name]) for name in matches & present]:
            with tempfile.TemporaryDirectory() as directory:
                git = _with_index(self.git, Path(directory, "index"), *_PLAIN_INDEX)
                _set_entries(git, files)
                matches.difference_update(git.fields("ls-files", "-z", "--modified"))
        return matches

    def stamp(self, name: str) -> Stamp:
        """Return a value that changes whenever the file `name` does. As for git, none is behind a link."""
        try:
            status = os.lstat(f"{self.root}/{name}")
        except (FileNotFoundError, NotADirectoryError):
            return None
        if stat.S_ISDIR(status.st_mode) or any(
            os.path.islink(f"{self.root}/{each}") for each in _parents(name)
        ):
            return None
        return status.st_ino, status.st_mode, status.st_size, status.st_mtime_ns

    def in_the_way(self, change: PathChange) -> Iterator[str]:
        """Yield the files that stand where `change` needs a directory, or fill one where it needs a file."""
        if parent := next(filter(self.stamp, _parents(change.name)), None):
            yield parent
        elif _is_file(change.new) and not self.stamp(change.name):
            for directory, subdirectories, files in os.walk(self.root / change.name):
                paths = (os.path.relpath(f"{directory}/{name}", self.root) for name in files + subdirectories)
                yield from filter(self.stamp, paths)

    def stage(self, before: str, after: str, changes: Sequence[PathChange]) -> Staging:
        """Write the files that differ in `after` to a new directory, as git would check them out."""
        settings = self.settings()
        directory = self.scratch_directory()
        added = [change.name for change in changes if change.new]
        attributes = {
            os.path.join(parent, ".gitattributes") for name in added for parent in ("", *_parents(name))
        }
        unchanged = attributes - {change.name for change in changes}
        for name in filter(self.stamp, unchanged):  # it may be untracked
            (directory / name).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(self.root / name, directory / name, follow_symlinks=False)
        config = dict(entry for *_, entry in self.git.config())
        filters = [  # one may be a script with a path relative to the checkout
            f'{key}=cd "$TESSERA_CHECKOUT" && {command}'
            for key, command in config.items()
            if command and _FILTER.fullmatch(key)
        ]
        git = replace(self.git, work_tree=directory, env={**self.git.env, "TESSERA_CHECKOUT": str(self.root)})
        git = _with_index(git, self.scratch_directory() / "index", *_PLAIN_INDEX, *filters)
        git.run("read-tree", before)
        git.run("read-tree", "-m", "-u", before, after, timeout=NETWORK_SECONDS)  # a download may hang
        flush(directory / name for name in added)
        entries = git.fields("ls-files", "-z", "-t") if "core.sparsecheckout" in config else ()
        return Staging(directory, {entry[2:] for entry in entries if entry.startswith("S")}, settings, git)

    def check_out(self, entries: Mapping[str, str], objects: Git, scratch: Path) -> Path:
        """Write entries of the repository `objects` below `scratch`, and return their directory."""
        assert objects.git_dir is not None
        git = _with_index(self.git, scratch / "index", *_PLAIN_INDEX)
        _set_entries(git, [PathChange(name, "", entry) for name, entry in entries.items()])
        env = {"GIT_ALTERNATE_OBJECT_DIRECTORIES": quoted(str(objects.git_dir / "objects"))}
        git.run("checkout-index", "--all", f"--prefix={scratch}/files/", env=env, timeout=NETWORK_SECONDS)
        return scratch / "files"

    def settings(self) -> list[bytes]:
        """Return the content of the files that decide which paths a sparse checkout has."""
        return [content_of(self.git_dir / name) for name in ("info/sparse-checkout", "config.worktree")]

    def prepare_index(self, changes: Sequence[PathChange], skipped: Collection[str]) -> Path:
        """Return a copy of the index with `changes`, for `install_index`. See `Indexed` for `skipped`."""
        index = self._copy_index()
        git = _with_index(self.git, index)
        _set_entries(git, changes)
        if names := [change.name for change in changes if change.new and change.name in skipped]:
            git.run("update-index", "--skip-worktree", "-z", "--stdin", stdin=joined(names))
        flush([index])
        return index

    def refresh_index(self) -> None:
        """Record the sizes and times of replaced files, so that git need not read them again."""
        index = self._copy_index()
        _with_index(self.git, index).run(
            "update-index", "-q", "--unmerged", "--ignore-submodules", "--refresh"
        )
        flush([index])
        self.install_index(index)

    def install_index(self, index: Path) -> None:
        """Make the result of `prepare_index` the user's index."""
        index.replace(self.git_dir / "index")
        sync_directory(self.git_dir)

    def place(self, change: PathChange, staging: Staging, expected: Stamp) -> None:
        """Give a path its staged file, or none. Raise `Edited` unless its stamp is still `expected`."""
        path = self.root / change.name
        if not _is_file(change.new) or change.name in staging.sparse:
            self._require_unedited(change.name, expected)
            if expected:
                path.unlink(missing_ok=True)
            return
        path.parent.mkdir(parents=True, exist_ok=True)
        if not expected:  # empty directories may be in the file's place
            for directory, *_ in os.walk(path, topdown=False):
                os.rmdir(directory)
        staged = staging.directory / change.name
        os.utime(staged, follow_symlinks=False)  # or a build since it was staged would seem up to date
        if (parent := path.parent.stat()).st_mode & stat.S_ISGID:
            with suppress(PermissionError):
                os.lchown(staged, -1, parent.st_gid)
        try:
            self._require_unedited(change.name, expected)
            staged.replace(path)
        except OSError as error:
            if error.errno != errno.EXDEV:
                raise
            copy = Path(shutil.copy(staged, path.with_name(_COPY), follow_symlinks=False))
            flush([copy])
            self._require_unedited(change.name, expected)
            copy.replace(path)

    def finish_directories(self, changes: Sequence[PathChange], skipped: Collection[str]) -> None:
        """Remove the directories that `changes` have emptied, create those of submodules, and flush all."""
        directories = {self.root / parent for change in changes for parent in ("", *_parents(change.name))}
        for directory in directories:
            with suppress(OSError):
                (directory / _COPY).unlink()
        deleted = (change.name for change in changes if not change.new)
        for name in sorted({path for each in deleted for path in (each, *_parents(each))}, reverse=True):
            with suppress(OSError):
                (self.root / name).rmdir()
        for change in changes:
            if change.new.startswith(_SUBMODULE) and change.name not in skipped:
                with suppress(FileExistsError, NotADirectoryError):
                    (self.root / change.name).mkdir(parents=True)
        flush(directories)

    def scratch_directory(self) -> Path:
        """Create a directory until `clean_up`. Its name is new, as a killed update's git may still write."""
        (self.git_dir / _SCRATCH).mkdir(exist_ok=True)
        return Path(tempfile.mkdtemp(dir=self.git_dir / _SCRATCH))

    def clean_up(self) -> None:
        """Delete the staged files and other temporary ones, including those of a killed update."""
        shutil.rmtree(self.git_dir / _SCRATCH, ignore_errors=True)

    def _require_unedited(self, name: str, expected: Stamp) -> None:
        if self.stamp(name) not in (None, expected):
            raise Edited(f"{name} is being edited")

    def _copy_index(self) -> Path:
        """Copy the index with its time, which git compares with the times of the files."""
        return Path(shutil.copy2(self.git_dir / "index", self.scratch_directory() / "index"))


def _parents(name: str) -> Iterator[str]:
    """Yield the directories above a path in the worktree, from the top down."""
    return accumulate(name.split("/")[:-1], os.path.join)


def _with_index(git: Git, index: Path, *settings: str) -> Git:
    return replace(git, env={**git.env, "GIT_INDEX_FILE": str(index)}, settings=(*git.settings, *settings))


def _set_entries(git: Git, changes: Iterable[PathChange]) -> None:
    # The mode 0 removes a path from the index.
    lines = (f"{change.new or '0 ' + change.old.split()[1]}\t{change.name}" for change in changes)
    git.run("update-index", "-z", "--index-info", stdin=joined(lines))


def flush(paths: Iterable[Path]) -> None:
    """Write the files and directories that exist to disk. `sync_directory` also flushes the drive's cache."""
    for path in paths:
        if path.exists() and not path.is_symlink():
            descriptor = os.open(path, os.O_RDONLY)
            try:
                os.fsync(descriptor)
            finally:
                os.close(descriptor)


class Clearance(NamedTuple):
    """What an update must know about a worktree in which nothing is in its way."""

    kept: Collection[str]  # the deleted paths whose files stay
    indexed: Mapping[str, Indexed]  # by each changed path


def require_no_operation(branch: str, git_dirs: Iterable[Path], worktree: CheckoutFiles | None) -> None:
    """Raise `Blocked` during an operation of the user's on `branch`, which `worktree` has checked out."""
    for file in (git_dir / name for git_dir in git_dirs for name in _BRANCH_OPERATIONS):
        with suppress(FileNotFoundError):
            if file.read_text().strip().removeprefix(HEADS) == branch:
                raise Blocked(
                    Kind.CHECKOUT, f"a rebase or bisect of {branch} is in progress: finish or abort it"
                )
    for name, operation in _WORKTREE_OPERATIONS.items():
        if worktree and (worktree.git_dir / name).exists():
            raise Blocked(Kind.CHECKOUT, f"{operation} is in progress on {branch}: finish or abort it")


def require_no_edits(
    files: CheckoutFiles, objects: Git, before: str, after: str, removed: Collection[str]
) -> Clearance:
    """Raise `Blocked` if the user's work is in the way between two commits of the repository `objects`."""
    changes = changes_between(objects, before, after)
    needed = {name for change in changes if change.new for name in files.in_the_way(change)}
    kept = _untracked_and_ignored(files, objects, changes, after).difference(needed, removed)
    index = files.indexed([change.name for change in changes])
    written = [change for change in changes if change.name not in kept]

    edited = {change.name for change in changes if index[change.name].entry != change.old}
    edited.update(change.name for change in written if index[change.name].is_edited)
    _refuse(edited, "your changes: commit or stash {}")

    hidden = {
        each.name: each.old for each in written if index[each.name].is_hidden and files.stamp(each.name)
    }
    _refuse(hidden.keys() - files.matching(hidden), _HIDDEN_EDITS)

    # By stamp, because a disk that ignores case finds a renamed file under both names.
    replaced = {None, *(files.stamp(change.name) for change in written if _is_file(change.old))}
    new_paths = {change.name for change in written if change.new and not _is_file(change.old)}
    new_paths.update(name for change in written for name in files.in_the_way(change))
    untracked = [name for name in new_paths if files.stamp(name) not in replaced]
    _refuse(untracked, "{}, which git does not track: move or delete that")
    return Clearance(kept, index)


def require_same_files(
    files: CheckoutFiles, objects: Git, before: str, after: str, removed: Collection[str]
) -> Clearance:
    """Raise `Blocked` unless each file that differs in `after` is exactly as in the snapshot `before`."""
    changes = changes_between(objects, before, after)
    modules = [
        each.name for each in changes if each.old.startswith(_SUBMODULE) or each.new.startswith(_SUBMODULE)
    ]
    if modules:
        raise Blocked(
            Kind.CHECKOUT,
            f"the submodule {listed(modules)} cannot change without a commit: cancel this task, commit your"
            " edits, and delegate it again",
        )
    needed = {name for change in changes if change.new for name in files.in_the_way(change)}
    kept = _untracked_and_ignored(files, objects, changes, after).difference(needed, removed)
    expected = {change.name: change.old for change in changes if change.name not in kept}
    _refuse((expected.keys() - files.matching(expected)) | (needed - expected.keys()), _NOT_IN_SNAPSHOT)
    return Clearance(kept, {change.name: Indexed() for change in changes})


def listed(names: Collection[str]) -> str:
    """Join the first few of `names` for a message."""
    more = len(names) - FILES_SHOWN_MAX
    return ", ".join(sorted(names)[:FILES_SHOWN_MAX]) + (f" and {more} more" if more > 0 else "")


def _refuse(names: Collection[str], template: str) -> None:
    if names:
        raise Blocked(Kind.CHECKOUT, f"it would overwrite {template.format(listed(names))}")


def _untracked_and_ignored(
    files: CheckoutFiles, objects: Git, changes: Sequence[PathChange], after: str
) -> set[str]:
    """Return the files that `changes` delete and that the commit `after` ignores. The user's copies stay."""
    deleted = [change.name for change in changes if _is_file(change.old) and not change.new]
    if not deleted:
        return set()
    rules = {str(parent / ".gitignore") for name in deleted for parent in Path(name).parents}
    with tempfile.TemporaryDirectory() as directory:
        for name in rules.intersection(objects.fields("ls-tree", "-r", "-z", "--name-only", after)):
            file = Path(directory, name)
            file.parent.mkdir(parents=True, exist_ok=True)
            file.write_bytes(objects.run("cat-file", "blob", f"{after}:{name}"))
        git = replace(files.git, work_tree=Path(directory))
        paths = joined(f"./{name}" for name in deleted)  # a leading colon would be syntax
        ignored = git.fields("check-ignore", "--no-index", "-z", "--stdin", stdin=paths, exit_codes=(0, 1))
    return {path.removeprefix("./") for path in ignored}
