"""Checks whether other processes are connected to a store's database."""

from __future__ import annotations

from tessera.core.errors import Unavailable
from tessera.core.limits import SECOND_US
from tessera.core.runtime import Runtime
from tessera.storage.postgres.connection import ENGINE, Dsn, Prepared, connect

_GONE_SECONDS = 2  # time allowed for the server to close an exited process's connections
_POLL_SECONDS = 0.05


def alone(url: str, runtime: Runtime) -> None:
    """Raise `Unavailable` if another process is using the store."""
    statement = Prepared(ENGINE["others_here"])
    until = runtime.elapsed_us() + _GONE_SECONDS * SECOND_US
    connection, _ = connect(Dsn(url))
    with connection:
        while statement.one(connection.execute, {"but": ""}).value:
            if runtime.elapsed_us() > until:
                raise Unavailable(
                    "the database is in use, but this command needs exclusive access: first stop every node "
                    "(Tessera service or worker) that is connected to it",
                    definite=True,
                )
            runtime.sleep(_POLL_SECONDS)
