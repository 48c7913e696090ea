"""Locks on a store's files that survive when other code in this process closes those files.

SQLite uses POSIX locks. A process loses all of its POSIX locks on a file as soon as any code in it closes
that file, such as Python's `sqlite3` or a plain `open(path).read()`. Other processes then assume that the
store is unused. They delete its write-ahead log (WAL) or write concurrently, and acknowledged work is lost.

So each process also holds OFD locks (`F_OFD_SETLK`), which closing another descriptor does not release.
They do three things:

- keep SQLite in other processes from deleting the WAL or recreating the `-shm` file;
- allow only one writing process and one running checkpoint at a time;
- detect a store that is open under two paths, such as hard links.

Why: docs/decisions/sqlite.md#locks-that-survive-a-closed-file
"""

from __future__ import annotations

import errno
import fcntl
import mmap
import os
import struct
import sys
import threading
import zlib
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from typing import Final

import apsw
from msgspec import Struct

from tessera.core.errors import Unavailable
from tessera.core.limits import BUSY_SECONDS_MAX
from tessera.core.system.fork_detection import after_fork, notice_fork
from tessera.storage.store_files import identity, translate_os_errors

OPEN_ELSEWHERE: Final = (
    "the store is open under another name: a hard link, its file mounted alone into a container, or its "
    "-shm file was replaced"
)
CHECKPOINTING: Final = "another process is checkpointing the store; try again"
_IS_MACOS: Final = sys.platform == "darwin"
# F_OFD_SETLK and F_OFD_GETLK. Python lacks these names if it was built with older system headers.
_SET, _GET = (90, 92) if _IS_MACOS else (37, 36)
# The (start, length) of SQLite's own locks, as defined by its file format.
_OPEN: Final = (0x4000_0002, 510)  # in the database file: shared by every open connection
_INDEX: Final = (128, 1)  # in the -shm file: shared by every open connection
# Tessera's locks are on the database file, far beyond any byte that SQLite locks or writes.
_WRITE_BYTE: Final = (1 << 62, 1)
_CHECKPOINT_BYTE: Final = ((1 << 62) + 1, 1)
NAMES: Final = range(1 << 61, (1 << 61) + (1 << 32))  # one byte per possible -shm file
_FLOCK: Final = struct.Struct("qqihh" if _IS_MACOS else "hhqqi0q")
_HEADER: Final = struct.Struct("16xI12x4s60xI28xI4x")  # the -shm file's header
_MARKS: Final = struct.Struct("4I")  # the read marks in that header
_IS_LOGGED: Final = b"\x02\x02"  # bytes 18 and 19 of a database in WAL mode


def _flock(kind: int, span: tuple[int, int]) -> bytes:
    """Pack a `struct flock`. Its type and whence come last on macOS, and first on Linux."""
    return _FLOCK.pack(*span, 0, kind, os.SEEK_SET) if _IS_MACOS else _FLOCK.pack(kind, os.SEEK_SET, *span, 0)


_TAKE: Final = _flock(fcntl.F_WRLCK, _WRITE_BYTE)
_LEAVE: Final = _flock(fcntl.F_UNLCK, _WRITE_BYTE)


class WalPosition(Struct, frozen=True):
    """How far SQLite's write-ahead log (WAL) has been written and checkpointed."""

    frames: int  # committed frames
    restarts: int  # incremented each time the WAL restarts
    moved: int  # frames checkpointed into the database file
    moving: int  # frames that a checkpoint has copied or is copying

    def holds(self, later: WalPosition) -> bool:
        """Return True if a query's snapshot stayed intact from this WAL position until `later`.

        If a query loses its read lock, a checkpoint or a restart of the write-ahead log (WAL) can overwrite
        pages that it needs. False means that this may have happened.
        """
        if later.restarts == self.restarts:
            return later.moving <= self.frames
        restarted = (later.restarts - self.restarts) % (1 << 32) == 1
        return restarted and self.moved == self.frames and later.moving == 0


def has_read_mark(header: bytes) -> bool:
    """Return True if a new SQLite reader can start without writing to the -shm file.

    `header` is that file's header. A reader normally writes a read mark (its position in the write-ahead log)
    to the -shm file. It can skip this if a matching mark exists, or if the whole log has been checkpointed.
    """
    frames, _, moved, _ = _HEADER.unpack(header)
    return moved == frames or frames in _MARKS.unpack_from(header, 104)


def wal_position(header: bytes) -> WalPosition:
    """Parse the header of a -shm file."""
    frames, restarts, moved, moving = _HEADER.unpack(header)
    return WalPosition(frames, int.from_bytes(restarts, "big"), moved, moving)


class WriteLock:
    """A file lock that keeps other processes from writing to a SQLite store.

    All connections in this process can hold it together. SQLite itself serializes their writes.
    """

    def __init__(self, file: int) -> None:
        self._file = file
        self._mutex = threading.Lock()
        self._holders: set[object] = set()

    def take(self, holder: object, timeout_ms: int) -> bool:
        """Acquire the lock for a connection. Return False if another process holds it until the timeout."""
        while True:
            with self._mutex:
                if self._holders or _fcntl(_SET, self._file, _TAKE):
                    self._holders.add(holder)
                    return True
            if timeout_ms <= 0:
                return False
            apsw.sleep(1)  # poll, like SQLite's busy handler
            timeout_ms -= 1

    def leave(self, holder: object) -> None:
        """Release the lock. Safe to call again after an interrupt."""
        with self._mutex:
            self._holders.discard(holder)
            if not self._holders:
                _fcntl(_SET, self._file, _LEAVE)


class CheckpointLock:
    """A file lock that lets only one thread of one process checkpoint a store at a time."""

    def __init__(self, file: int) -> None:
        self._file = file
        self._mutex = threading.Lock()

    def take(self, timeout_ms: int = 0) -> bool:
        """Acquire the lock. Return False on timeout."""
        while True:
            if self._mutex.acquire(blocking=False):
                if _lock(self._file, fcntl.F_WRLCK, _CHECKPOINT_BYTE):
                    return True
                self._mutex.release()
            if timeout_ms <= 0:
                return False
            apsw.sleep(1)
            timeout_ms -= 1

    def leave(self) -> None:
        """Release the lock."""
        _lock(self._file, fcntl.F_UNLCK, _CHECKPOINT_BYTE)
        self._mutex.release()


class LastingLocks:
    """The file locks that this process holds on one store. All connections to the store share them."""

    def __init__(self, path: str) -> None:
        """Lock the store so that no process deletes its WAL. Call this before opening a connection."""
        self.users = 0
        self.path = path
        self.index: int | None = None
        self.writes_index = True  # False if the -shm file is read-only
        self._header: mmap.mmap | None = None
        self._store = opened(path)
        self.writing = WriteLock(self._store)
        self.checkpointing = CheckpointLock(self._store)
        try:
            _lock(self._store, fcntl.F_RDLCK, _OPEN)
            self._check_single_name()
        except BaseException:
            os.close(self._store)
            raise

    def join(self) -> None:
        """Take a shared lock on the store's -shm file, so that no other process recreates the file.

        Open a SQLite connection first, so that the file exists.
        """
        with _mutex:
            if self.index is None:
                self.index = opened(f"{self.path}-shm")
                self.writes_index = fcntl.fcntl(self.index, fcntl.F_GETFL) & os.O_ACCMODE == os.O_RDWR
                self._header = mmap.mmap(self.index, _HEADER.size, access=mmap.ACCESS_READ)
                _lock(self.index, fcntl.F_RDLCK, _INDEX)
                _lock(self._store, fcntl.F_RDLCK, (name_lock_offset(self.path), 1))
            self._check_single_name()

    def fileno(self) -> int:
        """Return a file descriptor of the database file.

        Use this instead of opening the file yourself. Closing any descriptor of the file would release all of
        this process's SQLite locks on it.
        """
        return self._store

    def header(self) -> bytes:
        """Return the header of the -shm file, for `wal_position` to parse."""
        assert self._header is not None
        return self._header[:]

    def close(self, last: apsw.Connection | None = None) -> None:
        """Release the store's file locks and close their file descriptors.

        `last` is this process's last SQLite connection to the store. It is closed after the locks are
        released, so that SQLite can delete the -wal and -shm files if the store is now unused.
        """
        # Retake SQLite's own POSIX locks, in case other code dropped them by closing one of the files. Then
        # release our OFD locks explicitly, because a child process may still share the descriptors.
        for file, span in ((self._store, _OPEN), (self.index, _INDEX)):
            if file is not None:
                with suppress(OSError):
                    fcntl.lockf(file, fcntl.LOCK_SH | fcntl.LOCK_NB, span[1], span[0])
                _lock(file, fcntl.F_UNLCK, (0, 0))
        if last is not None:
            last.close()
        self.forget()

    def forget(self) -> None:
        """Close the file descriptors without explicitly releasing their locks.

        A forked child calls this, so that its parent keeps the locks.
        """
        if self._header is not None:
            self._header.close()
        if self.index is not None:
            os.close(self.index)
        os.close(self._store)

    def _check_single_name(self) -> None:
        """Raise `OpenElsewhere` if another process has locked the byte of a different -shm file."""
        while True:
            offset = name_lock_offset(self.path)
            others = (NAMES.start, offset - NAMES.start), (offset + 1, NAMES.stop - offset - 1)
            if all(not size or _is_free(self._store, (start, size)) for start, size in others):
                return
            if name_lock_offset(self.path) == offset:  # otherwise another process just created the -shm file
                raise OpenElsewhere


class OpenElsewhere(Unavailable):
    """The store is already open under another file name, for example through a hard link."""

    def __init__(self) -> None:
        super().__init__(f"{OPEN_ELSEWHERE}; use one name everywhere", definite=True)


_held: dict[tuple[int, int] | None, LastingLocks] = {}  # by (device, inode) of the database file
_mutex = threading.Lock()


def hold(path: str, make: Callable[[], None]) -> LastingLocks:
    """Acquire this process's file locks on the store at `path`, or share them if they are already held.

    Call `release_locks` when done. If there is no database in WAL mode at `path` yet, `make()` is called
    first to set one up. SQLite cannot switch to WAL mode once these locks are held.
    """
    notice_fork()
    with _mutex:
        locks = held(path)
        if locks is None:
            if not _has_log(path):
                make()
            locks = _held[identity(path)] = LastingLocks(path)
        elif path != locks.path and name_lock_offset(path) != name_lock_offset(locks.path):
            raise OpenElsewhere
        locks.users += 1
        return locks


def release_locks(locks: LastingLocks, last: apsw.Connection | None) -> None:
    """Drop one reference to a store's file locks, and release them if no references remain.

    Also closes the connection `last`, if given.
    """
    with _mutex:
        locks.users -= 1
        if locks.users:
            if last is not None:
                last.close()
            return
        for store in [store for store, other in _held.items() if other is locks]:
            del _held[store]
        locks.close(last)


def held(path: str) -> LastingLocks | None:
    """Return this process's locks on a store, or None if no engine has it open."""
    notice_fork()
    return _held.get(identity(path))


def _has_log(path: str) -> bool:
    """Return True if the file is a SQLite database in WAL mode, as every store is after its first use."""
    try:
        with open(path, "rb", buffering=0) as file:
            file.seek(18)
            return file.read(2) == _IS_LOGGED
    except OSError:
        return False


@contextmanager
def block_checkpoints(locks: LastingLocks | None) -> Iterator[None]:
    """Block SQLite checkpoints in a `with` block, so that they cannot overwrite a reader's snapshot.

    SQLite's read lock is not enough: POSIX drops it as soon as any code in this process opens and closes the
    store's files. Does nothing if `locks` is None.
    """
    if locks is None:
        yield
        return
    if not locks.checkpointing.take(int(BUSY_SECONDS_MAX * 1_000)):
        raise Unavailable(CHECKPOINTING, definite=True)
    try:
        yield
    finally:
        locks.checkpointing.leave()


def name_lock_offset(path: str) -> int:
    """Return the offset of a lock byte that identifies the store's -shm file.

    Every process locks this byte of the database file. Opening a store under two names, such as hard links,
    creates two -shm files and can corrupt it. The processes then lock different bytes, which reveals the
    problem.
    """
    index = identity(f"{path}-shm")
    return NAMES.start + (0 if index is None else zlib.crc32(str(index[1]).encode()))


def opened(path: str) -> int:
    """Open one of a store's files and return its descriptor.

    Falls back to read-only mode if the file is not writable, so that queries still work.
    """
    with translate_os_errors():
        try:
            return os.open(path, os.O_RDWR)
        except OSError as error:
            if error.errno not in (errno.EACCES, errno.EPERM, errno.EROFS):
                raise
            return os.open(path, os.O_RDONLY)


def are_supported(directory: os.PathLike[str]) -> bool:
    """Return False if OFD locks have no effect in `directory`. Raise `OSError` if it is not writable."""
    from tempfile import NamedTemporaryFile  # imported lazily: only `doctor` needs it

    # Use a scratch file, because closing one of the store's files would release SQLite's locks.
    with NamedTemporaryFile(dir=directory) as first, open(first.name, "rb") as second:
        _fcntl(_SET, first.fileno(), _TAKE)
        return not _is_free(second.fileno(), _WRITE_BYTE)


def _lock(file: int, kind: int, span: tuple[int, int]) -> bool:
    """Set or release a lock. Return False if another process holds a conflicting one."""
    return _fcntl(_SET, file, _flock(kind, span)) is not None


def _is_free(file: int, span: tuple[int, int]) -> bool:
    """Return True if no other process has a lock on these bytes."""
    conflict = _fcntl(_GET, file, _flock(fcntl.F_WRLCK, span))
    return conflict is None or _FLOCK.unpack(conflict)[3 if _IS_MACOS else 0] == fcntl.F_UNLCK


def _fcntl(command: int, file: int, flock: bytes) -> bytes | None:
    """Run an `fcntl` lock command. Return None if another process holds a conflicting lock.

    If the system does not support these locks, act as if the command succeeded. `doctor` reports that.
    """
    try:
        return fcntl.fcntl(file, command, flock)
    except OSError as error:
        if error.errno in (errno.EAGAIN, errno.EACCES):
            return None
        if error.errno in (errno.EINVAL, errno.ENOSYS, errno.EOPNOTSUPP, errno.EBADF):
            return _LEAVE  # EBADF: the file is read-only, so SQLite cannot write either
        raise


def _forget() -> None:
    """In a forked child, close the store files inherited from the parent, without unlocking them."""
    global _mutex
    _mutex = threading.Lock()
    while _held:
        _held.popitem()[1].forget()


after_fork(_forget)
