"""Cloudflare D1 backends, in-process and behind `tessera serve`.

The database Worker runs locally under Miniflare.
"""

from __future__ import annotations

import tessera
from conformance.backends.http import HttpBackend
from conformance.backends.store import StoreBackend
from tessera.library import Tessera
from tests.system.cloudflare.databases import SECRET, Databases


class D1Backend(StoreBackend):
    """An in-process D1 store with the threaded engine and a fake clock."""

    def __init__(self) -> None:
        self._databases = Databases()
        super().__init__()

    def close(self) -> None:
        super().close()
        self._databases.close()

    def _opened(self) -> Tessera:
        return tessera.open(self._databases.urls[0], runtime=self._runtime)


class ServedD1Backend(HttpBackend):
    """A service on a D1 database, with a clock that the suite advances instead of sleeping."""

    settings = {"TESSERA_D1_SECRET": SECRET}

    def __init__(self) -> None:
        self._databases = Databases()
        super().__init__()

    def close(self) -> None:
        super().close()
        self._databases.close()

    @property
    def store(self) -> str:
        """The URL of the database to serve."""
        return self._databases.urls[0]
