"""Syncs SQLite's write-ahead log (WAL) to disk, and copies it into the database file.

A commit does not sync the disk. Instead, each commit gets a number. A caller that needs durability waits
until a sync has covered that number, and one sync covers all earlier commits.

Data written by another process might not be on disk yet. A caller that reads such data gives that commit a
number too, and waits in the same way.

Copying the WAL into the database file is called a checkpoint. In the library and CLI, the committing thread
runs one once the WAL is large or holds many commits (`AfterCommits`).

The service checkpoints in a background thread, so that no operation waits (`Checkpointer`). These checkpoints
block no other connection, but under constant load the WAL keeps growing. When it gets long, the thread blocks
writers for a few milliseconds and makes SQLite restart the WAL from the beginning. The file is truncated only
if it is very large, because that takes ten times as long.
"""

from __future__ import annotations

import errno
import os
import threading
from pathlib import Path
from typing import Final

import apsw

from tessera.core.errors import Unavailable
from tessera.core.limits import CHECKPOINT_PAGES, WAL_BYTES_LARGE
from tessera.core.loggers import logger
from tessera.core.runtime import Runtime
from tessera.core.system import disk_writes
from tessera.storage.disk_checks import write_problem
from tessera.storage.metrics import EngineMetrics
from tessera.storage.sqlite.connection import connect
from tessera.storage.sqlite.lasting_locks import CheckpointLock, has_read_mark, hold, opened, release_locks
from tessera.storage.store_files import StoreFiles

log = logger("tessera.storage")
SYNC_FAILED = 74  # process exit code (EX_IOERR)
fdatasync = disk_writes.fdatasync  # a module attribute, so that tests can replace it
CHECKPOINT_COMMITS: Final = 200  # checkpoint after this many commits, which probably rewrote the same pages
CHECKPOINT_BYTES: Final = 4 << 20  # log size at which the service's background thread runs a checkpoint
CHECKPOINT_SECONDS: Final = 0.25
RESTART_PAGES: Final = 4_000  # restart the write-ahead log at this size, briefly blocking writers
LAG_PAGES_MAX: Final = 1_000  # do not restart or truncate the log if readers hold back more pages than this
# How long a checkpoint waits for readers, blocking writers, before it gives up until a later round.
_RESTART_WAIT_MS = 10
_TRUNCATE_WAIT_MS = 100
_CATCH_UPS = 2
_BACKOFF_ROUNDS_MAX = 16  # the longest backoff, in rounds


class Wal:
    """The write-ahead log file. It numbers each commit and remembers which commits are already on disk."""

    def __init__(self, path: str, runtime: Runtime) -> None:
        """Open the WAL of an open store, and sync its directory so that the file's name is durable."""
        self._fd: int | None = opened(f"{path}-wal")
        self._crash_point = runtime.crash_point
        self._elapsed_us = runtime.elapsed_us
        self.meter = EngineMetrics(path)
        self._lock = threading.Lock()
        self._numbering = threading.Lock()  # separate, so that numbering never waits for a sync
        self.committed = 0
        self.synced = 0
        try:
            disk_writes.sync_directory(Path(path).parent)
        except OSError as error:
            if error.errno != errno.EROFS:  # a read-only file system has nothing to sync
                raise

    def commit(self) -> int:
        """Assign the next sequence number to a new commit by this or another process, and return it.

        Pass the number to `wait_for_sync()` to wait until that commit is on disk.
        """
        with self._numbering:
            self.committed += 1
            return self.committed

    def wait_for_sync(self, number: int) -> None:
        """Wait until commit `number` is on disk. Concurrent callers share a sync."""
        if self.synced >= number:
            return
        with self._lock:
            if self.synced < number:
                if self._fd is None:
                    raise Unavailable("the store is closed")
                target = self.committed
                self._sync()
                self.synced = target

    def close(self) -> None:
        """Sync all commits, then close the file.

        After that sync, no waiting thread needs the file descriptor, so it is safe to close.
        """
        self.wait_for_sync(self.committed)
        with self._lock:
            if self._fd is not None:
                os.close(self._fd)
                self._fd = None

    def _sync(self) -> None:
        assert self._fd is not None
        start_us = self._elapsed_us()
        try:
            fdatasync(self._fd)
        except OSError:
            exit_process("could not sync the write-ahead log, so the state on disk is unknown")
        self.meter.synced(self._elapsed_us() - start_us)
        self._crash_point("commit.synced")


class AfterCommits:
    """A commit hook that runs a checkpoint when the write-ahead log (WAL) is long or has many commits.

    After a checkpoint, SQLite reuses the WAL from the beginning. That keeps the file small, which makes
    writing faster.
    """

    def __init__(self, connection: apsw.Connection, lock: CheckpointLock) -> None:
        self.is_deferred = False  # leave a due checkpoint to a later commit, whose thread may wait
        self.is_due = False
        self._commits = 0
        self._lock = lock
        connection.set_wal_hook(self._on_commit)

    def _on_commit(self, connection: apsw.Connection, _database: str, pages: int) -> int:
        self._commits += 1
        self.is_due = pages >= CHECKPOINT_PAGES or self._commits >= CHECKPOINT_COMMITS
        if self.is_due and not self.is_deferred and self._lock.take():
            self._commits = 0
            self.is_due = False
            try:
                connection.wal_checkpoint(mode=apsw.SQLITE_CHECKPOINT_PASSIVE)
            except apsw.BusyError:
                pass  # another process is checkpointing
            except apsw.Error as error:  # the commit succeeded; a later one retries the checkpoint
                log.warning("the write-ahead log could not be checkpointed: %s", error)
            finally:
                self._lock.leave()
        return apsw.SQLITE_OK


class Checkpointer:
    """A background thread that checkpoints SQLite's write-ahead log (WAL) to keep it short.

    It exits the process if the store's files are removed or replaced, because further writes would be lost.
    """

    def __init__(self, path: str) -> None:
        self._path = path
        self._wal = f"{path}-wal"
        self._locks = hold(path, lambda: connect(path).close())
        self._connection = connect(path)
        self._locks.join()
        self._files = StoreFiles(path)
        self._rounds_to_skip = 0  # rounds left to skip
        self._backoff = 0  # rounds skipped after the last failed restart
        self._restarted = 0  # the WAL's length in pages at the last restart
        self._stop = threading.Event()
        self._thread = threading.Thread(target=self._run, name="tessera-checkpoint", daemon=True)
        self._thread.start()

    def close(self) -> None:
        """Stop the thread after its current checkpoint."""
        self._stop.set()
        self._thread.join()
        release_locks(self._locks, self._connection)

    def _run(self) -> None:
        while not self._stop.wait(CHECKPOINT_SECONDS):
            try:
                if self._files.are_replaced():
                    exit_process(
                        "the store's database, -wal or -shm file was removed or replaced while in use"
                    )
                if self._is_read_only():
                    continue
                if self._locks.checkpointing.take():
                    try:
                        self._checkpoint(os.stat(self._wal).st_size)
                    finally:
                        self._locks.checkpointing.leave()
            except apsw.BusyError:
                continue  # blocked by readers or another process; retry next round
            except (apsw.Error, OSError) as error:
                if getattr(error, "extendedresult", None) == apsw.SQLITE_IOERR_FSYNC:
                    self._sync_failed()
                log.warning("the write-ahead log could not be checkpointed: %s", error)

    def _is_read_only(self) -> bool:
        """Return True if the disk no longer accepts writes."""
        assert self._locks.index is not None
        if write_problem(self._path, self._locks.index) is not None:
            return True
        # A reader must write to the -shm file unless a current read mark is there. Run a query to leave
        # one, so that reads still work if the disk turns read-only later.
        if not has_read_mark(self._locks.header()):
            self._connection.execute("pragma schema_version").fetchall()
        return False

    def _checkpoint(self, size: int) -> None:
        if size < CHECKPOINT_BYTES:
            return
        pages, copied = self._connection.wal_checkpoint(mode=apsw.SQLITE_CHECKPOINT_PASSIVE)
        if self._rounds_to_skip:
            self._rounds_to_skip -= 1
        elif pages - copied > LAG_PAGES_MAX:
            return  # a reader holds an old snapshot, so a restart would block writers for nothing
        elif size >= WAL_BYTES_LARGE:
            self._restart_wal(apsw.SQLITE_CHECKPOINT_TRUNCATE, _TRUNCATE_WAIT_MS)
        elif pages >= RESTART_PAGES and pages != self._restarted:
            self._restart_wal(apsw.SQLITE_CHECKPOINT_RESTART, _RESTART_WAIT_MS)

    def _catch_up(self) -> None:
        """Checkpoint and sync most of the write-ahead log (WAL), without blocking writers.

        Call this just before restarting the WAL. A restart blocks writers, and is quicker if little is left
        to copy.
        """
        for _ in range(_CATCH_UPS):
            try:
                disk_writes.fdatasync(self._locks.fileno())
            except OSError:
                self._sync_failed()
                raise
            self._connection.wal_checkpoint(mode=apsw.SQLITE_CHECKPOINT_PASSIVE)

    def _sync_failed(self) -> None:
        """Exit the process after a failed sync of the database file, unless the disk has become read-only.

        After a failed sync, the write-ahead log (WAL) may hold the only copy of some pages. SQLite considers
        those pages saved, so it would reuse the WAL and destroy them. That cannot happen on a read-only disk.
        """
        assert self._locks.index is not None
        if write_problem(self._path, self._locks.index) is None:
            exit_process(
                "could not sync the store's file; all acknowledged writes are in its write-ahead log"
            )

    def _restart_wal(self, mode: int, wait_ms: int) -> None:
        """Run a checkpoint that makes SQLite reuse the WAL from the beginning.

        A reader can make this fail. Each attempt blocks writers, so the pause before the next attempt doubles
        after each failure.
        """
        self._catch_up()
        self._connection.set_busy_timeout(wait_ms)
        try:
            if not self._locks.writing.take(self, wait_ms):
                raise apsw.BusyError("cannot restart the write-ahead log: another process is writing")
            self._restarted, _ = self._connection.wal_checkpoint(mode=mode)
        except apsw.BusyError:
            self._rounds_to_skip = self._backoff = min(max(1, 2 * self._backoff), _BACKOFF_ROUNDS_MAX)
        else:
            self._backoff = 0
        finally:
            self._locks.writing.leave(self)


def exit_process(reason: str) -> None:
    """Log `reason` and exit the process immediately.

    Use this after a failure that leaves the state on disk unknown until the store is reopened.
    """
    log.critical("%s; exiting", reason)
    os._exit(SYNC_FAILED)
