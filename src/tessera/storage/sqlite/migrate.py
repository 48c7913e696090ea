"""Creates and upgrades the schema of a SQLite store.

A new store gets `schema.sql`, which is generated from the migrations, and any migration that is newer.
An older store gets its missing migrations in order. Each migration is committed together with its row in the
`migrations` table, so an interrupted upgrade can resume.

Migrations are additive, and a test checks that new and upgraded stores have the same schema. Stores from a
newer version, and databases that are not stores, are rejected.

Why: docs/decisions/backup-and-moving.md#migrations-only-add
"""

from __future__ import annotations

import os
import re
from pathlib import Path

import apsw

from tessera.core.errors import Unavailable
from tessera.core.runtime import Runtime
from tessera.storage.dialects import migration_for_sqlite

APPLICATION_ID = 0x54455353  # "TESS", stored in the file header
SCHEMA = Path(__file__).parents[1] / "schema.sql"
MIGRATIONS = SCHEMA.with_name("migrations")
UPGRADED = "a newer version of Tessera upgraded the store while this process had it open: upgrade and restart"
_FILE = re.compile(r"^(\d{4})_(\w+)\.sql$")
_VERSION = re.compile(r"-- Version (\d+) ")

Migration = tuple[int, str, str]  # version, name, text


def migrate(connection: apsw.Connection, runtime: Runtime, directory: Path = MIGRATIONS) -> None:
    """Create or upgrade the schema, or raise `Unavailable` if the file is not a compatible store.

    Safe to run from several processes concurrently: each step takes the write lock and rechecks the version.
    """
    if _is_of_this_version(connection, newest_version(directory)):
        return  # no lock was needed, so a read-only store opens too
    known = migrations(directory)
    while True:
        connection.execute("begin immediate")
        try:
            done = _step(connection, runtime, known)
        except BaseException:
            connection.execute("rollback")
            raise
        connection.execute("commit")
        if done:
            return


def upgraded(connection: apsw.Connection) -> Unavailable | None:
    """Return an error if a newer version of Tessera has upgraded the open store, otherwise None.

    Call this after a statement fails unexpectedly, to check whether a changed schema is the cause.
    """
    try:
        version = connection.execute("select max(version) from migrations").get
    except apsw.Error:
        return None
    return Unavailable(UPGRADED, definite=True, permanent=True) if version > newest_version() else None


def migrations(directory: Path = MIGRATIONS) -> list[Migration]:
    """Return a directory's migrations for SQLite in version order, checking that there are no gaps."""
    return [
        (version, name, migration_for_sqlite(text)) for version, name, text in in_order(files_in(directory))
    ]


def newest_version(directory: Path = MIGRATIONS) -> int:
    """Return the version of a directory's last migration, without reading any file."""
    return max(int(named[1]) for named in map(_FILE.match, os.listdir(directory)) if named)


def schema(known: list[Migration], file: Path = SCHEMA) -> str:
    """Return the SQL that creates a new store: the schema file, followed by all newer migrations.

    The first line of the schema file states which version the file represents.
    """
    text = file.read_text(encoding="utf-8")
    named = _VERSION.match(text)
    if named is None:
        raise ValueError(
            f"the SQL in {file.name} must start with its version, for example: -- Version 1 of the store"
        )
    return "\n".join([text, *(later for version, _, later in known if version > int(named[1]))])


def files_in(directory: Path) -> list[Migration]:
    """Read the migration files in a directory."""
    files = []
    for path in sorted(directory.glob("*.sql")):
        match = _FILE.match(path.name)
        if match is None:
            raise ValueError(f"{path.name} is not a valid migration name, such as 0001_add_topics.sql")
        files.append((int(match[1]), match[2], path.read_text(encoding="utf-8")))
    return files


def in_order(found: list[Migration], first: int = 1) -> list[Migration]:
    """Sort migrations by version. Raises `ValueError` unless they are numbered consecutively from `first`."""
    found = sorted(found)
    if [version for version, *_ in found] != list(range(first, first + len(found))):
        raise ValueError(f"migrations must be numbered consecutively from {first}")
    return found


def _is_of_this_version(connection: apsw.Connection, version: int) -> bool:
    if connection.execute("pragma application_id").get != APPLICATION_ID:
        return False
    try:
        return bool(connection.execute("select max(version) from migrations").get == version)
    except apsw.SQLError:
        return False


def _step(connection: apsw.Connection, runtime: Runtime, known: list[Migration]) -> bool:
    """Create the schema or apply the next migration. Return True once the schema is known to be current."""
    if not connection.execute("select count(*) from sqlite_schema").get:
        connection.execute(f"pragma application_id = {APPLICATION_ID}")
        connection.execute(schema(known))
        _record(connection, runtime, known)
        connection.execute("insert into meta (name, value) values ('store_id', ?)", (runtime.new_id("st_"),))
        return True
    if connection.execute("pragma application_id").get != APPLICATION_ID:
        raise Unavailable("this file is a database, but not a Tessera store: check the path", definite=True)
    version = connection.execute("select max(version) from migrations").get
    if version > len(known):
        raise Unavailable(
            f"this store was written by a newer Tessera (schema {version}, "
            f"this version supports {len(known)}): upgrade Tessera, or open an older backup",
            definite=True,
        )
    from tessera.storage.old_markers import SQLITE_TEXT, with_conversion  # deferred: upgrades are rare

    missing = known[version : version + 1]
    for _, name, text in missing:
        connection.execute(with_conversion(name, text, connection.execute, SQLITE_TEXT))
    _record(connection, runtime, missing)
    return not missing


def _record(connection: apsw.Connection, runtime: Runtime, applied: list[Migration]) -> None:
    for version, name, _ in applied:
        connection.execute(
            "insert into migrations (version, name, applied_at) values (?, ?, ?)",
            (version, name, runtime.now_us()),
        )
    runtime.crash_point("migrate.written")
