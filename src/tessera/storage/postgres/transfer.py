"""A PostgreSQL database as the source or target of `tessera migrate-store`.

The target is marked as incomplete until the copy ends. Tessera refuses to open a database with that mark.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from contextlib import closing, contextmanager
from typing import Any, Final

import psycopg

from tessera.core.errors import Unavailable
from tessera.core.runtime import Runtime
from tessera.storage import catalogue, dialects
from tessera.storage.port import Verb
from tessera.storage.postgres.connection import connect, translate_error
from tessera.storage.postgres.database import IN_USE, Database, require_eventually
from tessera.storage.postgres.dsn import Dsn
from tessera.storage.postgres.migrate import set_up
from tessera.storage.postgres.pool import Pool
from tessera.storage.postgres.readers import Readers
from tessera.storage.transfer_tables import (
    DERIVED,
    MARK,
    SMALL_TABLES,
    BaseEndpoint,
    Row,
    Table,
    large_tables,
    rows_after_clause,
    tables,
)

_APPLICATION_NAME: Final = "tessera migrate-store"
_SESSION: Final = {
    "application_name": _APPLICATION_NAME,
    "statement_timeout": "0",
    "idle_in_transaction_session_timeout": "0",
    "lock_timeout": "5s",
}
_ROWS_PER_FETCH = 2_000
_HEAVY_ROWS_PER_FETCH = 16  # rows per fetch; a document can be up to 1 MiB
_NUMBERED: Final = (
    "select table_name, column_name from information_schema.columns "
    "where table_schema = current_schema() and is_identity = 'YES' order by 1"
)


_HEX_PREFIX: Final = "\ufdd0\\x"  # prefix of hex-encoded text; see `results_of`


def _without_nul(text: str, *, in_full: bool) -> str:
    return _HEX_PREFIX + text.encode().hex() if in_full else text.replace("\0", "") or "?"


def _decoded(value: Any) -> Any:
    if isinstance(value, str) and value.startswith(_HEX_PREFIX):
        return bytes.fromhex(value.removeprefix(_HEX_PREFIX)).decode()
    return value


@contextmanager
def translate_errors() -> Iterator[None]:
    """Convert database errors to Tessera errors."""
    try:
        yield
    except psycopg.errors.LockNotAvailable as error:
        raise Unavailable(IN_USE, definite=True) from error
    except psycopg.Error as error:
        raise translate_error(error) from error


class _Endpoint(BaseEndpoint):
    """A connection to the source or target database. No other Tessera process may be using the database."""

    _META_TEXT = "words"

    def __init__(self, url: str, runtime: Runtime) -> None:
        self._runtime = runtime
        self._dsn = Dsn(url)
        self.shown = self._dsn.shown
        self.connection, _ = connect(self._dsn, _SESSION)
        self.connection.cursor_factory = psycopg.Cursor
        self._lock_holder = self.connection
        try:
            with translate_errors():
                self._take_database()
                set_up(self.connection, self._dsn, runtime, whole=False)
        except BaseException:
            self.close()
            raise

    def rows(self, table: Table, start: Row | None = None) -> Iterator[Row]:
        columns = ", ".join([table.columns[0], "value", "words"] if table.name == "meta" else table.columns)
        sql = f"select {columns} from {table.name} {rows_after_clause(table, start, lambda _: '%s')}"
        with translate_errors(), self.connection.transaction(), self.connection.cursor("moving") as cursor:
            cursor.itersize = _HEAVY_ROWS_PER_FETCH if table.is_heavy else _ROWS_PER_FETCH
            for row in cursor.execute(sql.encode(), start or ()):
                if table.name != "meta":
                    yield row
                elif row[0] != MARK:
                    name, number, words = row
                    yield (name, number if words is None else words)

    def close(self) -> None:
        self.connection.close()
        self._lock_holder.close()

    def _take_database(self) -> None:
        """Take the advisory lock that gives `tessera migrate-store` exclusive use of the database.

        Raises `Unavailable` if the lock is taken, or if another Tessera process is connected.
        """
        if self.connection.is_pooled:  # only an open transaction can hold a lock there
            self._lock_holder, _ = connect(self._dsn, _SESSION)
            self._lock_holder.begin()
        require_eventually(
            lambda: self._lock_holder.run("try_lock_move", is_local=self.connection.is_pooled),
            self._runtime,
            "another process is moving this store with `tessera migrate-store`: wait for it to finish",
        )
        require_eventually(
            lambda: not self.connection.run("others_here", but=_APPLICATION_NAME), self._runtime, IN_USE
        )

    def _scalar(self, sql: str, *args: object) -> Any:
        with translate_errors():
            row = self.connection.execute(sql.encode(), args).fetchone()
        return None if row is None else row[0]


class PostgresSource(_Endpoint):
    """The database that a store is moved from. Its tables are locked against writes until `close`."""

    def __init__(self, url: str, runtime: Runtime) -> None:
        super().__init__(url, runtime)
        try:
            with translate_errors():
                if self._meta_text(MARK) is not None:
                    raise Unavailable(
                        "the store is incomplete: a move to this database was interrupted. "
                        "Repeat the original `tessera migrate-store` command to finish it",
                        definite=True,
                    )
                self.connection.begin()
                for table in tables():
                    name = _storage_table(table)
                    self.connection.execute(f"lock table {name} in share mode".encode())
                self.identity = self._identity()
                [(self.inbox_end,)] = self.connection.execute("select max(number) from inbox")
        except BaseException:
            self.close()
            raise

    def rows(self, table: Table, start: Row | None = None) -> Iterator[Row]:
        """Yield a table's rows after key `start`.

        Error messages that contain U+0000 are stored as hex on PostgreSQL, and are decoded here.
        """
        for row in super().rows(table, start):
            yield tuple(map(_decoded, row)) if table.name == "results" else row


class PostgresTarget(_Endpoint):
    """The database that a store is moved to."""

    def begin(self, identity: str) -> bool:
        with translate_errors():
            marked_identity = self._meta_text(MARK)
            if marked_identity is None:
                self._require_empty(identity)
            if marked_identity != identity:
                with self.connection.transaction():
                    self.clear()
                    self.connection.execute(
                        "insert into meta (name, words) values (%s, %s) "
                        "on conflict (name) do update set words = excluded.words",
                        (MARK, identity),
                    )
        return bool(marked_identity == identity)

    def clear(self) -> None:
        names = ", ".join([*map(_storage_table, large_tables()), *DERIVED])
        with translate_errors():
            self.connection.execute(f"truncate {names}".encode())

    def last(self, table: Table) -> Row | None:
        with translate_errors():
            return self.connection.execute(table.last_key_query().encode()).fetchone()

    def put(self, table: Table, rows: Iterable[Row]) -> None:
        columns = list(table.columns)
        if table.name == "meta":
            columns.append("words")
            rows = [
                (name, *((None, value) if isinstance(value, str) else (value, None))) for name, value in rows
            ]
        elif table.name == "counts":
            columns.append("slot")
            rows = [(*row, 0) for row in rows]
        where = f"{_storage_table(table)} ({', '.join(columns)})"
        with translate_errors(), self.connection.transaction(), self.connection.cursor() as cursor:
            if table.name in SMALL_TABLES:
                kept = b" where name <> 'moving'" if table.name == "meta" else b""
                cursor.execute(f"delete from {table.name}".encode() + kept)
            with cursor.copy(f"copy {where} from stdin".encode()) as copy:
                for row in rows:
                    copy.write_row(row if table.name == "meta" else self.kept(table, row))

    def kept(self, table: Table, row: Row) -> Row:
        """Return a row as PostgreSQL would store it.

        PostgreSQL text cannot contain U+0000, so that character is removed. The exception is the `error`
        column of the `results` table, which must still match the result's hash. A value there that contains
        U+0000 is hex-encoded instead.
        """
        if not any(isinstance(value, str) and "\0" in value for value in row):
            return row
        error = table.columns.index("error") if table.name == "results" else None
        return tuple(
            _without_nul(value, in_full=index == error) if isinstance(value, str) and "\0" in value else value
            for index, value in enumerate(row)
        )

    def write(self, statement: str, param_sets: Iterable[dict[str, object]]) -> None:
        parsed = catalogue.load(dialect=dialects.POSTGRES)[statement]
        with translate_errors(), self.connection.transaction():
            psycopg.RawCursor(self.connection).executemany(
                parsed.text, [parsed.bind(params) for params in param_sets]
            )

    def read(self, query: Verb, *args: Any) -> Any:
        with closing(Pool(Database(self._dsn, self._runtime))) as pool:
            return Readers(pool).read(query, *args)

    def finish(self) -> None:
        """Advance the id sequences and mark the store's migration as complete, in one transaction.

        Each sequence continues after the highest copied id. Result ids also stay above any that were issued
        before the store's last restore from a backup.
        """
        with translate_errors():
            with self.connection.transaction():
                for table, column in self.connection.execute(_NUMBERED.encode()).fetchall():
                    self._advance_sequence(table, column)
                self.connection.execute("update generation set generation = generation + 1")
                self.connection.execute("delete from meta where name = %s", (MARK,))
            self._runtime.crash_point("move.placing")
            self.connection.execute("analyze")  # otherwise there are no statistics for up to a minute

    def _advance_sequence(self, table: str, column: str) -> None:
        names = {"results": "'epoch', 'last_result'", "tasks": "'last_serial'"}.get(table, "null")
        used = f"(select max(value) from meta where name in ({names}))"
        self._scalar(
            f"select setval(pg_get_serial_sequence('{table}', '{column}'), "
            f"coalesce(greatest(max({column}), {used}), 1), greatest(max({column}), {used}) is not null) "
            f"from {table}"
        )


def _storage_table(table: Table) -> str:
    """Return the name of the table that stores the rows. For a view, that is the underlying table."""
    return "count_slots" if table.name == "counts" else table.name
