"""The store on Cloudflare D1, in this process and behind `tessera serve`. The database Worker runs on this
machine, under miniflare.
"""

from __future__ import annotations

import tessera
from conformance.backends.http import HttpBackend
from conformance.backends.store import StoreBackend
from tessera.library import Tessera
from tests.system.cloudflare.databases import SECRET, Databases


class D1Backend(StoreBackend):
    """The engine for threads, on a scripted clock."""

    def __init__(self) -> None:
        self._databases = Databases()
        super().__init__()

    def close(self) -> None:
        super().close()
        self._databases.close()

    def _opened(self) -> Tessera:
        return tessera.open(self._databases.urls[0], runtime=self._runtime)


class ServedD1Backend(HttpBackend):
    """A service on a database, its clock pushed instead of slept through."""

    slowness = 20
    settings = {"TESSERA_D1_SECRET": SECRET}

    def __init__(self) -> None:
        self._databases = Databases()
        super().__init__()

    def close(self) -> None:
        super().close()
        self._databases.close()

    @property
    def store(self) -> str:
        """What is served."""
        return self._databases.urls[0]
