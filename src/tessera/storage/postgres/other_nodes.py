"""Checks whether other processes are connected to a store's database."""

from __future__ import annotations

from collections.abc import Callable

from tessera.core.errors import Unavailable
from tessera.core.runtime import Runtime
from tessera.storage.postgres.connection import connect
from tessera.storage.postgres.dsn import Dsn

_GONE_SECONDS = 2  # time allowed for the server to close an exited process's connections
_POLL_SECONDS = 0.05
IN_USE = (
    "the database is in use, but this command needs exclusive access: first stop every node "
    "(Tessera service or worker) that is connected to it"
)


def require_exclusive_use(url: str, runtime: Runtime) -> None:
    """Raise `Unavailable` if another process is using the store."""
    with connect(Dsn(url))[0] as connection:
        require_eventually(lambda: not connection.run("others_here", but=None), runtime, IN_USE)


def require_eventually(condition: Callable[[], bool], runtime: Runtime, message: str) -> None:
    """Raise `Unavailable` unless `condition` holds once the sessions of exited processes have ended."""
    for _ in range(round(_GONE_SECONDS / _POLL_SECONDS)):
        if condition():
            return
        runtime.sleep(_POLL_SECONDS)
    raise Unavailable(message, definite=True)
