"""Read-only connections, so that long queries do not block the writer.

A query's result is held back until the data that it read is on disk, whichever process wrote that data.
"""

from __future__ import annotations

import queue
from contextlib import suppress
from typing import Any

import apsw

from tessera.core.errors import Unavailable
from tessera.core.limits import LOST_RACES_MAX, QUERY_WAIT_SECONDS_MAX, READERS_MAX
from tessera.core.loggers import logger
from tessera.core.runtime import Runtime
from tessera.storage.port import Verb
from tessera.storage.sqlite.connection import Prepared, connect, connect_read_only, prepare, translate_error
from tessera.storage.sqlite.lasting_locks import block_checkpoints, has_read_mark, wal_position
from tessera.storage.sqlite.migrate import upgraded
from tessera.storage.sqlite.writer import Clock, Writer
from tessera.storage.transactions import ReadOnly

log = logger("tessera.storage")


class SqliteSnapshot(ReadOnly):
    """A read-only view of the store: one snapshot and one timestamp."""

    __slots__ = ("_prepared", "now", "writable")

    def __init__(self, prepared: dict[str, Prepared], now: int, *, writable: bool = True) -> None:
        self._prepared = prepared
        self.now = now
        self.writable = writable

    def one(self, name: str, /, **params: object) -> Any:
        return self._prepared[name].one(params)

    def all(self, name: str, /, **params: object) -> list[Any]:
        return self._prepared[name].all(params)


class _SnapshotLost(Exception):
    """SQLite overwrote data that a query was still reading, so the query must be rerun.

    A file lock normally prevents this. But POSIX drops all of a process's locks on a file when any code in
    the process closes that file.
    """


class Reader:
    """A read-only connection. Each query waits for the data it read to reach the disk before returning."""

    def __init__(self, path: str, writer: Writer) -> None:
        self._locks = writer.locks
        self._disk = writer.disk
        self._clock = writer.clock
        self._wal = writer.wal
        self.connection = connect(path, read_only=True)
        cursor = self.connection.cursor()
        self.execute = cursor.execute
        self.prepared = prepare(self.connection, cursor, remember=False)
        self.durable_version: int | None = None

    def read(self, query: Verb, runtime: Runtime, args: tuple[Any, ...]) -> Any:
        """Run a query in its own transaction, and return the result once the data behind it is on disk.

        Rarely, a query loses its file lock, and a SQLite checkpoint overwrites its snapshot. The query is
        then rerun with checkpoints blocked.
        """
        try:
            result, version = self._run_query(query, runtime, args)
        except _SnapshotLost:
            with block_checkpoints(self._locks):
                result, version = self._run_query(query, runtime, args)
        if version != self.durable_version and self._disk.write_problem() is None:
            # The commit may be another process's, so only a sync that starts now is sure to cover it.
            self._wal.wait_for_sync(self._wal.commit())
            self.durable_version = version
        return result

    def _run_query(self, query: Verb, runtime: Runtime, args: tuple[Any, ...]) -> tuple[Any, int]:
        """Return the query's result and the database version that it saw."""
        try:
            before, instant = self._begin()
            self._clock.advance_to(instant)
            try:
                writable = self._disk.write_problem() is None
                result = query(
                    SqliteSnapshot(self.prepared, self._clock.instant(), writable=writable), runtime, *args
                )
                version = self.execute("pragma data_version").get
            except Exception as error:
                if self._lost_snapshot(before):
                    raise _SnapshotLost from error
                raise
            if self._lost_snapshot(before):
                raise _SnapshotLost
            return result, version
        finally:
            if self.connection.in_transaction:
                self.execute("rollback")

    def _begin(self) -> tuple[bytes, int]:
        """Begin a read transaction. Return the -shm file's header and the time of the store's last write.

        After the query, compare the header with the current one to detect whether a SQLite checkpoint
        interfered.
        """
        for tries_left in reversed(range(LOST_RACES_MAX)):
            before = self._locks.header()
            if (
                self._locks.writes_index
                and not has_read_mark(before)
                and (reason := self._disk.write_problem())
            ):
                raise Unavailable(reason, definite=True)  # starting a read would write a read mark
            self.execute("begin")
            instant = self.prepared["last_instant"].one({}).value or 0
            after = self._locks.header()
            if before == after or not tries_left or wal_position(before).frames == wal_position(after).frames:
                break
            self.execute("rollback")
        return before, instant

    def _lost_snapshot(self, before: bytes) -> bool:
        after = self._locks.header()
        return before != after and not wal_position(before).holds(wal_position(after))


def query_file(path: str, runtime: Runtime, query: Verb, *args: Any) -> Any:
    """Run a read-only operation directly on a store file, without starting an engine.

    The file is not modified.
    """
    try:
        with connect_read_only(path) as connection:
            connection.execute("begin")
            return query(snapshot_of(connection, runtime), runtime, *args)
    except apsw.Error as error:
        raise translate_error(error) from error


def snapshot_of(connection: apsw.Connection, runtime: Runtime) -> SqliteSnapshot:
    """Wrap a plain SQLite connection as a read-only view of the store, for running queries.

    The caller must have begun a transaction on `connection`.
    """
    prepared = prepare(connection, connection.cursor(), remember=False)
    clock = Clock(runtime)
    clock.advance_to(prepared["last_instant"].one({}).value or 0)
    return SqliteSnapshot(prepared, clock.instant())


class Readers:
    """A small pool of readers, opened on demand. Each is used by one thread at a time."""

    def __init__(self, path: str, runtime: Runtime, writer: Writer) -> None:
        self._path = path
        self._writer = writer
        self._runtime = runtime
        # Both are updated with single calls, so that an interrupt cannot leave them inconsistent.
        self._slots: queue.SimpleQueue[None] = queue.SimpleQueue()  # a semaphore for reading threads
        self._idle: list[Reader] = []  # a stack: the most recently used comes first
        self._closed = False
        self._offer(READERS_MAX)

    def read(self, query: Verb, *args: Any) -> Any:
        """Run a query on an idle reader, waiting for one if all are busy."""
        self._slots.get()
        reader = None
        try:
            if self._closed:
                raise Unavailable("the store is closed", definite=True, permanent=True)
            reader = self._take_reader()
            return reader.read(query, self._runtime, args)
        except (apsw.Error, TypeError) as error:  # TypeError: a newer schema may have added columns
            if reader is not None and (newer := upgraded(reader.connection)):
                raise newer from error
            if isinstance(error, TypeError):
                raise
            if isinstance(error, apsw.CorruptError):
                log.error("a query found a damaged page in the store's file: %s", error)
            raise translate_error(error) from error
        finally:
            if reader is not None:
                self._idle.append(reader)
            self._slots.put(None)

    def close(self) -> None:
        """Wait for running queries, then close all readers.

        The wait has a timeout, because a `KeyboardInterrupt` can keep a reader from ever returning to the
        pool.
        """
        self._closed = True
        self._take_all()
        while self._idle:
            self._idle.pop().connection.close()
        self._offer(READERS_MAX)  # wake threads that are still waiting for a reader

    @property
    def is_idle(self) -> bool:
        """True if no query is running."""
        return self._slots.qsize() == READERS_MAX

    def hold(self) -> list[Reader | None]:
        """Take all readers out of the pool, waiting for busy ones. No query runs until `put_back`."""
        slots = self._take_all()
        held, self._idle = self._idle, []
        return [*held, *([None] * (slots - len(held)))]

    def put_back(self, held: list[Reader | None]) -> None:
        """Give back the readers that `hold()` took out of the pool."""
        self._idle += [reader for reader in held if reader is not None]
        self._offer(len(held))

    def _take_reader(self) -> Reader:
        try:
            return self._idle.pop()
        except IndexError:
            return Reader(self._path, self._writer)

    def _take_all(self) -> int:
        """Take all slots of the reader pool, and return how many were taken.

        Wait for each busy slot, and stop early if a wait times out.
        """
        taken = 0
        with suppress(queue.Empty):
            while taken < READERS_MAX:
                self._slots.get(timeout=QUERY_WAIT_SECONDS_MAX)
                taken += 1
        return taken

    def _offer(self, slots: int) -> None:
        for _ in range(slots):
            self._slots.put(None)
