"""Locks on a store's files that stay when other code of this process closes those files.

SQLite locks with POSIX locks. A process loses all of its POSIX locks on a file as soon as anything in it
closes that file: Python's `sqlite3` after a query, or a plain `open(path).read()`. Other processes then take
the store for one that nobody has open. They delete its log, or write at the same time, and answered work is
lost.

So each process also holds open file description locks, which last until their own descriptor is closed:

- a shared lock on what SQLite locks before it deletes the log, and before it makes the `-shm` file anew;
- an exclusive lock while it writes, and one while it moves the log into the store's file. SQLite does not
  know these two; every Tessera process takes them.
- a shared lock on a byte that stands for the `-shm` file. A store that is open under two names has two of
  those.

A reader's mark in the log can be lost as well. `LogPlace` tells a look whether that has done harm.

Why: docs/decisions/sqlite.md#locks-that-survive-a-closed-file
"""

from __future__ import annotations

import errno
import fcntl
import mmap
import os
import struct
import threading
import zlib
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from typing import Final

import apsw
from msgspec import Struct

from tessera.core.errors import Unavailable
from tessera.core.limits import BUSY_SECONDS_MAX
from tessera.storage.store_files import identity, told

OPEN_ELSEWHERE: Final = (
    "the store is open under another name: a hard link, its file mounted alone into a container, or its "
    "-shm file was replaced"
)
MOVES: Final = "another process moves the store's log into its file: try again"
_SET: Final[int | None] = getattr(fcntl, "F_OFD_SETLK", None)  # macOS has none
_GET: Final[int | None] = getattr(fcntl, "F_OFD_GETLK", None)
# Where SQLite's own locks are (its file format, "locking").
_OPEN: Final = (0x4000_0002, 510)  # of the store's file: shared by whoever has it open
_INDEX: Final = (128, 1)  # of the -shm file: the same
# Ours are on the store's file, far beyond any byte that SQLite locks or writes.
_WRITING: Final = (1 << 62, 1)
_MOVING: Final = ((1 << 62) + 1, 1)
NAMES: Final = range(1 << 61, (1 << 61) + (1 << 32))  # a byte for each -shm file that there may be
_FLOCK: Final = struct.Struct("hhqqi0q")  # type, whence, start, length, process
_TAKE: Final = _FLOCK.pack(fcntl.F_WRLCK, os.SEEK_SET, *_WRITING, 0)
_LEAVE: Final = _FLOCK.pack(fcntl.F_UNLCK, os.SEEK_SET, *_WRITING, 0)
_HEADER: Final = struct.Struct("16xI12x4s60xI28xI4x")  # of the -shm file
_MARKS: Final = struct.Struct("4I")  # of readers, in the same header
_IS_LOGGED: Final = b"\x02\x02"  # at byte 18 of a SQLite file that has a write-ahead log


class LogPlace(Struct, frozen=True):
    """How far the write-ahead log is, as the header of the -shm file tells it."""

    frames: int  # committed
    beginnings: int  # rises by one each time that the log starts again
    moved: int  # frames that are in the store's file
    moving: int  # frames that are there, or may be: a checkpoint is at it

    def holds(self, later: LogPlace) -> bool:
        """Whether a look that began here has seen one state of the store, if the log is `later` at its end.
        Nothing committed after its beginning may have been moved into the file. The log may have started
        again only if the look needed none of it.
        """
        if later.beginnings == self.beginnings:
            return later.moving <= self.frames
        started_again = (later.beginnings - self.beginnings) % (1 << 32) == 1
        return started_again and self.moved == self.frames and later.moving == 0


def is_marked(header: bytes) -> bool:
    """Whether the next reader finds a mark for the log's end, and so writes nothing to the -shm file."""
    frames, _, moved, _ = _HEADER.unpack(header)
    return moved == frames or frames in _MARKS.unpack_from(header, 104)


def place(header: bytes) -> LogPlace:
    """What the header of a -shm file says."""
    frames, beginnings, moved, moving = _HEADER.unpack(header)
    return LogPlace(frames, int.from_bytes(beginnings, "big"), moved, moving)


class Writing:
    """The right to write, for one process at a time. SQLite itself keeps this process's connections apart, so
    any of them may hold it together.
    """

    def __init__(self, file: int) -> None:
        self._file = file
        self._gate = threading.Lock()
        self._holders: set[object] = set()

    def take(self, holder: object, patience_ms: int) -> bool:
        """Take it for a connection; False if another process has kept it for so long."""
        while True:
            with self._gate:
                if self._holders or _ask(_SET, self._file, _TAKE):
                    self._holders.add(holder)
                    return True
            if patience_ms <= 0:
                return False
            apsw.sleep(1)  # as SQLite waits for its own
            patience_ms -= 1

    def leave(self, holder: object) -> None:
        """Give it back. Doing so again does no harm: an interrupt may have cut it off."""
        with self._gate:
            self._holders.discard(holder)
            if not self._holders:
                _ask(_SET, self._file, _LEAVE)


class Moving:
    """The right to move the log into the file, for one thread of one process at a time."""

    def __init__(self, file: int) -> None:
        self._file = file
        self._gate = threading.Lock()

    def take(self, patience_ms: int = 0) -> bool:
        """Take it; False if somebody else has kept it for so long."""
        while True:
            if self._gate.acquire(blocking=False):
                if _lock(self._file, fcntl.F_WRLCK, _MOVING):
                    return True
                self._gate.release()
            if patience_ms <= 0:
                return False
            apsw.sleep(1)
            patience_ms -= 1

    def leave(self) -> None:
        """Give it back."""
        _lock(self._file, fcntl.F_UNLCK, _MOVING)
        self._gate.release()


class LastingLocks:
    """What this process holds on the files of one store, for all of its connections."""

    def __init__(self, path: str) -> None:
        """To be made before a connection is: from here on nobody deletes the log."""
        self.users = 0
        self.path = path
        self.index: int | None = None
        self.writes_index = True  # SQLite does: it may
        self._header: mmap.mmap | None = None
        self._store = opened(path)
        self.writing, self.moving = Writing(self._store), Moving(self._store)
        try:
            _lock(self._store, fcntl.F_RDLCK, _OPEN)
            self._refuse_other_names()
        except BaseException:
            os.close(self._store)
            raise

    def join(self) -> None:
        """Once a connection is open, and the -shm file there."""
        with _gate:
            if self.index is None:
                self.index = opened(f"{self.path}-shm")
                self.writes_index = fcntl.fcntl(self.index, fcntl.F_GETFL) & os.O_ACCMODE == os.O_RDWR
                self._header = mmap.mmap(self.index, _HEADER.size, access=mmap.ACCESS_READ)
                _lock(self.index, fcntl.F_RDLCK, _INDEX)
                _lock(self._store, fcntl.F_RDLCK, (name_byte(self.path), 1))
            self._refuse_other_names()

    def fileno(self) -> int:
        """A descriptor of the store's file. To open and close another one would drop SQLite's locks."""
        return self._store

    def header(self) -> bytes:
        """The header of the -shm file, of which `place` makes sense."""
        assert self._header is not None
        return self._header[:]

    def close(self, last: apsw.Connection | None = None) -> None:
        """Close the last connection, then the files, which drops SQLite's own locks as well. SQLite tidies up
        what nobody else has open, and takes our locks for somebody else's. So its own are made good, if they
        were lost, and ours dropped first. They are dropped one by one, for a child that is just being started
        may still have the descriptors.
        """
        for file, span in ((self._store, _OPEN), (self.index, _INDEX)):
            if file is not None:
                with suppress(OSError):
                    fcntl.lockf(file, fcntl.LOCK_SH | fcntl.LOCK_NB, span[1], span[0])
                _lock(file, fcntl.F_UNLCK, (0, 0))
        if last is not None:
            last.close()
        self.forget()

    def forget(self) -> None:
        """Close the files and leave the locks to whoever else has them."""
        if self._header is not None:
            self._header.close()
        if self.index is not None:
            os.close(self.index)
        os.close(self._store)

    def _refuse_other_names(self) -> None:
        while True:
            own = name_byte(self.path)
            others = (NAMES.start, own - NAMES.start), (own + 1, NAMES.stop - own - 1)
            if all(not size or _is_free(self._store, (start, size)) for start, size in others):
                return
            if name_byte(self.path) == own:  # else another process has just made the -shm file
                raise OpenElsewhere


class OpenElsewhere(Unavailable):
    """The store is open under another name."""

    def __init__(self) -> None:
        super().__init__(f"{OPEN_ELSEWHERE}; use one name everywhere", definite=True)


_held: dict[tuple[int, int] | None, LastingLocks] = {}  # by the identity of the store's file
_gate = threading.Lock()


def hold(path: str, make: Callable[[], None]) -> LastingLocks:
    """This process's locks on a store, for one more engine, until `let_go`. A file that has no log yet is
    first made one that has: under these locks SQLite could not do so.
    """
    with _gate:
        locks = held(path)
        if locks is None:
            if not _has_log(path):
                make()
            locks = _held[identity(path)] = LastingLocks(path)
        elif path != locks.path and name_byte(path) != name_byte(locks.path):
            raise OpenElsewhere
        locks.users += 1
        return locks


def let_go(locks: LastingLocks, last: apsw.Connection | None) -> None:
    """Close the last connection of an engine, and the locks after it if no other engine needs them."""
    with _gate:
        locks.users -= 1
        if locks.users:
            if last is not None:
                last.close()
            return
        for store in [store for store, one in _held.items() if one is locks]:
            del _held[store]
        locks.close(last)


def held(path: str) -> LastingLocks | None:
    """What this process holds on a store, if an engine here has it open."""
    return _held.get(identity(path))


def _has_log(path: str) -> bool:
    """Whether a file is a SQLite file with a write-ahead log, which is so from its first opening on."""
    try:
        with open(path, "rb", buffering=0) as file:
            file.seek(18)
            return file.read(2) == _IS_LOGGED
    except OSError:
        return False


@contextmanager
def nothing_moves(locks: LastingLocks | None) -> Iterator[None]:
    """Meanwhile nobody moves the log into the file. For whoever reads the file though its own mark in the log
    may get lost; without locks no other connection of this process is there to lose it.
    """
    if locks is None:
        yield
        return
    if not locks.moving.take(int(BUSY_SECONDS_MAX * 1_000)):
        raise Unavailable(MOVES, definite=True)
    try:
        yield
    finally:
        locks.moving.leave()


def name_byte(path: str) -> int:
    """The byte of the store's file that stands for the -shm file beside this name of it."""
    index = identity(f"{path}-shm")
    return NAMES.start + (0 if index is None else zlib.crc32(str(index[1]).encode()))


def opened(path: str) -> int:
    """A file's descriptor, for reading if it may not be written: looks go on then."""
    with told():
        try:
            return os.open(path, os.O_RDWR)
        except OSError as error:
            if error.errno not in (errno.EACCES, errno.EPERM, errno.EROFS):
                raise
            return os.open(path, os.O_RDONLY)


def _lock(file: int, kind: int, span: tuple[int, int]) -> bool:
    """Set or drop a lock; False if somebody else's is in the way."""
    return _ask(_SET, file, _FLOCK.pack(kind, os.SEEK_SET, *span, 0)) is not None


def _is_free(file: int, span: tuple[int, int]) -> bool:
    """Whether no other process has any lock on these bytes."""
    found = _ask(_GET, file, _FLOCK.pack(fcntl.F_WRLCK, os.SEEK_SET, *span, 0))
    return found is None or _FLOCK.unpack(found)[0] == fcntl.F_UNLCK


def _ask(command: int | None, file: int, asked: bytes) -> bytes | None:
    """What the system answers; None if a lock is in the way. Without such locks all is free."""
    try:
        return fcntl.fcntl(file, command, asked) if command else _LEAVE
    except OSError as error:
        if error.errno in (errno.EAGAIN, errno.EACCES):
            return None
        if error.errno in (errno.EINVAL, errno.ENOSYS, errno.EOPNOTSUPP, errno.EBADF):
            return _LEAVE  # EBADF: the file may only be read, so SQLite refuses to write
        raise


def _forget() -> None:
    """In a forked child: the locks stay its parent's."""
    global _gate
    _gate = threading.Lock()
    while _held:
        _held.popitem()[1].forget()


os.register_at_fork(after_in_child=_forget)
