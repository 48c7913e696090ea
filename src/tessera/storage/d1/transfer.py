"""Copies whole stores from and to D1, for `tessera migrate-store` and backups.

Other writers are blocked during a move, but not during a backup (`copy_to_file`). The target is marked as
incomplete until the copy ends. Tessera refuses to open a database with that mark.
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Iterator, Sequence
from contextlib import ExitStack
from typing import Any, Final

import msgspec

from tessera.core.errors import Unavailable
from tessera.core.progress import ProgressCallback
from tessera.core.runtime import Runtime
from tessera.storage.d1.database import Database, Hold, lock_store
from tessera.storage.d1.migrate import FINISH_MOVE_HINT, MOVE_IN_PROGRESS, migrate
from tessera.storage.d1.statements import (
    BoundStatement,
    as_rows,
    bind_values,
    chunks,
    decode_row,
    first_page,
    for_one_row,
    json_sized_chunks,
    row_size,
    select_expression,
)
from tessera.storage.d1.transaction import run_large_query
from tessera.storage.d1.worker import REQUEST_BYTES_MAX
from tessera.storage.port import Verb
from tessera.storage.sqlite.transfer import SqliteTarget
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

_ROWS_PER_PAGE: Final = 5_000
_BUT_MARK: Final = f"where name <> '{MARK}'"
_KEY: Final = ("a", "b", "c", "d")  # a changed row's key columns; most tables use fewer
_CHANGES: Final = f"create table changes (place integer primary key, name text not null, {', '.join(_KEY)})"
_BLOCKING_CHANGES_MAX: Final = 500  # block writes once at most this many changes remain
_CHANGES_PER_BATCH: Final = 5_000
_IS_COPIED: Final = f"exists (select 1 from holds where hold = {Hold.COPYING:d} and until > unixepoch())"


def pages(
    database: Database, table: Table, start: Row | None = None, among: str | None = None
) -> Iterator[list[Row]]:
    """Yield a table's rows in pages, in key order, starting after the key `start`.

    Pass a SQL query as `among` to include only the rows that it selects.
    """
    columns = ", ".join(map(select_expression, table.columns))
    size = row_size(table.columns, len(table.columns))
    limit = _ROWS_PER_PAGE
    while True:
        query = (
            f"select {columns} from {f'({among})' if among else table.name} "
            f"{rows_after_clause(table, start, lambda n: f'?{n}')} limit {limit}"
        )
        [[remaining]], rows = database.ask(first_page(query, start or (), size)).rows
        page = [decode_row(table.columns, row) for row in rows]
        yield page
        if len(page) == remaining and remaining < limit:  # neither the size nor the limit cut the page
            return
        start = table.key_of(page[-1])
        limit = min(_ROWS_PER_PAGE, 4 * len(page))  # do not measure thousands of large rows to return a few


class _Endpoint(BaseEndpoint):
    """The base class for a D1 source or target of `tessera migrate-store`.

    Other processes cannot write to the database until this object is closed.
    """

    def __init__(self, url: str, runtime: Runtime) -> None:
        self._open = ExitStack()
        self._database = Database(url, runtime)
        self._open.callback(self._database.close)
        self.shown = self._database.shown
        try:
            migrate(self._database, whole=False)
            self._open.enter_context(lock_store(self._database))
        except BaseException:
            self.close()
            raise

    def rows(self, table: Table, start: Row | None = None) -> Iterator[Row]:
        for page in pages(self._database, table, start):
            yield from (row for row in page if table.name != "meta" or row[0] != MARK)

    def close(self) -> None:
        self._open.close()

    def _scalar(self, sql: str) -> Any:
        rows = self._database.rows(sql)
        return rows[0][0] if rows else None


class D1Source(_Endpoint):
    """The database that a store is moved from."""

    def __init__(self, url: str, runtime: Runtime) -> None:
        super().__init__(url, runtime)
        try:
            if self._meta_text(MARK) is not None:
                raise Unavailable(f"{MOVE_IN_PROGRESS}: {FINISH_MOVE_HINT}", definite=True)
            self.identity = self._identity()
        except BaseException:
            self.close()
            raise


class D1Target(_Endpoint):
    """The database that a store is moved to."""

    def begin(self, identity: str) -> bool:
        marked_identity = self._meta_text(MARK)
        if marked_identity is None:
            self._require_empty(identity)
        if marked_identity != identity:
            mark = bind_values("insert or replace into meta (name, value) values (?1, ?2)", (MARK, identity))
            self._write([mark, *self._delete_statements()])
        return bool(marked_identity == identity)

    def clear(self) -> None:
        self._write(self._delete_statements())

    def last(self, table: Table) -> Row | None:
        rows = self._database.rows(table.last_key_query(select_expression))
        return decode_row(table.key, rows[0]) if rows else None

    def put(self, table: Table, rows: Iterable[Row]) -> None:
        """Insert rows into `table`. Duplicates are ignored, so a request can safely be sent again."""
        batch: list[BoundStatement] = []
        if table.name in SMALL_TABLES:
            batch.append(
                BoundStatement(f"delete from {table.name} {_BUT_MARK if table.name == 'meta' else ''}")
            )
        columns = ", ".join(table.columns)
        positions = range(len(table.columns))
        values = ", ".join(f"j.value ->> {item}" for item in positions)
        insert_many = (
            f"insert or ignore into {table.name} ({columns}) "
            f"select {values} from json_each(?1) j order by j.key"
        )
        insert_one = (
            f"insert or ignore into {table.name} values ({', '.join(f'?{item + 1}' for item in positions)})"
        )
        for piece in json_sized_chunks(list(rows)):
            if len(piece) == 1:  # the row may contain bytes or be too large for JSON
                batch.append(bind_values(insert_one, piece[0]))
            else:
                batch.append(BoundStatement(insert_many, (as_rows(piece),)))
        self._write(batch)

    def write(self, statement: str, param_sets: Iterable[dict[str, object]]) -> None:
        bind = self._database.prepared[statement].bind
        self._write([for_one_row(statement, bind(item)) for item in param_sets])

    def read(self, query: Verb, *args: Any) -> Any:
        return run_large_query(self._database, query, *args)

    def finish(self) -> None:
        self._write([bind_values("delete from meta where name = ?1", (MARK,))])

    def _delete_statements(self) -> list[BoundStatement]:
        """Return statements that delete the copied data, in reverse foreign key order.

        The row that marks the copy as incomplete is kept.
        """
        named = [*DERIVED, *(table.name for table in reversed(large_tables()))]
        return [
            BoundStatement("pragma defer_foreign_keys = on"),
            *(BoundStatement(f"delete from {name}") for name in named),
        ]

    def _write(self, batch: Sequence[BoundStatement]) -> None:
        """Run statements in order, split over several transactions if they are too large for one.

        Splitting is safe because `tessera migrate-store` can resume from any point.
        """
        for part in chunks(batch, lambda item: len(msgspec.json.encode(item)), REQUEST_BYTES_MAX // 2):
            self._database.ask(part)


def copy_to_file(database: Database, target: SqliteTarget, on_progress: ProgressCallback) -> None:
    """Copy all rows of a store into a new file, including rows that change during the copy.

    D1 cannot hold a snapshot across requests, so triggers record which rows change during the copy, and those
    rows are copied again. Writes are blocked while the last few are copied. The file is thus a snapshot of
    the store at that moment.

    If the copying process crashes, its triggers stop firing after a minute, and the next copy removes them.
    """
    with lock_store(database, Hold.COPYING):
        database.ask([*_drop_triggers(), BoundStatement(_CHANGES), *_create_triggers()])
        try:
            done = 0
            total = sum(_sizes(database))
            for table in tables():
                for page in _pages_to_copy(database, table):
                    on_progress(f"copy {table.name}", done, total)
                    _put(target, table, page)
                    done += len(page)
            position = 0
            left = _last_change(database)
            previously_left = math.inf
            while _BLOCKING_CHANGES_MAX < left < previously_left:  # catch up as long as the backlog shrinks
                on_progress("copy changes", position, position + left)
                _apply_changes(database, target, position, position + left)
                position = position + left
                previously_left = left
                left = _last_change(database) - position
            with lock_store(database):
                _apply_changes(database, target, position, _last_change(database))
                if _sizes(database) != [target.count(table) for table in large_tables()]:
                    raise Unavailable(
                        "the local copy's row counts do not match the D1 store's; try again",
                        definite=True,
                    )
        finally:
            database.ask(list(_drop_triggers()))


def _apply_changes(database: Database, target: SqliteTarget, after: int, last: int) -> None:
    """Recopy the rows affected by the changes numbered from `after` + 1 to `last`."""
    for first in range(after, last, _CHANGES_PER_BATCH):
        these = f"from changes where place > {first} and place <= {min(first + _CHANGES_PER_BATCH, last)}"
        changed = {name for (name,) in database.rows(f"select distinct name {these}")}
        for table in (candidate for candidate in tables() if candidate.name in changed):
            keys = f"select distinct {', '.join(_KEY[: len(table.key)])} {these} and name = '{table.name}'"
            if table.name not in SMALL_TABLES:
                target.exchange(table, keys=map(tuple, database.rows(keys)), rows=[])
            among = f"select * from {table.name} where ({', '.join(table.key)}) in ({keys})"
            for page in _pages_to_copy(database, table, among):
                _put(target, table, page)


def _pages_to_copy(database: Database, table: Table, among: str | None = None) -> Iterator[list[Row]]:
    """Yield a table's rows in pages. The SQL query `among`, if given, selects the rows to include.

    A table in `SMALL_TABLES` is always yielded whole, as one page.
    """
    if table.name in SMALL_TABLES:
        yield [row for page in pages(database, table) for row in page]
    else:
        yield from pages(database, table, among=among)


def _put(target: SqliteTarget, table: Table, page: list[Row]) -> None:
    if table.name in SMALL_TABLES:
        target.put(table, page)
    else:
        target.exchange(table, keys=[], rows=page)


def _create_triggers() -> Iterator[BoundStatement]:
    """Yield SQL that creates triggers to record which rows change while the store is being copied.

    The triggers fire only while the copying process holds its lock on the store. After a crash, that lock
    expires.
    """
    for table in tables():
        into = f"insert into changes (name, {', '.join(_KEY[: len(table.key)])})"
        for action, rows in (("insert", ["new"]), ("update", ["old", "new"]), ("delete", ["old"])):
            keys = (", ".join(f"{row}.{column}" for column in table.key) for row in rows)
            noted = " union ".join(f"select '{table.name}', {key}" for key in keys)
            yield BoundStatement(
                f"create trigger changes_{table.name}_{action} after {action} on {table.name} "
                f"when {_IS_COPIED} begin {into} {noted}; end"
            )


def _drop_triggers() -> Iterator[BoundStatement]:
    for table in tables():
        for action in ("insert", "update", "delete"):
            yield BoundStatement(f"drop trigger if exists changes_{table.name}_{action}")
    yield BoundStatement("drop table if exists changes")


def _last_change(database: Database) -> int:
    return database.rows("select coalesce(max(place), 0) as last from changes")[0][0]


def _sizes(database: Database) -> list[int]:
    counted = [BoundStatement(f"select count(*) as rows from {table.name}") for table in large_tables()]
    return [rows[0][0] for rows in database.ask(counted).rows]
