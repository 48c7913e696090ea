"""Opens SQLite connections, prepares their statements, and maps SQLite errors to Tessera errors."""

from __future__ import annotations

import os
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager
from itertools import starmap
from typing import Any, Final

import apsw

from tessera.core.errors import TesseraError, Unavailable
from tessera.core.limits import BUSY_SECONDS_MAX, CACHED_ROWS_MAX, CHECKPOINT_PAGES, LOST_RACES_MAX
from tessera.core.locations import store_creation
from tessera.storage import catalogue, disk_checks, store_files
from tessera.storage.forks import check_not_forbidden

WRITER_CACHE_KIB: Final = 64 << 10  # SQLite page cache of the write connection
READER_CACHE_KIB: Final = 4 << 10  # smaller, because queries rarely read the same page (of a blob, say) twice
HELD = f"another process has held the store's lock for {BUSY_SECONDS_MAX} seconds; try again"
DAMAGED = "the store's file is damaged: restore a backup"
NOT_A_DATABASE = "the file is not a SQLite database: check the path"
_MESSAGES: dict[type[Exception], str] = {
    apsw.CantOpenError: "cannot open or create the store's file: check its path and permissions",
    apsw.CorruptError: DAMAGED,
    apsw.FullError: "the disk is full: free some space and try again",
    apsw.NotADBError: NOT_A_DATABASE,
    apsw.PermissionsError: "the store's file or directory is not writable: check its permissions",
    apsw.ReadOnlyError: "the store's file or directory is not writable: check its permissions",
}


class Busy(Unavailable):
    """Another process holds the store's write lock."""


def connect(path: str, *, read_only: bool = False) -> apsw.Connection:
    """Open a connection to a store's SQLite file in write-ahead log (WAL) mode.

    Commits on this connection are not synced to disk, so the caller must sync the WAL.
    """
    check_not_forbidden(path)
    directory = os.path.dirname(path) or "."
    if not os.path.isdir(directory):
        raise Unavailable(f"the store's directory {directory} does not exist: create it first", definite=True)
    disk_checks.warn_if_unsafe(path)
    if not read_only and store_files.create_private(path):
        store_creation.notify(path)
    flags = apsw.SQLITE_OPEN_READWRITE | (0 if read_only else apsw.SQLITE_OPEN_CREATE)
    connection = apsw.Connection(path, flags=flags, statementcachesize=512)
    connection.config(apsw.SQLITE_DBCONFIG_ENABLE_QPSG, 1)  # otherwise STAT4 re-prepares on every bind
    connection.config(apsw.SQLITE_DBCONFIG_DQS_DML, 0)  # a misspelled column is an error, not a string
    connection.set_busy_timeout(int(BUSY_SECONDS_MAX * 1_000))
    connection.execute("pragma page_size = 4096")
    _use_wal(connection)
    for pragma in (
        "synchronous = normal",
        f"cache_size = {-(READER_CACHE_KIB if read_only else WRITER_CACHE_KIB)}",
        f"wal_autocheckpoint = {CHECKPOINT_PAGES}",
        "secure_delete = on",  # overwrite deleted rows; see purge.py for what that misses
        "temp_store = memory",
        "fullfsync = on",  # on macOS an ordinary sync leaves data in the drive's cache
        "foreign_keys = off",  # operations check references themselves
        f"query_only = {int(read_only)}",
    ):
        connection.execute(f"pragma {pragma}")
    return connection


def connect_read_only(path: str) -> AbstractContextManager[apsw.Connection]:
    """Open a connection that does not change the file, its journal mode or existing -wal and -shm files."""
    logged = os.path.exists(f"{path}-wal")
    # Open it for writing, because a read-only connection could not remove the sidecar files that it creates.
    connection = apsw.Connection(path, flags=apsw.SQLITE_OPEN_READWRITE)
    connection.config(apsw.SQLITE_DBCONFIG_ENABLE_QPSG, 1)
    connection.config(apsw.SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE, int(logged))
    connection.set_busy_timeout(int(BUSY_SECONDS_MAX * 1_000))
    for pragma in ("cache_size = -65536", "temp_store = memory", "query_only = 1"):
        connection.execute(f"pragma {pragma}")
    return force_closing(connection)


@contextmanager
def force_closing(connection: apsw.Connection) -> Iterator[apsw.Connection]:
    """Context manager that closes `connection` on exit, ignoring any error from closing it."""
    try:
        yield connection
    finally:
        connection.close(True)


def _use_wal(connection: apsw.Connection) -> None:
    """Switch to WAL mode, retrying if another connection is doing the same.

    If two connections switch concurrently, SQLite fails one of them immediately, ignoring the busy timeout.
    This function then waits for the database's write lock and tries again.
    """
    for tries_left in reversed(range(LOST_RACES_MAX)):
        try:
            connection.execute("pragma journal_mode = wal")
            return
        except apsw.BusyError:
            if not tries_left:
                raise
            connection.execute("begin immediate")
            connection.execute("rollback")


def translate_error(error: Exception) -> TesseraError:
    """Convert an unexpected exception to the error that the caller sees."""
    if isinstance(error, apsw.BusyError):
        return Busy(HELD, definite=True)
    if isinstance(error, apsw.IOError):
        detail, definite = disk_checks.describe_io_error(error)
        return Unavailable(detail, definite=definite)
    if isinstance(error, apsw.CantOpenError | apsw.PermissionsError | apsw.ReadOnlyError):
        return Unavailable(disk_checks.or_sandbox(_MESSAGES[type(error)]), definite=True)
    for kind, detail in _MESSAGES.items():
        if isinstance(error, kind):
            return Unavailable(detail, definite=True)
    return TesseraError()


class Prepared:
    """A statement prepared for one connection, with its parameter binding and row type."""

    __slots__ = ("bind", "bind_row", "connection", "execute", "executemany", "forgets", "name", "params",
                 "row", "text", "until")  # fmt: skip

    def __init__(
        self, statement: catalogue.Statement, connection: apsw.Connection, cursor: apsw.Cursor
    ) -> None:
        self.name = statement.name
        self.text = statement.text
        self.params = statement.params
        self.until = statement.remembered_until
        self.bind = statement.bind
        self.bind_row: Callable[[Any], Any] = catalogue.row_binder(statement.params)
        self.connection = connection
        self.execute = cursor.execute
        self.executemany = cursor.executemany
        self.row: Callable[..., Any] = statement.row or tuple
        self.forgets: list[Remembered] = []  # the cached queries that this write invalidates

    def one(self, params: dict[str, object]) -> Any:
        row = self.execute(self.text, self.bind(params)).fetchone()
        return None if row is None else self.row(*row)

    def all(self, params: dict[str, object]) -> list[Any]:
        return list(starmap(self.row, self.execute(self.text, self.bind(params))))

    def write(self, params: dict[str, object]) -> None:
        self.execute(self.text, self.bind(params))
        for remembered in self.forgets:
            remembered.rows.clear()

    def save(self, row: Any) -> None:
        self.execute(self.text, self.bind_row(row))
        for remembered in self.forgets:
            remembered.rows.clear()

    def save_all(self, rows: Sequence[Any]) -> int:
        """Run the statement once for each row. Return the number of runs that changed something."""
        # Not `total_changes()`: it would also count earlier FTS5 writes, which SQLite delays until now.
        bind = self.bind_row
        changes = self.connection.changes
        changed = 0

        def bindings() -> Iterator[Any]:
            nonlocal changed
            for row in rows:
                yield bind(row)
                if changes():
                    changed += 1

        self.executemany(self.text, bindings())
        for remembered in self.forgets:
            remembered.rows.clear()
        return changed

    def text_for(self, *params: str) -> str:
        """Return the SQL text, for a caller that binds values by position.

        `params` lists the parameter names in the order that the caller expects. An assertion checks that
        order.
        """
        assert self.params == params, f"{self.name} takes {self.params}"
        return self.text


class Remembered(Prepared):
    """A query that caches its results until certain write statements run.

    Those statements are named in the query's `-- remembered until:` header in `statements.sql`.
    """

    __slots__ = ("rows",)

    def __init__(self, *args: Any) -> None:
        super().__init__(*args)
        self.rows: dict[tuple[object, ...], Any] = {}

    def one(self, params: dict[str, object]) -> Any:
        key = self.bind(params)
        row = self.rows.get(key)
        if row is None:
            row = super().one(params)
            if len(self.rows) >= CACHED_ROWS_MAX:
                self.rows.clear()
            if row is not None:
                self.rows[key] = row
        return row

    def all(self, params: dict[str, object]) -> list[Any]:
        key = self.bind(params)
        rows: list[Any] | None = self.rows.get(key)
        if rows is None:
            rows = super().all(params)
            if len(self.rows) >= CACHED_ROWS_MAX:
                self.rows.clear()
            self.rows[key] = rows
        return rows


class PreparedStatements(dict[str, Prepared]):
    """One connection's statements, keyed by statement name. Each is prepared on first use.

    All the statements reuse one cursor, which is faster than creating a cursor for each execution.
    """

    def __init__(
        self,
        connection: apsw.Connection,
        cursor: apsw.Cursor,
        statements: Mapping[str, catalogue.Statement],
        *,
        remember: bool,
    ) -> None:
        super().__init__()
        self._connection = connection
        self._cursor = cursor
        self._statements = statements
        self._remember = remember

    def __missing__(self, name: str) -> Prepared:
        statement = self._statements[name]
        kind = Remembered if self._remember and statement.remembered_until else Prepared
        prepared = self[name] = kind(statement, self._connection, self._cursor)
        if isinstance(prepared, Remembered):
            for writer in prepared.until:
                self[writer].forgets.append(prepared)
        return prepared


def prepare(
    connection: apsw.Connection,
    cursor: apsw.Cursor,
    *,
    remember: bool,
    statements: Mapping[str, catalogue.Statement] | None = None,
) -> PreparedStatements:
    """Return the SQL statements for a connection, keyed by statement name.

    `statements` defaults to all of Tessera's statements. `remember` enables result caching. Use it only for
    the write connection, because other connections do not clear their caches after a write.
    """
    catalogued = catalogue.stores() if statements is None else statements
    return PreparedStatements(connection, cursor, catalogued, remember=remember)
