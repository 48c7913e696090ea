"""Replacements for the `os` module that inject errors, or record writes to simulate power cuts."""

from __future__ import annotations

import os
import random
from collections import defaultdict
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

CHANGES = ("open", "write", "fsync", "link", "rename", "unlink", "mkdir")


class SimulatedCrash(BaseException):
    """A simulated process crash."""


class FailingOs:
    """An `os` replacement that fails the nth write operation and, if `lasting`, all later ones."""

    def __init__(self, nth: int, errno: int, *, lasting: bool, spared: tuple[str, ...] = ()) -> None:
        self._left = nth
        self._errno = errno
        self._lasting = lasting
        self._spared = spared
        self.failed: list[str] = []

    def __getattr__(self, name: str) -> Any:
        real = getattr(os, name)
        if name not in CHANGES:
            return real

        def call(*args: Any, **options: Any) -> Any:
            changes = name != "open" or args[1] & os.O_CREAT
            if changes and name not in self._spared:
                self._left -= 1
                if self._left == 0 or (self._left < 0 and self._lasting):
                    self.failed.append(name)
                    raise OSError(self._errno, os.strerror(self._errno))
            if name == "fsync":  # skip the slow real sync
                return None
            return real(*args, **options)

        return call


class RecordingOs:
    """An `os` replacement that records each write and sync, and can crash at the nth one."""

    def __init__(self, crash_at: int = 0) -> None:
        self.operations: list[tuple[Any, ...]] = []
        self.left = crash_at
        self.renamed_at = 0  # the number of the last operation that was a rename
        self._changes = 0
        self._paths: dict[int, str] = {}

    def _count_operation(self) -> None:
        self.left -= 1
        self._changes += 1
        if self.left == 0:
            raise SimulatedCrash

    def __getattr__(self, name: str) -> Any:
        return getattr(os, name)

    def _at(self, name: str, dir_fd: int | None) -> str:
        return name if dir_fd is None else f"{self._paths[dir_fd]}/{name}"

    def open(self, name: str, flags: int, mode: int = 0o777, *, dir_fd: int | None = None) -> int:
        if flags & os.O_CREAT:
            self._count_operation()
        fd = os.open(name, flags, mode, dir_fd=dir_fd)
        self._paths[fd] = self._at(name, dir_fd)
        if flags & os.O_CREAT:
            self.operations.append(("create", self._paths[fd]))
        return fd

    def write(self, fd: int, content: bytes) -> int:
        self._count_operation()
        size = os.write(fd, content)
        self.operations.append(("write", self._paths[fd], bytes(content[:size])))
        return size

    def fsync(self, fd: int) -> None:
        self._count_operation()
        self.operations.append(("fsync", self._paths[fd]))

    def link(self, src: str, dst: str, *, src_dir_fd: int, dst_dir_fd: int, follow_symlinks: bool) -> None:
        self._count_operation()
        os.link(src, dst, src_dir_fd=src_dir_fd, dst_dir_fd=dst_dir_fd, follow_symlinks=follow_symlinks)
        self.operations.append(("link", self._at(src, src_dir_fd), self._at(dst, dst_dir_fd)))

    def rename(self, src: str, dst: str, *, src_dir_fd: int, dst_dir_fd: int) -> None:
        self._count_operation()
        os.rename(src, dst, src_dir_fd=src_dir_fd, dst_dir_fd=dst_dir_fd)
        self.renamed_at = self._changes
        self.operations.append(("rename", self._at(src, src_dir_fd), self._at(dst, dst_dir_fd)))

    def unlink(self, name: str, *, dir_fd: int) -> None:
        self._count_operation()
        os.unlink(name, dir_fd=dir_fd)
        self.operations.append(("unlink", self._at(name, dir_fd)))

    def mkdir(self, name: str, mode: int = 0o777, *, dir_fd: int | None = None) -> None:
        self._count_operation()
        os.mkdir(name, mode, dir_fd=dir_fd)
        self.operations.append(("mkdir", self._at(name, dir_fd)))


@dataclass
class Directory:
    """A simulated directory: its current entries, its synced entries and the unsynced changes."""

    now: dict[str, int] = field(default_factory=dict)
    synced_entries: dict[str, int] = field(default_factory=dict)
    unsynced: list[dict[str, int | None]] = field(default_factory=list)

    def change(self, **names: int | None) -> None:
        self.unsynced.append(names)
        apply(self.now, names)


def apply(names: dict[str, int], change: dict[str, int | None]) -> None:
    for name, file in change.items():
        if file is None:
            names.pop(name, None)
        else:
            names[name] = file


class SimulatedDisk:
    """A simulated disk that replays recorded operations and shows what could survive a power cut.

    A file keeps its synced content, or some of what was written since. A directory keeps its synced entries
    and any subset of the later changes.
    """

    DIRECTORY = 0

    def __init__(self, root: Path) -> None:
        self.root = root
        self.directories: dict[str, Directory] = defaultdict(Directory)
        self.written: dict[int, bytes] = {}
        self.synced: dict[int, bytes] = {}
        for path in sorted(root.rglob("*")):
            file = self.DIRECTORY if path.is_dir() else len(self.written) + 1
            if path.is_file():
                self.written[file] = self.synced[file] = path.read_bytes()
            for names in (
                self.directories[str(path.parent)].now,
                self.directories[str(path.parent)].synced_entries,
            ):
                names[path.name] = file

    def replay(self, operation: tuple[Any, ...]) -> None:
        """Apply one recorded operation."""
        kind, path, *more = operation
        parent_path, name = os.path.split(path)
        directory = self.directories[parent_path]
        if kind == "create":
            file = len(self.written) + 1
            self.written[file] = b""
            self.synced[file] = b""
            directory.change(**{name: file})
        elif kind == "write":
            self.written[directory.now[name]] += more[0]
        elif kind == "fsync" and directory.now.get(name, self.DIRECTORY) == self.DIRECTORY:
            self.directories[path].synced_entries = dict(self.directories[path].now)
            self.directories[path].unsynced.clear()
        elif kind == "fsync":
            self.synced[directory.now[name]] = self.written[directory.now[name]]
        elif kind == "mkdir":
            directory.change(**{name: self.DIRECTORY})
        elif kind == "unlink":
            directory.change(**{name: None})
        elif kind in ("link", "rename"):
            self._link(directory, name, more[0], moved=kind == "rename")

    def _link(self, directory: Directory, name: str, target: str, *, moved: bool) -> None:
        parent_path, new = os.path.split(target)
        file = directory.now[name]
        other = self.directories[parent_path]
        if other is directory:
            other.change(**{new: file, **({name: None} if moved else {})})
            return
        other.change(**{new: file})
        if moved:
            directory.change(**{name: None})

    def cut_power(self, target: Path, rng: random.Random) -> None:
        """Write one possible result of a power cut to `target`."""
        self._write_survivors(str(self.root), target, rng)

    def _write_survivors(self, source: str, target: Path, rng: random.Random) -> None:
        target.mkdir(exist_ok=True)
        directory = self.directories[source]
        names = dict(directory.synced_entries)
        survival_rate = rng.choice((0.0, 0.5, 1.0))
        for change in directory.unsynced:
            if rng.random() < survival_rate:
                apply(names, change)
        for name, file in names.items():
            if file == self.DIRECTORY:
                self._write_survivors(f"{source}/{name}", target / name, rng)
            else:
                (target / name).write_bytes(self._content(file, rng))

    def _content(self, file: int, rng: random.Random) -> bytes:
        if self.synced[file] == self.written[file]:
            return self.synced[file]
        return rng.choice((self.synced[file], self.written[file], self.written[file][:7]))
