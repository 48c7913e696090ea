"""Puts a store in the schema that its URL names, and never in another one."""

from __future__ import annotations

from contextlib import suppress

from psycopg import errors

from tessera.core.errors import Unavailable
from tessera.core.runtime import Runtime
from tessera.storage.postgres.connection import Connection
from tessera.storage.postgres.dsn import Dsn
from tessera.storage.postgres.migrate import migrate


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
