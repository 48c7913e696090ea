"""Protect Tessera's git commands, which run outside the sandbox, from symlink races.

Git checks a path and then opens it. In between, an agent's process could replace a directory with a symbolic
link that leads out of the worktree. While an agent's processes may be running, git therefore works on a
mirror: a hard-linked copy of the worktree that no sandbox can reach.

Two simpler defenses do not work:

- Running git in the sandbox. A symlink could still redirect a write to git's own config.
- Pausing the agent's processes. A process can set a timer that resumes it with SIGCONT.
"""

from __future__ import annotations

import os
import shutil
import stat
import threading
from collections.abc import Iterable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final

import msgspec

from tessera.core.system.disk_writes import write_atomically
from tessera.core.system.file_lock import locked
from tessera.repository import untrusted_files
from tessera.repository.git.clone import content_of
from tessera.repository.git.command import GitError
from tessera.wake.processes import is_running

STALL_SECONDS: Final = 1.0  # after which a command may be waiting for a named pipe
# Git commands that do not touch a worktree's files, and those that only read them
_IGNORE_FILES: Final = frozenset(
    ("cat-file", "diff-tree", "log", "merge-base", "rev-list", "rev-parse", "symbolic-ref", "update-ref")
)
_ONLY_READ_FILES: Final = frozenset(
    ("add", "commit", "diff-files", "diff-index", "ls-files", "update-index", "write-tree")
)
_DIRECTORY: Final = -1  # in place of an inode number
_Listing = dict[bytes, int]  # the inode number of each path, with parents first


class Mirror:
    """A private copy of a worktree, where Tessera runs git while an agent's processes are alive.

    In the real worktree, a process could swap a directory for a symlink while git runs, and so make git
    access files outside the sandbox. The copy shares file contents through hard links, but has its own
    directories, which agents cannot reach.
    """

    def __init__(self, worktree: Path, path: Path, git_dir: Path) -> None:
        self._worktree = worktree
        self._path = path
        self._processes = git_dir / "tessera-processes"
        self._journal = git_dir / "tessera-mirrored"  # exists until git's changes have reached the worktree
        self._lock = git_dir / "tessera-mirror.mutex"

    def use_during(self, identities: Iterable[str]) -> None:
        """Make Tessera's git commands use a copy of the worktree until the given processes exit.

        The processes are untrusted, and could redirect git with a symlink in the real worktree. Each of
        `identities` is a process id and start time, as `PID:START`.
        """
        with suppress(FileNotFoundError), self._processes.open("a") as file:
            file.write("".join(f"{identity}\n" for identity in identities))

    @contextmanager
    def files_for(self, command: str, directory: Path) -> Iterator[Path]:
        """Context manager that yields the working directory to use for the git subcommand `command`.

        If none of the agent's processes are running, this is `directory`. Otherwise it is the same place in a
        private copy of the worktree, where the agent cannot redirect git with a symlink. Git's changes are
        copied back on exit.
        """
        if command in _IGNORE_FILES:
            yield directory
        elif not (self._journal.exists() or self._has_processes()):
            with _ending_stalls(self._worktree):
                yield directory
        else:
            place = self._path / directory.relative_to(self._worktree)
            try:
                with locked(self._lock):
                    self._copy_back()
                    listing = self._update()
                    if place != self._path and listing.get(self._name(place)) != _DIRECTORY:
                        raise GitError(f"{directory} is not a directory")
                    if command not in _ONLY_READ_FILES:
                        write_atomically(self._journal, msgspec.msgpack.encode(listing), sync=False)
                    yield place
                    self._copy_back()
            except OSError as error:
                raise GitError(f"cannot access the files of {self._worktree}: {error}") from error

    def _name(self, path: Path) -> bytes:
        return bytes(path.relative_to(self._path))

    def _has_processes(self) -> bool:
        identities = (line.partition(":") for line in content_of(self._processes).decode().splitlines())
        return any(is_running(int(pid), start) for pid, _, start in identities)

    def _update(self) -> _Listing:
        """Update the mirror's hard links to match the worktree. Return the mirror's paths and inodes."""
        self._path.mkdir(parents=True, exist_ok=True)
        wanted = _listing(self._worktree)
        present = _listing(self._path)
        for name in reversed(list(present)):
            if present[name] != wanted.get(name):
                remove = os.rmdir if present.pop(name) == _DIRECTORY else os.unlink
                remove(self._path / os.fsdecode(name))
        for name, inode in wanted.items():
            if name not in present and (added := self._add(os.fsdecode(name), inode)) is not None:
                present[name] = added
        return present

    def _add(self, name: str, inode: int) -> int | None:
        """Hard-link the worktree's file `name` into the mirror, and return the link's inode number.

        If `inode` is the marker `_DIRECTORY`, create a directory instead. Return None if the file has
        disappeared or is a special file, such as a pipe.
        """
        target = self._path / name
        if inode == _DIRECTORY:
            target.mkdir()
            return inode
        try:
            _link(self._worktree, self._path, name)
        except (FileNotFoundError, NotADirectoryError):
            return None
        status = target.lstat()
        if stat.S_ISREG(status.st_mode) or stat.S_ISLNK(status.st_mode):
            return status.st_ino
        target.unlink()
        return None

    def _copy_back(self) -> None:
        """Copy the file changes that git made in the mirror back to the real worktree.

        Git replaces files instead of editing them, so a changed file is recognized by its new inode number.
        """
        if not self._journal.exists():
            return
        before = msgspec.msgpack.decode(self._journal.read_bytes())
        after = _listing(self._path)
        for name in reversed(before):
            if before[name] != after.get(name):
                with (
                    suppress(OSError),
                    untrusted_files.parent_of(self._worktree, os.fsdecode(name)) as (directory, entry),
                ):
                    remove = os.rmdir if before[name] == _DIRECTORY else os.unlink
                    remove(entry, dir_fd=directory)
        for name, inode in after.items():
            if inode != before.get(name):
                path = os.fsdecode(name)
                try:
                    if inode == _DIRECTORY:
                        with untrusted_files.parent_of(self._worktree, f"{path}/any", create=True):
                            pass  # this only creates the directory `path`
                    else:
                        _link(self._path, self._worktree, path)
                except (FileExistsError, FileNotFoundError, NotADirectoryError):
                    continue  # a process has changed the path since, and its version stays
        self._journal.unlink()


def _link(source: Path, destination: Path, name: str) -> None:
    """Create a hard link, or a copy if that is not permitted. Follow no symbolic link."""
    with (
        untrusted_files.parent_of(source, name) as (old, entry),
        untrusted_files.parent_of(destination, name) as (new, _),
    ):
        try:
            os.link(entry, entry, src_dir_fd=old, dst_dir_fd=new, follow_symlinks=False)
        except PermissionError:  # the file is another user's, or the file system has no hard links
            with untrusted_files.open_file(source, name) as file:
                mode = os.fstat(file.fileno()).st_mode & 0o777
                flags = os.O_WRONLY | os.O_CREAT | os.O_EXCL
                with open(os.open(entry, flags, mode, dir_fd=new), "wb") as copy:
                    shutil.copyfileobj(file, copy)


def _entries(root: Path) -> Iterator[tuple[str, os.DirEntry[str]]]:
    """Yield the relative path and the entry of everything below a directory, with parents first."""
    pending = [""]
    while pending:
        prefix = pending.pop()
        with (
            suppress(FileNotFoundError, NotADirectoryError, PermissionError),
            untrusted_files.parent_of(root, f"{prefix}any") as (directory, _),
            os.scandir(directory) as entries,
        ):
            for entry in entries:
                yield prefix + entry.name, entry
                if entry.is_dir(follow_symlinks=False):
                    pending.append(f"{prefix}{entry.name}/")


def _listing(root: Path) -> _Listing:
    return {
        os.fsencode(name): _DIRECTORY if entry.is_dir(follow_symlinks=False) else entry.inode()
        for name, entry in _entries(root)
    }


@contextmanager
def _ending_stalls(root: Path) -> Iterator[None]:
    """Context manager that keeps git from hanging on a named pipe under `root`.

    An agent can create a pipe with a name that git reads, such as `.gitignore`. If the `with` block runs for
    more than a second, such pipes are removed.
    """
    done = threading.Event()

    def watch() -> None:
        while not done.wait(STALL_SECONDS):
            with suppress(OSError):
                for name, entry in _entries(root):
                    if "/.git" in f"/{name}" and stat.S_ISFIFO(entry.stat(follow_symlinks=False).st_mode):
                        with untrusted_files.parent_of(root, name) as (directory, pipe):
                            writer = os.open(pipe, os.O_RDWR | os.O_NOFOLLOW, dir_fd=directory)
                            try:
                                os.unlink(pipe, dir_fd=directory)
                            finally:
                                os.close(writer)  # a waiting reader gets an empty file

    threading.Thread(target=watch, daemon=True).start()
    try:
        yield
    finally:
        done.set()
