"""Record writes, syncs and acknowledgements in order, so that a power cut can be simulated at any point.

SQLite runs on a pass-through VFS that records each call. After a simulated cut, a file keeps everything
written before the start of its last completed sync, plus a random subset of the sectors written later.
"""

from __future__ import annotations

import os
import random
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

    what: str
    file: str = ""
    offset: int = 0
    data: bytes = b""
    start: int = 0  # for a sync, the trace position at which it began
    answer: Any = None


@dataclass
class Story:
    """A thread-safe, ordered record of disk activity and acknowledgements."""

    entries: list[Entry] = field(default_factory=list)
    lock: threading.Lock = field(default_factory=threading.Lock)

    def note(self, entry: Entry) -> int:
        """Append an entry and return its position."""
        with self.lock:
            self.entries.append(entry)
            return len(self.entries) - 1

    def answered(self, answer: Any) -> None:
        """Record that a caller received a response, whose effects must survive any later cut."""
        self.note(Entry("answer", answer=answer))

    def synced(self, file: str, start: int) -> None:
        """Record the completion of a sync that began at position `start`."""
        self.note(Entry("sync", file, start=start))

    def syncs(self) -> list[int]:
        """Return the positions of the completed syncs."""
        return [place for place, entry in enumerate(self.entries) if entry.what == "sync"]

    def answers(self, cut: int) -> list[Any]:
        """Return the responses that were acknowledged before position `cut`."""
        return [entry.answer for entry in self.entries[:cut] if entry.what == "answer"]

    def leave(self, cut: int, folder: Path, chance: random.Random) -> None:
        """Write each file into `directory` as a power cut at position `cut` could leave it."""
        safe: dict[str, int] = defaultdict(int)
        for entry in self.entries[:cut]:
            if entry.what == "sync":
                safe[entry.file] = max(safe[entry.file], entry.start)
        files: dict[str, bytearray] = defaultdict(bytearray)
        for place, entry in enumerate(self.entries[:cut]):
            if entry.what == "write":
                self._write(files[entry.file], entry, None if place < safe[entry.file] else chance)
            elif entry.what == "truncate" and (place < safe[entry.file] or chance.random() < 0.5):
                del files[entry.file][entry.offset :]
        for name, content in files.items():
            (folder / Path(name).name).write_bytes(bytes(content))

    def _write(self, content: bytearray, entry: Entry, chance: random.Random | None) -> None:
        """Apply a write in full or, if `rng` is given, a random subset of its sectors."""
        end = entry.offset + len(entry.data)
        mood = 1.0 if chance is None else chance.choice((0.0, 0.5, 1.0))
        if mood and len(content) < end:
            content.extend(bytes(end - len(content)))
        for start in range(0, len(entry.data), SECTOR):
            if chance is None or chance.random() < mood:
                piece = entry.data[start : start + SECTOR]
                content[entry.offset + start : entry.offset + start + len(piece)] = piece


class NotedFile(apsw.VFSFile):
    """A file whose writes, truncations and syncs are recorded."""

    def __init__(self, story: Story, name: Any, flags: list[int]) -> None:
        super().__init__("unix", name, flags)
        self.story = story
        self.name = str(name.filename() if isinstance(name, apsw.URIFilename) else name)

    def xWrite(self, data: bytes, offset: int) -> None:  # noqa: N802 - SQLite's name
        """Write and record the write."""
        super().xWrite(data, offset)
        self.story.note(Entry("write", self.name, offset, bytes(data)))

    def xTruncate(self, size: int) -> None:  # noqa: N802
        """Truncate and record the truncation."""
        super().xTruncate(size)
        self.story.note(Entry("truncate", self.name, size))

    def xSync(self, flags: int) -> None:  # noqa: N802
        """Sync and record when the sync began."""
        start = len(self.story.entries)
        super().xSync(flags)
        self.story.synced(self.name, start)


class NotedDisk(apsw.VFS):
    """A recording wrapper around the `unix` VFS that registers itself as SQLite's default."""

    def __init__(self, story: Story) -> None:
        self.story = story
        super().__init__(f"noted-{id(story)}", "unix", makedefault=True)

    def xOpen(self, name: Any, flags: list[int]) -> apsw.VFSFile:  # noqa: N802
        """Open a file. Only the database and its write-ahead log are recorded."""
        kinds = apsw.SQLITE_OPEN_MAIN_DB | apsw.SQLITE_OPEN_WAL
        if name is not None and flags[0] & kinds:
            return NotedFile(self.story, name, flags)
        return apsw.VFSFile("unix", name, flags)

    def fdatasync(self, handle: int) -> None:
        """Sync and record the sync. Replaces Tessera's own `fdatasync` of the write-ahead log."""
        start = len(self.story.entries)
        os.fdatasync(handle)
        self.story.synced(os.readlink(f"/proc/self/fd/{handle}"), start)
