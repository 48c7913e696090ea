"""PostgreSQL backends, in-process and behind `tessera serve`.

They use the server at TESSERA_TEST_DSN, or start a temporary one if that is unset.
"""

from __future__ import annotations

import os
from contextlib import ExitStack

import tessera
from conformance.backends.http import HttpBackend
from conformance.backends.store import StoreBackend
from tessera.library import Tessera
from tessera.testing.postgres import Server, database


def new_database(stack: ExitStack) -> str:
    """Create an empty database that is dropped when `stack` closes, and return its DSN."""
    server = os.environ.get("TESSERA_TEST_DSN") or stack.enter_context(Server()).dsn
    return stack.enter_context(database(server))


class PostgresBackend(StoreBackend):
    """An in-process PostgreSQL store with the threaded engine and a fake clock."""

    def __init__(self) -> None:
        self._stack = ExitStack()
        self._dsn = self._new_store()
        super().__init__()

    def close(self) -> None:
        super().close()
        self._stack.close()

    def _new_store(self) -> str:
        return new_database(self._stack)

    def _opened(self) -> Tessera:
        return tessera.open(self._dsn, runtime=self._runtime)


class ServedPostgresBackend(HttpBackend):
    """A service on a PostgreSQL database, with a clock that the suite advances instead of sleeping."""

    def __init__(self) -> None:
        self._stack = ExitStack()
        self._dsn = new_database(self._stack)
        super().__init__()

    def close(self) -> None:
        super().close()
        self._stack.close()

    @property
    def store(self) -> str:
        """The DSN of the database to serve."""
        return self._dsn
