"""A SQLite file as the source or target of `tessera migrate-store`.

The target is written under a temporary name, and renamed once it is complete and on disk.
"""

from __future__ import annotations

import os
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Any, Final

import apsw

from tessera.core.errors import InvalidRequest, Unavailable
from tessera.core.runtime import Runtime
from tessera.storage import catalogue, store_files
from tessera.storage.port import Verb
from tessera.storage.sqlite import lock_holders
from tessera.storage.sqlite.migrate import APPLICATION_ID, migrate
from tessera.storage.sqlite.readers import snapshot_of
from tessera.storage.transfer_tables import MARK, SMALL_TABLES, BaseEndpoint, Row, Table, rows_after_clause

ENDING: Final = ".moving"  # the file name suffix until the copy is complete


class _Endpoint(BaseEndpoint):
    """The base class for a SQLite file that a store is moved from or to. It locks the file exclusively."""

    def __init__(self, path: str, flags: int, in_use: str) -> None:
        self.connection = apsw.Connection(path, flags=flags)
        try:
            self.connection.execute("pragma locking_mode = exclusive")
            self.connection.execute("begin exclusive")
            self.connection.execute("commit")
        except apsw.BusyError as error:
            self.connection.close(True)
            raise Unavailable(in_use.format(lock_holders.describe_others(path)), definite=True) from error
        except BaseException:
            self.connection.close(True)
            raise

    def rows(self, table: Table, start: Row | None = None) -> Iterator[Row]:
        clause = rows_after_clause(table, start, lambda n: f"?{n}")
        sql = f"select {', '.join(table.columns)} from {table.name} {clause}"
        try:
            for row in self.connection.execute(sql, start or ()):
                if table.name != "meta" or row[0] != MARK:
                    yield row
        except UnicodeDecodeError as error:
            raise Unavailable(
                f"a row of {table.name} is damaged: run `tessera verify` to find it, or restore a backup",
                definite=True,
            ) from error

    def close(self) -> None:
        self.connection.close(True)

    def _scalar(self, sql: str) -> Any:
        return self.connection.execute(sql).get


class SqliteSource(_Endpoint):
    """The SQLite file that a store is moved from. An older schema is upgraded first."""

    def __init__(self, path: str, runtime: Runtime) -> None:
        self.shown = path
        in_use = "the store is in use: stop every process that has it open, then move it{}"
        super().__init__(path, apsw.SQLITE_OPEN_READWRITE, in_use)
        try:
            if self._scalar("pragma application_id") != APPLICATION_ID:
                raise Unavailable("this file is not a Tessera store: check the path", definite=True)
            migrate(self.connection, runtime)
            self.identity = self._identity()
        except BaseException:
            self.close()
            raise


class SqliteTarget(_Endpoint):
    """The SQLite file that a store is moved to."""

    def __init__(self, path: str, runtime: Runtime) -> None:
        self.shown = self._path = path
        self._runtime = runtime
        self._temp_path = path + ENDING
        if os.path.lexists(path):
            raise InvalidRequest(f"{path} already exists: a store can only be moved to a new file")
        if not store_files.directory_of(path).is_dir():
            raise InvalidRequest(f"directory {store_files.directory_of(path)} does not exist")
        self._open()

    def _open(self) -> None:
        in_use = "another process is moving a store to this path{}: wait for it, or stop it"
        store_files.create_private(self._temp_path)
        super().__init__(self._temp_path, apsw.SQLITE_OPEN_READWRITE | apsw.SQLITE_OPEN_CREATE, in_use)
        for pragma in ("page_size = 4096", "journal_mode = wal", "synchronous = normal"):
            self.connection.execute(f"pragma {pragma}")

    def begin(self, identity: str) -> bool:
        migrate(self.connection, self._runtime)
        marked_identity = self._meta_text(MARK)
        if marked_identity != identity:
            self._restart(identity)
        return bool(marked_identity == identity)

    def clear(self) -> None:
        self._restart(self._meta_text(MARK))

    def _restart(self, identity: str) -> None:
        self.close()
        Path(self._temp_path).unlink(missing_ok=True)
        store_files.remove_sidecars(self._temp_path)
        self._open()
        migrate(self.connection, self._runtime)
        with self.connection:
            self.connection.execute("delete from buckets")
            self.connection.execute("insert into meta (name, value) values (?, ?)", (MARK, identity))

    def last(self, table: Table) -> Row | None:
        return self.connection.execute(table.last_key_query()).fetchone()

    def put(self, table: Table, rows: Iterable[Row]) -> None:
        placeholders = ", ".join("?" * len(table.columns))
        with self.connection:
            if table.name in SMALL_TABLES:
                kept = "where name <> ?" if table.name == "meta" else "where ?1 = ?1"
                self.connection.execute(f"delete from {table.name} {kept}", (MARK,))
            self.connection.executemany(
                f"insert into {table.name} ({', '.join(table.columns)}) values ({placeholders})", rows
            )

    def exchange(self, table: Table, keys: Iterable[Row], rows: Iterable[Row]) -> None:
        """Delete the rows with `keys`, then insert `rows`, replacing any that conflict."""
        key_condition = " and ".join(f"{column} = ?" for column in table.key)
        placeholders = ", ".join("?" * len(table.columns))
        with self.connection:
            self.connection.executemany(f"delete from {table.name} where {key_condition}", keys)
            self.connection.executemany(f"insert or replace into {table.name} values ({placeholders})", rows)

    def write(self, statement: str, param_sets: Iterable[dict[str, object]]) -> None:
        parsed = catalogue.load()[statement]
        with self.connection:
            self.connection.executemany(parsed.text, [parsed.bind(params) for params in param_sets])

    def read(self, query: Verb, *args: Any) -> Any:
        with self.connection:
            return query(snapshot_of(self.connection, self._runtime), self._runtime, *args)

    def finish(self) -> None:
        self.connection.execute("delete from meta where name = ?", (MARK,))
        self.connection.execute("pragma wal_checkpoint(truncate)").fetchall()
        self.connection.execute("pragma journal_mode = delete").fetchall()
        self.close()
        store_files.sync(self._temp_path)
        self._runtime.crash_point("move.placing")
        store_files.remove_sidecars(self._path)  # SQLite would apply leftover sidecars to the new store
        store_files.move_into_place(self._temp_path, self._path, replace=False)
        Path(self._temp_path).unlink(missing_ok=True)
