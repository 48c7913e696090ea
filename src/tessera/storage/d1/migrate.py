"""Creates and upgrades the schema of a D1 store, using SQLite's schema and migrations.

Each migration runs in the same batch that records it in the `migrations` table, so an interrupted upgrade can
resume. If two processes upgrade concurrently, the slower process fails to insert that record and rereads the
schema version.
"""

from __future__ import annotations

import re
import sqlite3
from collections.abc import Iterator
from typing import Final, NamedTuple

from tessera.core.errors import Unavailable
from tessera.storage.d1.database import Database
from tessera.storage.d1.statements import BoundStatement, bind_values
from tessera.storage.d1.worker import NoResponse, Rejected, Unreachable
from tessera.storage.old_markers import SQLITE_TEXT, with_conversion
from tessera.storage.sqlite.migrate import Migration, migrations, schema

# The tables that only D1 needs: commit markers and store locks.
D1_TABLES: Final = (
    "create table marks (writer text primary key, number integer not null, given_up integer not null, "
    "at integer not null) strict, without rowid",
    "create table holds (hold integer primary key, holder text not null, until integer not null) strict",
)
MOVE_IN_PROGRESS: Final = "a store is being moved to this database"
FINISH_MOVE_HINT: Final = "run `tessera migrate-store` again to finish the move"
_QUOTED_OR_COMMENT: Final = re.compile(r"""('[^']*'|"[^"]*")|--[^\n]*""")
_STATE_QUERIES: Final = (
    "select max(version) as version, lower(hex(randomblob(12))) as node from migrations",
    "select 1 as one from marks limit 0",
    "select 1 as part from meta where name = 'moving'",
)
_TABLES: Final = (
    "select name from sqlite_schema where type = 'table' and name not like 'sqlite%' "
    "and name not like '\\_cf%' escape '\\' and name <> 'd1_migrations'"
)


class SchemaState(NamedTuple):
    """A database's schema version, and whether a store is still being copied into it."""

    version: int | None  # None if the database is empty
    is_part: bool  # the store is an incomplete copy from a move


def migrate(database: Database, *, whole: bool = True) -> None:
    """Create or upgrade the schema, or raise `Unavailable` if the database is not a compatible store.

    A store that `tessera migrate-store` has only partly copied is rejected too. Pass `whole=False` to accept
    it.
    """
    known = migrations()
    backoff = database.backoff()
    state = read_schema_state(database)
    while state.version != len(known):
        version = state.version
        if version is not None and version > len(known):
            raise Unavailable(
                f"this store was written by a newer Tessera (schema {version}, "
                f"this version supports {len(known)}): upgrade Tessera, or open another store",
                definite=True,
            )
        missing = known if version is None else known[version : version + 1]
        _, name, text = missing[0]
        text = schema(known) if version is None else with_conversion(name, text, database.rows, SQLITE_TEXT)
        batch = [BoundStatement(sql) for sql in statements_of(text)] + list(_recorded(database, missing))
        if version is None:
            store_id = database.runtime.new_id("st_")
            batch += [
                *map(BoundStatement, D1_TABLES),
                BoundStatement("insert into meta (name, value) values ('store_id', ?1)", (store_id,)),
            ]
        try:
            database.run(batch)
        except (Unreachable, NoResponse) as error:
            state = read_schema_state(database)
            if state.version == version:  # otherwise the migration committed
                database.wait_or_raise(backoff, error)
                continue
        except Rejected as rejected:
            if read_schema_state(database).version == version:
                raise Unavailable(
                    f"could not upgrade the store's schema because D1 rejected the migration: {rejected}",
                    definite=True,
                ) from rejected
        database.runtime.crash_point("migrate.written")
        state = read_schema_state(database)
        backoff = database.backoff()
    if whole and state.is_part:
        raise Unavailable(f"{MOVE_IN_PROGRESS}: {FINISH_MOVE_HINT}", definite=True)


def read_schema_state(database: Database) -> SchemaState:
    """Read a database's schema state. Raises `Unavailable` if it contains another program's tables."""
    try:
        # The first query also generates the random id of this process. All fail if there is no store.
        [[version, database.node]], _, part = database.ask(list(map(BoundStatement, _STATE_QUERIES))).rows
    except Rejected as rejected:
        if database.rows(_TABLES):
            raise Unavailable(
                "this D1 database contains other tables and no Tessera store: create a dedicated database",
                definite=True,
                inside=database.shown,
            ) from rejected
        return SchemaState(None, is_part=False)
    return SchemaState(version, bool(part))


def statements_of(script: str) -> Iterator[str]:
    """Split an SQL script into statements and remove the comments.

    D1 rejects any text, even a comment, that follows the end of a statement.
    """
    statement = ""
    for line in _QUOTED_OR_COMMENT.sub(lambda match: match[1] or "", script).splitlines():
        if line.strip():
            statement += line.rstrip() + "\n"
            if sqlite3.complete_statement(statement):
                yield statement
                statement = ""


def _recorded(database: Database, applied: list[Migration]) -> Iterator[BoundStatement]:
    for version, name, _ in applied:
        yield bind_values(
            "insert into migrations (version, name, applied_at) values (?1, ?2, ?3)",
            (version, name, database.runtime.now_us()),
        )
