"""Removes the remains of deleted data from a store's file and its write-ahead log (WAL).

`secure_delete` overwrites a row when it is deleted. It misses the copies that SQLite leaves behind when it
moves rows between pages, rows deleted while it was off, the words in full-text indexes, and old pages in the
WAL. So a purge merges the indexes, rewrites the file from its live rows, and empties the WAL. Each step is
atomic, and other writers get a turn between them.

Why: docs/decisions/sqlite.md#erasing-rewrites-the-file
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

import apsw

from tessera.core.errors import Unavailable
from tessera.core.limits import BUSY_SECONDS_MAX
from tessera.core.retries import retried
from tessera.core.system import disk_writes
from tessera.storage.sqlite.connection import HELD, connect, translate_error
from tessera.storage.sqlite.lasting_locks import LastingLocks, block_checkpoints, hold, release_locks
from tessera.storage.store_files import translate_os_errors

_LOCK_WAIT_MS: Final = int(BUSY_SECONDS_MAX * 1_000)
_READER_WAIT_MS: Final = 100  # writers are blocked during this wait
_TURN_MS: Final = 5  # waiting writers poll every millisecond
TRUNCATE_ATTEMPTS: Final = 25
_FULL_TEXT_INDEXES: Final = "select name from sqlite_schema where sql like 'create virtual table % fts5%'"


def purge(path: str, bytes_max: int | None) -> None:
    """Purge a store that this process has open, or raise `Unavailable` with the reason.

    If the store holds more than `bytes_max`, this only empties the WAL, and then raises.
    """
    locks = hold(path, lambda: connect(path).close())
    connection = None
    try:
        connection = connect(path)
        connection.execute("pragma wal_autocheckpoint = 0")  # a checkpoint needs its lock
        if bytes_max is None:  # the rewrite's temporary copy of the store may not fit in memory
            connection.execute("pragma temp_store = file")
        _empty_wal(connection, locks)  # if a reader prevents this, a rewrite would only fill the disk
        _check_size(connection, bytes_max)
        _rewrite(connection, locks)
        _empty_wal(connection, locks)
    except apsw.Error as error:
        raise translate_error(error) from error
    finally:
        release_locks(locks, connection)


def _check_size(connection: apsw.Connection, bytes_max: int | None) -> None:
    pages = connection.pragma("page_count") - connection.pragma("freelist_count")
    size = pages * connection.pragma("page_size")
    if bytes_max is not None and size > bytes_max:
        raise Unavailable(f"rewriting its {size >> 20} MiB would hold up other writers", definite=True)


def _rewrite(connection: apsw.Connection, locks: LastingLocks) -> None:
    for (index,) in connection.execute(_FULL_TEXT_INDEXES).fetchall():
        with _writing(connection, locks, _LOCK_WAIT_MS):
            connection.execute(f"insert into {index} ({index}) values ('optimize')")  # noqa: S608
    with block_checkpoints(locks):  # otherwise the next writer would copy the whole store from the WAL
        with _writing(connection, locks, _LOCK_WAIT_MS):
            connection.execute("vacuum")
        connection.wal_checkpoint(mode=apsw.SQLITE_CHECKPOINT_PASSIVE)


def _empty_wal(connection: apsw.Connection, locks: LastingLocks) -> None:
    try:
        retried(
            lambda: _truncate_wal(connection, locks),
            apsw.BusyError,
            gives_up=lambda tries: tries >= TRUNCATE_ATTEMPTS,
            pause=lambda: apsw.sleep(_READER_WAIT_MS),
        )
    except apsw.BusyError:
        raise Unavailable(
            "a long read, such as a backup, is still using the write-ahead log", definite=True
        ) from None


def _truncate_wal(connection: apsw.Connection, locks: LastingLocks) -> None:
    with block_checkpoints(locks):
        connection.wal_checkpoint(mode=apsw.SQLITE_CHECKPOINT_PASSIVE)  # copies without blocking writers
        with _writing(connection, locks, _READER_WAIT_MS):
            connection.wal_checkpoint(mode=apsw.SQLITE_CHECKPOINT_TRUNCATE)
    with translate_os_errors(), open(connection.filename_wal, "rb") as wal:  # no locks are held on this file
        disk_writes.fsync(wal.fileno())


@contextmanager
def _writing(connection: apsw.Connection, locks: LastingLocks, wait_ms: int) -> Iterator[None]:
    """Keep other processes from writing, and let `connection` wait `wait_ms` for SQLite's own locks."""

    def poll(waited_ms: int) -> bool:  # SQLite's handler backs off, and would lose to a busy writer
        apsw.sleep(1)
        return waited_ms < wait_ms

    connection.set_busy_handler(poll)
    try:
        if not locks.writing.take(connection, _LOCK_WAIT_MS):
            raise Unavailable(HELD, definite=True)
        yield
    finally:
        locks.writing.leave(connection)
    apsw.sleep(_TURN_MS)
