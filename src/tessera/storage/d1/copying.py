"""Copies a D1 store to a SQLite file while other processes keep writing.

D1 cannot hold a snapshot across requests, so triggers record which rows change during the copy, and those
rows are copied again. Writes are blocked while the last few are copied. The file is thus a snapshot of the
store at that moment.

If the copying process crashes, its triggers stop firing after a minute, and the next copy removes them.
"""

from __future__ import annotations

import math
from collections.abc import Iterator
from typing import Final

from tessera.core.errors import Unavailable
from tessera.core.operations.progress import ProgressCallback
from tessera.storage.d1.database import Database
from tessera.storage.d1.statements import BoundStatement
from tessera.storage.d1.store_locks import Hold, lock_store
from tessera.storage.d1.transfer import pages
from tessera.storage.sqlite.transfer import SqliteTarget
from tessera.storage.transfer_tables import SMALL_TABLES, Row, Table, large_tables, tables

_KEY: Final = ("a", "b", "c", "d")  # a changed row's key columns; most tables use fewer
_CHANGES: Final = f"create table changes (place integer primary key, name text not null, {', '.join(_KEY)})"
_BLOCKING_CHANGES_MAX: Final = 500  # block writes once at most this many changes remain
_CHANGES_PER_BATCH: Final = 5_000
_IS_COPIED: Final = f"exists (select 1 from holds where hold = {Hold.COPYING:d} and until > unixepoch())"


def copy_to_file(database: Database, target: SqliteTarget, on_progress: ProgressCallback) -> None:
    """Copy all rows of a store into a new file, including rows that change during the copy."""
    with lock_store(database, Hold.COPYING):
        database.ask([*_drop_triggers(), BoundStatement(_CHANGES), *_create_triggers()])
        try:
            done = 0
            of = sum(_sizes(database))
            for table in tables():
                for page in _pages_to_copy(database, table):
                    on_progress(f"copy {table.name}", done, of)
                    _put(target, table, page)
                    done += len(page)
            position = 0
            left = _last_change(database)
            before = math.inf
            while _BLOCKING_CHANGES_MAX < left < before:  # catch up as long as the backlog shrinks
                on_progress("copy changes", position, position + left)
                _apply_changes(database, target, position, position + left)
                position = position + left
                before = left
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
                target.exchange(table, map(tuple, database.rows(keys)), [])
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
        target.exchange(table, [], page)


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
