"""Inspects a PostgreSQL database for `tessera doctor`, even if the store is unusable. Read-only."""

from __future__ import annotations

from contextlib import closing
from typing import Any

import psycopg
from msgspec import Struct

from tessera.core.errors import TesseraError
from tessera.core.runtime import Runtime
from tessera.storage.port import Verb
from tessera.storage.postgres.connection import translate_error
from tessera.storage.postgres.database import Database
from tessera.storage.postgres.dsn import Dsn
from tessera.storage.postgres.migrate import is_partial_copy, version_of
from tessera.storage.postgres.pool import Pool
from tessera.storage.postgres.readers import Readers
from tessera.storage.postgres.rows import Server
from tessera.storage.sqlite.migrate import newest_version


class Facts(Struct, frozen=True):
    """What `tessera doctor` found out about a database. A field is None if its check could not be run."""

    shown: str  # the URL, without its password
    refusal: str | None = None  # why the database cannot be used
    server: Server | None = None
    is_pooled: bool = False
    has_wal_functions: bool = True
    schema: int | None = None  # None if the database has no store
    schema_known: int = 0
    is_part: bool = False  # the store is an incomplete copy from a move
    times: Any = None  # this and `nouns` are the results of the queries passed to `probe`
    nouns: Any = ()


def probe(url: str, runtime: Runtime, times: Verb, nouns: Verb) -> Facts:
    """Inspect a database for `tessera doctor`, and return the findings.

    `times` and `nouns` are extra checks to run, each in a read-only transaction. The first measures delays,
    such as expired leases. The second checks the stored data. Both are skipped unless the database holds a
    complete store with the current schema.
    """
    dsn = Dsn(url)
    known = newest_version()
    facts: dict[str, Any] = {"shown": dsn.shown, "schema_known": known}
    try:
        database = Database(dsn, runtime)
    except TesseraError as refusal:
        return Facts(refusal=str(refusal), **facts)
    try:
        with database.plain() as connection:
            facts |= {"is_pooled": connection.is_pooled, "has_wal_functions": connection.has_wal_functions}
            facts["server"] = database.prepared["server"].one(connection.execute, {})
            facts["schema"] = version_of(connection)
            facts["is_part"] = facts["schema"] is not None and is_partial_copy(connection)
        if facts["schema"] == known and not facts["is_part"]:
            with closing(Pool(database)) as pool:
                readers = Readers(pool, provisional=True)
                facts |= {"times": readers.read(times), "nouns": readers.read(nouns)}
    except TesseraError as refusal:
        facts["refusal"] = str(refusal)
    except psycopg.Error as error:
        facts["refusal"] = str(translate_error(error))
    finally:
        database.close()
    return Facts(**facts)
