"""The in-process backend: one SQLite file, a fake clock and seeded randomness."""

from __future__ import annotations

import random
import tempfile
from dataclasses import replace
from pathlib import Path

import tessera
from conformance.backend import Backend
from tessera.core.runtime import Runtime
from tessera.library import Tessera
from tessera.testing import World, open_on_loop


class StoreBackend(Backend):
    """An in-process SQLite store. A restart reopens the file without advancing the clock."""

    def __init__(self) -> None:
        self._home = tempfile.TemporaryDirectory(prefix="tessera-conformance-")
        self._world = World()
        # The retry tests need real backoff jitter. A fixed seed keeps runs reproducible.
        self._runtime = replace(self._world.runtime(), uniform=random.Random(6).uniform)
        self.client = self._opened()

    def pass_seconds(self, seconds: float) -> None:
        self._world.pass_seconds(seconds)

    def restart(self) -> None:
        self.client.close()
        self.client = self._opened()

    def close(self) -> None:
        self.client.close()
        self._home.cleanup()

    def _opened(self) -> Tessera:
        return self._open(str(Path(self._home.name) / "tessera.db"), runtime=self._runtime)

    @staticmethod
    def _open(path: str, *, runtime: Runtime) -> Tessera:
        return tessera.open(path, runtime=runtime)


class LoopBackend(StoreBackend):
    """An in-process SQLite store with the event-loop engine, where operations share commits."""

    @staticmethod
    def _open(path: str, *, runtime: Runtime) -> Tessera:
        return open_on_loop(path, runtime=runtime)
