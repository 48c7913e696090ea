"""Keep an agent's build directories, such as Cargo's `target`, for the next round of the same change.

Each round has a new worktree. Most build tools record absolute paths and compare modification times, so a
build directory is valid only with the files from which it was built. It is therefore moved, and never copied
or shared. It returns only to the same path, where the files that are unchanged get their old times back. To
the tool, that looks like a `git pull`.

The check that decides whether a branch lands never gets such a directory.

Why: docs/decisions/coding-agents.md#installations-are-reused-not-worktrees
"""

from __future__ import annotations

import os
import shutil
import stat
import tempfile
import threading
from collections.abc import Collection, Iterator
from contextlib import suppress
from pathlib import Path, PurePosixPath
from typing import Final, NamedTuple

import msgspec

from tessera.core.limits import SECOND_US
from tessera.core.system.disk_writes import write_atomically
from tessera.core.system.file_lock import locked
from tessera.repository import untrusted_files
from tessera.repository.git.clone import content_of, read_record
from tessera.repository.git.command import GitError, joined
from tessera.repository.git.state_directory import remove_tree
from tessera.repository.git.worktree import Worktree

KEPT_MAX: Final = 10  # worktrees of one repository
BYTES_MAX: Final = 20 * 2**30  # of them all; they also take at most half of the free space
AGE_US_MAX: Final = 86_400 * SECOND_US
DEPTH_MAX: Final = 2  # of a build directory in an ignored one, as in `out/build/debug`
_DIRECTORY: Final = "builds"
_LOCK: Final = "lock"
_TASK: Final = "task"  # a slot without this file is incomplete or in use
_RECORD: Final = "record"
_SIZE: Final = "size"
_FILES: Final = "files"
_RESTORED: Final = "tessera-restored-builds"  # in a worktree's git directory, until its setup has succeeded
# What Cargo, CMake, Meson and Maven create in their build directories.
MARKERS: Final = (".rustc_info.json", "CMakeCache.txt", "meson-private", "maven-status")
_GRADLE_DIRECTORIES: Final = ("build", ".gradle")
_GRADLE_FILES: Final = ("build.gradle", "build.gradle.kts", "settings.gradle", "settings.gradle.kts")


class _Source(NamedTuple):
    """A tracked file that has the content of a blob."""

    blob: str
    size: int
    modified_ns: int


class _Record(msgspec.Struct, frozen=True):
    """The build directories of a removed worktree, and the files from which they were built."""

    worktree: bytes
    directories: list[bytes]
    sources: dict[bytes, _Source]


class KeptBuilds:
    """The build directories in one of a checkout's areas for worktrees. Those of a worktree fill a *slot*."""

    def __init__(self, area: Path) -> None:
        self._directory = area / _DIRECTORY

    def keep(self, worktree: Worktree, task_id: str) -> None:
        """Move the build directories out of a worktree whose work is saved, and whose processes ended."""
        with suppress(OSError, GitError):  # the next round only takes longer
            names = _build_directories(worktree)
            if not names:
                return
            record = _Record(bytes(worktree.path), list(map(os.fsencode, names)), _sources(worktree))
            self._directory.mkdir(exist_ok=True)
            with locked(self._directory / _LOCK):
                slot = Path(tempfile.mkdtemp(prefix="slot.", dir=self._directory))
                (slot / _FILES).mkdir()
                for number, name in enumerate(names):
                    with untrusted_files.parent_of(worktree.path, name) as (directory, entry):
                        os.rename(entry, slot / _FILES / str(number), src_dir_fd=directory)
                write_atomically(slot / _RECORD, msgspec.msgpack.encode(record), sync=False)
                write_atomically(slot / _TASK, task_id.encode(), sync=False)
            threading.Thread(target=self.trim, daemon=True).start()

    def has_any(self) -> bool:
        """Return True if the build directories of any task are kept."""
        return bool(self._slots())

    def path_for(self, task_ids: Collection[str]) -> Path | None:
        """Return where a worktree must be to get the latest build directories of these tasks, or None."""
        return next((Path(os.fsdecode(record.worktree)) for _, record in self._of(task_ids)), None)

    def restore(self, worktree: Worktree, task_ids: Collection[str]) -> None:
        """Move back what these tasks have built at the path of a new worktree, which has its files."""
        with suppress(OSError, GitError), locked(self._directory / _LOCK):
            for slot, record in self._of(task_ids):
                if record.worktree == bytes(worktree.path):
                    (slot / _TASK).unlink()
                    _move_in(slot, record, worktree)
                    remove_tree(slot)
                    return

    def trim(self, now_us: int | None = None) -> None:
        """Delete incomplete slots, and the oldest ones beyond the bounds."""
        with suppress(OSError):  # nothing is kept
            sizes = {slot: _size_of(slot) for slot in self._slots()}
            room = min(BYTES_MAX, (shutil.disk_usage(self._directory).free + sum(sizes.values())) // 2)
            unwanted = []
            kept_count = 0
            with locked(self._directory / _LOCK):
                for slot, size in sizes.items():
                    is_old = now_us is not None and now_us - _kept_at_us(slot) > AGE_US_MAX
                    if (slot / _TASK).exists() and kept_count < KEPT_MAX and size <= room and not is_old:
                        kept_count += 1
                        room -= size
                    else:
                        (slot / _TASK).unlink(missing_ok=True)
                        unwanted.append(slot)
            for slot in unwanted:
                remove_tree(slot)

    def clear(self) -> None:
        """Delete all kept build directories."""
        with suppress(OSError), locked(self._directory / _LOCK):
            remove_tree(self._directory)

    def _slots(self) -> list[Path]:
        """Return the slots, with the latest first."""
        return sorted(self._directory.glob("slot.*"), key=_kept_at_us, reverse=True)

    def _of(self, task_ids: Collection[str]) -> Iterator[tuple[Path, _Record]]:
        for slot in self._slots():
            is_theirs = content_of(slot / _TASK).decode() in task_ids
            if is_theirs and (record := read_record(slot / _RECORD, _Record)):
                yield slot, record


def has_restored(worktree: Worktree) -> bool:
    """Return True if a worktree has an earlier round's build directories, and its setup has yet to pass."""
    return (worktree.git_dir / _RESTORED).exists()


def accept_restored(worktree: Worktree) -> None:
    """Record that the setup has worked with a worktree's restored build directories, if it has any."""
    (worktree.git_dir / _RESTORED).unlink(missing_ok=True)


def delete_restored(worktree: Worktree) -> None:
    """Delete the build directories that a worktree got from an earlier round."""
    for name in os.fsdecode(content_of(worktree.git_dir / _RESTORED)).split("\0")[:-1]:
        untrusted_files.remove(worktree.path, name)
    (worktree.git_dir / _RESTORED).unlink()


def _build_directories(worktree: Worktree) -> list[str]:
    """Return the untracked directories that a known tool builds in.

    Other ignored files are not kept. They would hide from the agent that its commit lacks them.
    """
    untracked = worktree.git.fields("ls-files", "--others", "--directory", "-z")
    directories = [PurePosixPath(name) for name in untracked if name.endswith("/")]
    root = worktree.path
    return [
        str(path) for path in directories if _is_gradles(root, path) or _has_marker(root, path, DEPTH_MAX)
    ]


def _is_gradles(root: Path, directory: PurePosixPath) -> bool:
    scripts = (untrusted_files.status(root, directory.parent / name) for name in _GRADLE_FILES)
    return directory.name in _GRADLE_DIRECTORIES and any(scripts)


def _has_marker(root: Path, directory: PurePosixPath, depth: int) -> bool:
    names = untrusted_files.names(root, directory)
    if directory.name == "node_modules" or "pyvenv.cfg" in names:  # these come from the pool
        return False
    if not set(names).isdisjoint(MARKERS):
        return True
    return depth > 0 and any(_has_marker(root, directory / name, depth - 1) for name in names)


def _sources(worktree: Worktree) -> dict[bytes, _Source]:
    """Return the regular files of a worktree that have the content of their entry in the index."""
    modified = set(worktree.git.fields("ls-files", "--modified", "-z"))
    sources = {}
    for line in worktree.git.fields("ls-files", "--stage", "-v", "-z"):
        entry, _, name = line.partition("\t")
        tag, _, blob, _ = entry.split()
        status = untrusted_files.status(worktree.path, name)
        # With another tag than "H", the file has a conflict, or git overlooks its changes.
        if tag == "H" and name not in modified and status and stat.S_ISREG(status.st_mode):
            sources[os.fsencode(name)] = _Source(blob, status.st_size, status.st_mtime_ns)
    return sources


def _move_in(slot: Path, record: _Record, worktree: Worktree) -> None:
    for path, source in _sources(worktree).items():
        earlier = record.sources.get(path)
        if earlier and (earlier.blob, earlier.size) == (source.blob, source.size):
            with untrusted_files.parent_of(worktree.path, os.fsdecode(path)) as (directory, entry):
                times = (earlier.modified_ns, earlier.modified_ns)
                os.utime(entry, ns=times, dir_fd=directory, follow_symlinks=False)
    worktree.git.run("update-index", "--unmerged", "--refresh", exit_codes=(0, 1))
    numbered = enumerate(map(os.fsdecode, record.directories))
    free = {name: number for number, name in numbered if _is_free(worktree.path, name)}
    worktree.ignore([f"{name}/" for name in free])  # the setup may have created one that no rule covers
    write_atomically(worktree.git_dir / _RESTORED, joined(free), sync=False)
    for name, number in free.items():
        untrusted_files.move_into(worktree.path, name, slot / _FILES / str(number))


def _is_free(root: Path, name: str) -> bool:
    """Return True if the parent directory of `name` still exists, and nothing has taken its place."""
    with suppress(OSError), untrusted_files.parent_of(root, name):
        return untrusted_files.status(root, name) is None
    return False


def _size_of(slot: Path) -> int:
    """Return the bytes of a slot's files, which are counted once."""
    with suppress(ValueError):
        return int(content_of(slot / _SIZE))
    is_complete = (slot / _TASK).exists()
    size = 0
    for parent, _, names in os.walk(slot):
        with suppress(OSError):  # a worktree has just taken them
            size += sum(os.lstat(f"{parent}/{name}").st_size for name in names)
    with suppress(OSError):
        if is_complete:
            write_atomically(slot / _SIZE, str(size).encode(), sync=False)
    return size


def _kept_at_us(slot: Path) -> int:
    with suppress(OSError):
        return int(os.stat(slot / _TASK).st_mtime * SECOND_US)
    return 0
