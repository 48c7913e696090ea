"""Moves the write-ahead log into the database file: in a service a thread does, on a connection of its own,
so that no verb waits for it; without one, whoever commits.

A passive checkpoint copies what no reader needs any more and holds up nobody. The log's file is only used
from its start again once all of it is copied and no reader looks at it; when it has grown long, the thread
asks for that, and writers stand in line for the few milliseconds it takes. Cut short is the file only when
readers have let it grow far beyond: that takes ten times as long, and room that it has is room to write over.

Why: docs/decisions/sqlite.md#when-the-log-moves
"""

from __future__ import annotations

import os
import threading

import apsw

from tessera.core import disk_sync
from tessera.core.limits import (
    CHECKPOINT_BYTES,
    CHECKPOINT_COMMITS,
    CHECKPOINT_PAGES,
    CHECKPOINT_SECONDS,
    LAG_PAGES_MAX,
    RESTART_PAGES,
    WAL_BYTES_LARGE,
)
from tessera.core.loggers import logger
from tessera.storage.disk_state import trouble
from tessera.storage.sqlite.connection import connect
from tessera.storage.sqlite.lasting_locks import Moving, hold, is_marked, let_go
from tessera.storage.sqlite.wal import die
from tessera.storage.store_files import StoreFiles

log = logger("tessera.storage")
# So long are readers waited for, and writers with them; then it is tried again next time.
_RESTART_WAIT_MS = 10
_TRUNCATE_WAIT_MS = 100
_CATCH_UPS = 2
_RESTS_MAX = 16  # rounds


class AfterCommits:
    """Moves the log after a commit of a connection, when it has grown long, or many small commits have
    written the same pages to it over and over: a log that is short stays in the caches, and what is written
    over is synced sooner than what makes a file longer.
    """

    def __init__(self, connection: apsw.Connection, moving: Moving) -> None:
        self._commits = 0
        self._moving = moving
        connection.set_wal_hook(self._logged)

    def _logged(self, connection: apsw.Connection, _database: str, pages: int) -> int:
        self._commits += 1
        due = pages >= CHECKPOINT_PAGES or self._commits >= CHECKPOINT_COMMITS
        if due and self._moving.take():
            self._commits = 0
            try:
                connection.wal_checkpoint(mode=apsw.SQLITE_CHECKPOINT_PASSIVE)
            except apsw.BusyError:
                pass  # another process is at it
            except apsw.Error as error:  # the commit stands, and the next time comes
                log.warning("the write-ahead log could not be checkpointed: %s", error)
            finally:
                self._moving.leave()
        return apsw.SQLITE_OK


class Checkpointer:
    """A thread that keeps the log short, and ends the process when the store's files are taken away."""

    def __init__(self, path: str) -> None:
        self._path = path
        self._wal = f"{path}-wal"
        self._locks = hold(path, lambda: connect(path).close())
        self._connection = connect(path)
        self._locks.join()
        self._files = StoreFiles(path)
        self._rests = 0  # so many rounds are still let go by,
        self._vain = 0  # of so many after the last try that was in vain
        self._restarted = 0  # how long the log was when it was last to start again, in pages
        self._stop = threading.Event()
        self._thread = threading.Thread(target=self._run, name="tessera-checkpoint", daemon=True)
        self._thread.start()

    def close(self) -> None:
        """Stop after the checkpoint under way."""
        self._stop.set()
        self._thread.join()
        let_go(self._locks, self._connection)

    def _run(self) -> None:
        while not self._stop.wait(CHECKPOINT_SECONDS):
            try:
                if self._files.are_lost():
                    die("the store's file, or what is beside it, was removed or replaced while it was served")
                if self._is_read_only():
                    continue
                if self._locks.moving.take():
                    try:
                        self._checkpoint(os.stat(self._wal).st_size)
                    finally:
                        self._locks.moving.leave()
            except apsw.BusyError:
                continue  # readers or another process: next time
            except (apsw.Error, OSError) as error:
                if getattr(error, "extendedresult", None) == apsw.SQLITE_IOERR_FSYNC:
                    self._sync_failed()
                log.warning("the write-ahead log could not be checkpointed: %s", error)

    def _is_read_only(self) -> bool:
        """Whether the disk takes nothing any more. As long as it does the log's end has a reader's mark: then
        looks can go on when the next one could write none.
        """
        assert self._locks.index is not None
        if trouble(self._path, self._locks.index) is not None:
            return True
        if not is_marked(self._locks.header()):
            self._connection.execute("pragma schema_version").fetchall()
        return False

    def _checkpoint(self, size: int) -> None:
        if size < CHECKPOINT_BYTES:
            return
        pages, copied = self._connection.wal_checkpoint(mode=apsw.SQLITE_CHECKPOINT_PASSIVE)
        if self._rests:
            self._rests -= 1
        elif pages - copied > LAG_PAGES_MAX:
            return  # somebody looks at what is old: writers would wait for that one in vain
        elif size >= WAL_BYTES_LARGE:
            self._start_again(apsw.SQLITE_CHECKPOINT_TRUNCATE, _TRUNCATE_WAIT_MS)
        elif pages >= RESTART_PAGES and pages != self._restarted:
            self._start_again(apsw.SQLITE_CHECKPOINT_RESTART, _RESTART_WAIT_MS)

    def _catch_up(self) -> None:
        """Leave little to do for the moment in which writers wait. SQLite syncs the file only in a checkpoint
        that reaches the log's end, and beside a busy writer no passive one does.
        """
        for _ in range(_CATCH_UPS):
            try:
                disk_sync.fdatasync(self._locks.fileno())
            except OSError:
                self._sync_failed()
                raise
            self._connection.wal_checkpoint(mode=apsw.SQLITE_CHECKPOINT_PASSIVE)

    def _sync_failed(self) -> None:
        """The kernel may have dropped pages that count as copied, and the next sync would not say so. The log
        must not start again then. On a disk that has turned read-only it cannot.
        """
        assert self._locks.index is not None
        if trouble(self._path, self._locks.index) is None:
            die("the store's file could not be synced; its write-ahead log has all that was answered")

    def _start_again(self, mode: int, wait_ms: int) -> None:
        """Let the log start again. Each time that a reader is in the way twice as many rounds are let go by,
        for writers have waited as well.
        """
        self._catch_up()
        self._connection.set_busy_timeout(wait_ms)
        try:
            if not self._locks.writing.take(self, wait_ms):
                raise apsw.BusyError("another process writes")
            self._restarted, _ = self._connection.wal_checkpoint(mode=mode)
        except apsw.BusyError:
            self._rests = self._vain = min(2 * self._vain or 1, _RESTS_MAX)
        else:
            self._vain = 0
        finally:
            self._locks.writing.leave(self)
