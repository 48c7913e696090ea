"""The PostgreSQL engine for commands that may only read, which never upgrades a store that others use.

After an upgrade, older versions cannot open the store. A look at it from a newer installation must not
prevent a fleet's processes from restarting.
"""

from __future__ import annotations

from typing import Final

from tessera.storage.postgres.connection import Connection
from tessera.storage.postgres.database import Database
from tessera.storage.postgres.engine import PostgresEngine
from tessera.storage.postgres.migrate import is_part, version_of
from tessera.storage.postgres.other_nodes import require
from tessera.storage.sqlite.migrate import newest_version

_TOO_OLD: Final = (
    "the store must be upgraded before this version can use it, but other processes may be using it: "
    "use their version, or follow the upgrade guide and run `tessera upgrade-store`"
)


class GuardedEngine(PostgresEngine):
    """Refuses an older store unless nothing else is connected to its database."""

    def _set_up(self, database: Database, connection: Connection) -> None:
        version = version_of(connection) if connection.session.has_store else None
        if version is not None and version < newest_version() and not is_part(connection):
            # A pooler hides the processes behind it.
            require(
                lambda: not (connection.is_pooled or connection.run("other_sessions")),
                database.runtime,
                _TOO_OLD,
            )
        super()._set_up(database, connection)
