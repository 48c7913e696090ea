"""Creates and upgrades the schema of a PostgreSQL store. Safe when several nodes start concurrently.

A new database gets `schema_postgres.sql`, which is generated from the migrations, and any migration that is
newer. That is one transaction under an advisory lock, so a second node waits and then finds nothing to do.
An older store gets its missing migrations from `upgrade.py`.

Migrations are additive and share SQLite's version numbers.
"""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path
from typing import Any, Final

import psycopg
from psycopg import errors

from tessera.core.errors import Unavailable
from tessera.core.runtime import Runtime
from tessera.storage.dialects import migration_for_postgres
from tessera.storage.postgres.connection import ADVISORY_CLASS, Connection
from tessera.storage.postgres.dsn import Dsn
from tessera.storage.postgres.upgrade import MIGRATING, Upgrade
from tessera.storage.sqlite import migrate as migrate_files

SCHEMA = migrate_files.SCHEMA.with_name("schema_postgres.sql")
MIGRATIONS = migrate_files.MIGRATIONS / "postgres"
MOVE_IN_PROGRESS: Final = "a store is being moved to this database"
FINISH_MOVE_HINT: Final = "run `tessera migrate-store` again to finish the move"
_BEGUN_WITH = 4  # the version of the first PostgreSQL migration
_EARLIER = ("queue", "blobs", "feeds", "parks")  # the SQLite migrations that it includes


def set_up(connection: Connection, dsn: Dsn, runtime: Runtime, *, whole: bool = True) -> None:
    """Create the URL's `schema` if it is missing, then create or upgrade the store with `migrate`."""
    session = connection.session
    if dsn.schema and session.missing_schema:
        # Another node may be creating it too. A lack of privileges is reported below.
        with suppress(errors.DuplicateSchema, errors.UniqueViolation, errors.InsufficientPrivilege):
            connection.execute(f"create schema {session.search_path}")
        session = connection.read_session(dsn)
    if not session.has_store:
        if session.default_store and not dsn.schema and connection.info.backend_pid != session.process:
            raise Unavailable(
                f"search_path {session.search_path} has no store, but schema {session.default_store} has "
                "one, perhaps because the connection pooler used to ignore `options`: choose a schema in "
                f"the URL, such as schema={session.default_store}",
                definite=True,
            )
        if session.missing_schema:
            raise Unavailable(
                f"schema {session.missing_schema} does not exist, or this role may not use it: create the "
                f'schema with `create schema "{session.missing_schema}" authorization ROLE`',
                definite=True,
            )
    migrate(connection, runtime, whole=whole, lock_class=session.lock_class)


def migrate(
    connection: psycopg.Connection[Any],
    runtime: Runtime,
    directory: Path = MIGRATIONS,
    *,
    whole: bool = True,
    lock_class: int = ADVISORY_CLASS,
) -> None:
    """Create or upgrade the schema. The connection must not be in a transaction.

    Raises `Unavailable` if the database has another program's tables, or was written by a newer Tessera. A
    store that `tessera migrate-store` has only partly copied is rejected too. Pass `whole=False` to accept
    it.
    """
    newest = migrate_files.newest_version(directory.parent)
    version = version_of(connection) or _create(connection, runtime, migrations(directory), lock_class)
    if version > newest:
        raise Unavailable(
            f"this store was written by a newer Tessera (schema {version}, this version supports {newest}): "
            "upgrade this node, or restore an older backup",
            definite=True,
        )
    if whole and is_partial_copy(connection):
        raise Unavailable(f"{MOVE_IN_PROGRESS}: {FINISH_MOVE_HINT}", definite=True)
    if version < newest:
        missing = [each for each in migrations(directory) if each[0] > version]
        Upgrade(connection, runtime, lock_class).run(missing)


def migrations(directory: Path = MIGRATIONS) -> list[migrate_files.Migration]:
    """Return all migrations in version order. Those without a file in `directory` are translated."""
    own = migrate_files.files_in(directory)
    apart = {version for version, *_ in own}
    common = [
        (version, name, migration_for_postgres(text))
        for version, name, text in migrate_files.files_in(directory.parent)
        if version >= _BEGUN_WITH and version not in apart
    ]
    return migrate_files.in_order(own + common, _BEGUN_WITH)


def version_of(connection: psycopg.Connection[Any]) -> int | None:
    """Return the schema version, or None if the database contains no store."""
    if not {"meta", "count_slots", "migrations"} <= _tables(connection):
        return None
    return _scalar(connection, "select max(version) from migrations")


def is_partial_copy(connection: psycopg.Connection[Any]) -> bool:
    """Return True if the database holds a partial store, from an unfinished `tessera migrate-store`."""
    return bool(_scalar(connection, "select count(*) from meta where name = 'moving'"))


def _require_empty(connection: psycopg.Connection[Any]) -> None:
    """Raise `Unavailable` if the current schema is missing or contains another program's tables."""
    if _scalar(connection, "select current_schema()") is None:
        raise Unavailable(
            "the database role's search_path names no existing schema: create the schema or fix search_path",
            definite=True,
        )
    if _tables(connection):
        raise Unavailable(
            "this schema contains other tables and no Tessera store: name an unused schema in the URL, as in "
            "postgresql://host/database?schema=tessera, or create a dedicated database",
            definite=True,
        )


def _tables(connection: psycopg.Connection[Any]) -> set[str]:
    """Return the names of the tables, views and sequences in the current schema.

    The result includes tables that another process has only just created.
    """
    # Query `pg_class` directly, because lookups by name use a cache that may miss new tables.
    rows = connection.execute(
        "select c.relname from pg_class c join pg_namespace n on n.oid = c.relnamespace "
        "where n.nspname = current_schema() and c.relkind in ('r', 'v', 'p', 'S')"
    )
    return {name for (name,) in rows}


def _create(
    connection: psycopg.Connection[Any],
    runtime: Runtime,
    known: list[migrate_files.Migration],
    lock_class: int,
) -> int:
    """Create a store, unless another node does so first. Return the store's schema version."""
    with connection.transaction():
        connection.execute("select pg_advisory_xact_lock(%s::int4, %s::int4)", (lock_class, MIGRATING))
        if version := version_of(connection):
            return version
        _require_empty(connection)
        # Later results wait for a synchronous commit, which covers this one too.
        connection.execute("set local synchronous_commit = local")
        if lock_class != ADVISORY_CLASS:  # a marker for the statement `session`
            connection.execute("create domain own_locks as boolean")
        connection.execute(migrate_files.schema(known, SCHEMA).encode())
        _record(connection, runtime, [(number, name, "") for number, name in enumerate(_EARLIER, 1)])
        _record(connection, runtime, known[1:])
        connection.execute("insert into meta (name, words) values ('store_id', %s)", (runtime.new_id("st_"),))
    return known[-1][0]


def _record(
    connection: psycopg.Connection[Any], runtime: Runtime, applied: list[migrate_files.Migration]
) -> None:
    for version, name, _ in applied:
        connection.execute(
            "insert into migrations (version, name, applied_at) values (%s, %s, %s)",
            (version, name, runtime.now_us()),
        )
    runtime.reach("migrate.written")


def _scalar(connection: psycopg.Connection[Any], sql: str) -> Any:
    row = connection.execute(sql.encode()).fetchone()
    assert row is not None
    return row[0]
