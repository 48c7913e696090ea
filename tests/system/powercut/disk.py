"""Record writes, syncs and acknowledgements in order, so that a power cut can be simulated at any point.

SQLite runs on a pass-through VFS that records each call. After a simulated cut, a file keeps everything
written before the start of its last completed sync, plus a random subset of the sectors written later.
"""

from __future__ import annotations

import fcntl
import os
import random
import sys
import threading
from collections import defaultdict
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import apsw

SECTOR = 512


@dataclass
class Entry:
    """One recorded write, truncation, completed sync or acknowledgement."""

    kind: str
    file: str = ""
    offset: int = 0
    data: bytes = b""
    start: int = 0  # for a sync, the trace position at which it began
    response: Any = None


@dataclass
class DiskTrace:
    """A thread-safe, ordered record of disk activity and acknowledgements."""

    entries: list[Entry] = field(default_factory=list)
    lock: threading.Lock = field(default_factory=threading.Lock)

    def append(self, entry: Entry) -> int:
        """Append an entry and return its position."""
        with self.lock:
            self.entries.append(entry)
            return len(self.entries) - 1

    def acknowledge(self, response: Any) -> None:
        """Record that a caller received a response, whose effects must survive any later cut."""
        self.append(Entry("ack", response=response))

    def synced(self, file: str, start: int) -> None:
        """Record the completion of a sync that began at position `start`."""
        self.append(Entry("sync", file, start=start))

    def syncs(self) -> list[int]:
        """Return the positions of the completed syncs."""
        return [position for position, entry in enumerate(self.entries) if entry.kind == "sync"]

    def acknowledged(self, cut: int) -> list[Any]:
        """Return the responses that were acknowledged before position `cut`."""
        return [entry.response for entry in self.entries[:cut] if entry.kind == "ack"]

    def write_files_at_cut(self, cut: int, directory: Path, rng: random.Random) -> None:
        """Write each file into `directory` as a power cut at position `cut` could leave it."""
        safe: dict[str, int] = defaultdict(int)
        for entry in self.entries[:cut]:
            if entry.kind == "sync":
                safe[entry.file] = max(safe[entry.file], entry.start)
        files: dict[str, bytearray] = defaultdict(bytearray)
        for position, entry in enumerate(self.entries[:cut]):
            if entry.kind == "write":
                self._write(files[entry.file], entry, None if position < safe[entry.file] else rng)
            elif entry.kind == "truncate" and (position < safe[entry.file] or rng.random() < 0.5):
                del files[entry.file][entry.offset :]
        for name, content in files.items():
            (directory / Path(name).name).write_bytes(bytes(content))

    def _write(self, content: bytearray, entry: Entry, rng: random.Random | None) -> None:
        """Apply a write in full or, if `rng` is given, a random subset of its sectors."""
        end = entry.offset + len(entry.data)
        survival_rate = 1.0 if rng is None else rng.choice((0.0, 0.5, 1.0))
        if survival_rate and len(content) < end:
            content.extend(bytes(end - len(content)))
        if rng is None:
            content[entry.offset : end] = entry.data
            return
        for start in range(0, len(entry.data), SECTOR):
            if rng.random() < survival_rate:
                piece = entry.data[start : start + SECTOR]
                content[entry.offset + start : entry.offset + start + len(piece)] = piece


class RecordingFile(apsw.VFSFile):
    """A file whose writes, truncations and syncs are recorded."""

    def __init__(self, trace: DiskTrace, name: Any, flags: list[int]) -> None:
        super().__init__("unix", name, flags)
        self.trace = trace
        self.name = str(name.filename() if isinstance(name, apsw.URIFilename) else name)

    def xWrite(self, data: bytes, offset: int) -> None:  # noqa: N802 - SQLite's name
        """Write and record the write."""
        super().xWrite(data, offset)
        self.trace.append(Entry("write", self.name, offset, bytes(data)))

    def xTruncate(self, size: int) -> None:  # noqa: N802
        """Truncate and record the truncation."""
        super().xTruncate(size)
        self.trace.append(Entry("truncate", self.name, size))

    def xSync(self, flags: int) -> None:  # noqa: N802
        """Sync and record when the sync began."""
        start = len(self.trace.entries)
        super().xSync(flags)
        self.trace.synced(self.name, start)


class RecordingVFS(apsw.VFS):
    """A recording wrapper around the `unix` VFS that registers itself as SQLite's default."""

    def __init__(self, trace: DiskTrace) -> None:
        self.trace = trace
        super().__init__(f"recording-{id(trace)}", "unix", makedefault=True)

    def xOpen(self, name: Any, flags: list[int]) -> apsw.VFSFile:  # noqa: N802
        """Open a file. Only the database and its write-ahead log are recorded."""
        kinds = apsw.SQLITE_OPEN_MAIN_DB | apsw.SQLITE_OPEN_WAL
        if name is not None and flags[0] & kinds:
            return RecordingFile(self.trace, name, flags)
        return apsw.VFSFile("unix", name, flags)

    def fdatasync(self, handle: int) -> None:
        """Sync and record the sync. Replaces Tessera's own `fdatasync` of the write-ahead log."""
        start = len(self.trace.entries)
        os.fsync(handle)
        self.trace.synced(_path_of(handle), start)


def _path_of(handle: int) -> str:
    if sys.platform == "darwin":
        return os.fsdecode(fcntl.fcntl(handle, fcntl.F_GETPATH, bytes(1024)).rstrip(b"\0"))
    return os.readlink(f"/proc/self/fd/{handle}")
