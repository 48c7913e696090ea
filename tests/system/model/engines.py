"""Empty stores, backups and restores on each storage engine."""

from __future__ import annotations

import tempfile
from contextlib import ExitStack
from itertools import count
from pathlib import Path

import tessera
from tessera.core.runtime import Runtime
from tessera.testing.postgres import database
from tests.support.long_runs import LONG
from tests.system.cloudflare.databases import Databases

MEMORY = Path("/dev/shm")  # these tests are about what is stored, not about disks
D1_DATABASES_PER_PROCESS = 8


class Sqlite:
    """Stores in files. Leaving the context deletes everything that was created in it."""

    name = "Sqlite()"
    has_sql_access = True
    # In calls. In between, only tasks that should have changed are read.
    full_read_interval = 1 if LONG else 10

    def __enter__(self) -> Sqlite:
        self.cleanup = ExitStack()
        directory = tempfile.TemporaryDirectory(dir=MEMORY if MEMORY.is_dir() else None)
        self._directory, self._numbers = self.cleanup.enter_context(directory), count()
        return self

    def __exit__(self, *error: object) -> None:
        self.cleanup.close()

    def new_file(self) -> str:
        return f"{self._directory}/{next(self._numbers)}.db"

    def new_store(self) -> str:
        """Return the URL of an empty store."""
        return self.new_file()

    def backup(self, url: str, runtime: Runtime) -> str:
        """Copy a closed store to a file, and return its path."""
        file = self.new_file()
        with tessera.open(url, runtime=runtime) as store:
            store.backup(file)
        return file

    def restore(self, file: str, url: str, runtime: Runtime) -> str:
        """Replace the closed store at `url` with a backup, and return the URL of the result."""
        tessera.restore(file, url, force=True, runtime=runtime)
        return url


class Postgres(Sqlite):
    """Stores on a PostgreSQL server. `migrate_store` takes the place of pg_dump and pg_restore."""

    name = "Postgres(postgres)"
    full_read_interval = 25

    def __init__(self, server: str) -> None:
        self._server = server

    def new_store(self) -> str:
        return self.cleanup.enter_context(database(self._server))

    def backup(self, url: str, runtime: Runtime) -> str:
        file = self.new_file()
        tessera.migrate_store(url, file, runtime=runtime)
        return file

    def restore(self, file: str, url: str, runtime: Runtime) -> str:
        url = self.new_store()
        tessera.migrate_store(file, url, runtime=runtime)
        tessera.new_epoch(url, runtime=runtime)
        return url


class D1(Sqlite):
    """Stores on D1, under miniflare."""

    name = "D1()"
    has_sql_access = False
    full_read_interval = 50

    def __enter__(self) -> Sqlite:
        self._unused: list[str] = []
        return super().__enter__()

    def new_store(self) -> str:
        if not self._unused:
            self._unused = self.cleanup.enter_context(Databases(D1_DATABASES_PER_PROCESS)).urls
        return self._unused.pop()

    def restore(self, file: str, url: str, runtime: Runtime) -> str:
        url = self.new_store()
        tessera.restore(file, url, runtime=runtime)
        return url
