"""The PostgreSQL engine for commands, which upgrades a store that others are using only in order to write.

After an upgrade, older versions cannot open the store. A look at it from a newer installation must not
prevent a fleet's processes from restarting.
"""

from __future__ import annotations

import asyncio
import threading
from concurrent.futures import Executor
from typing import Any

from tessera.core.errors import Unavailable
from tessera.core.runtime import Runtime
from tessera.storage.jobs import Job
from tessera.storage.port import LoopWrites, OptionalWrite, Transaction, Verb
from tessera.storage.postgres.connection import Connection
from tessera.storage.postgres.database import Database
from tessera.storage.postgres.engine import PostgresEngine
from tessera.storage.postgres.migrate import is_part, version_of
from tessera.storage.postgres.older_schema import missing_tables, with_tables
from tessera.storage.postgres.other_nodes import require
from tessera.storage.remote_engine import Backend
from tessera.storage.sqlite.migrate import newest_version

_TOO_OLD = (
    "the store must be upgraded before this version can use it, but older processes are still connected: "
    "use their version, or follow the upgrade guide and run `tessera upgrade-store`"
)


class DeferredUpgradeEngine(PostgresEngine):
    """Reads an older store as it is, until the first write or until another process upgrades it."""

    def __init__(self, url: str, runtime: Runtime) -> None:
        self._older_version: int | None = None  # the store's version, while its upgrade is deferred
        self._older_backend: Backend | None = None  # kept after the upgrade, for queries that are running
        self._upgrading = threading.Lock()
        super().__init__(url, runtime)

    def _set_up(self, database: Database, connection: Connection) -> None:
        if self._upgrading.locked() or not self._defer(database, connection):
            super()._set_up(database, connection)

    def _defer(self, database: Database, connection: Connection) -> bool:
        """Adapt the statements to an older store that may be in use. Return False for any other store."""
        version = version_of(connection) if connection.session.has_store else None
        if version is None or version >= newest_version() or is_part(connection):
            return False
        tables = missing_tables(version, connection.session.schema)
        if tables is None:
            require(lambda: not connection.run("others_here", but=None), database.runtime, _TOO_OLD)
            return False
        if not (connection.is_pooled or connection.run("other_sessions")):
            return False
        for statement in database.prepared.values():
            statement.text = with_tables(statement.text, tables)
        self._older_version = version
        return True

    def _upgrade(self) -> None:
        """Connect again with the current schema, if the upgrade was deferred."""
        if self._older_version is None:
            return
        self._check_open()
        with self._upgrading:
            if self._older_version is not None:
                self._older_backend, self._backend = self._backend, self._open()
                self._older_version = None

    def read(self, query: Verb, *args: Any) -> Any:
        """Run a read-only operation and return its result."""
        if self._older_version is not None and super().read(_schema_version) != self._older_version:
            self._upgrade()  # the tables and columns that were missing may now have values
        return super().read(query, *args)

    def _start(self, job: Job) -> None:
        if self._older_version is not None and isinstance(job.verb, OptionalWrite):
            raise Unavailable("the store has an older schema: run `tessera upgrade-store`", definite=True)
        self._upgrade()
        super()._start(job)

    def on_loop(self, loop: asyncio.AbstractEventLoop, threads: Executor) -> LoopWrites:
        """Upgrade the store, and return an adapter for writing to it from `loop`."""
        self._upgrade()
        return super().on_loop(loop, threads)

    def close(self) -> None:
        """Finish the queued operations and disconnect."""
        super().close()
        older, self._older_backend = self._older_backend, None
        if older is not None:
            older.drain()
            older.close()


def _schema_version(tx: Transaction, _: Runtime) -> int:
    return int(tx.one("schema_of_store").value)
