"""What happened in a simulation, as text for people and as a digest for comparisons."""

from __future__ import annotations

import hashlib
from typing import Any

import msgspec

from tessera.core.names import APP_DECLARATIONS
from tests.support.simulation.cluster import Cluster
from tests.support.simulation.scheduler import current_process


class History:
    """The digest also covers the time and content of every request, and the type of its outcome."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self.lines: list[str] = []
        self.digest = hashlib.sha256()
        cluster.observers.append(self._observe)

    def write(self, text: str) -> None:
        """Add a line about the calling process."""
        if not self._cluster.scheduler.has_ended:
            self.lines.append(f"{self._cluster.now:8.3f}  {current_process().name}: {text}")
            self.digest.update(self.lines[-1].encode())

    def _observe(self, operation: str, request: bytes, outcome: Any) -> None:
        self.digest.update(msgspec.json.encode([self._cluster.now, operation, type(outcome).__name__]))
        if APP_DECLARATIONS.encode() not in request:  # that record names the program that runs the simulation
            self.digest.update(request)
