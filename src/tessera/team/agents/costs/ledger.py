"""Keep what a repository's agents have spent today, and what is set aside for those that are running.

The ledger is a file, because started agents, `tessera up` and the planner may use different stores.
"""

from __future__ import annotations

import hashlib
import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

import msgspec
from msgspec import Struct

from tessera.core.documents import lenient
from tessera.core.locations.repository_store import repository_of
from tessera.core.runtime import Runtime
from tessera.core.system.atomic_write import write_atomically
from tessera.core.system.file_lock import locked
from tessera.core.times.timestamps import rfc3339
from tessera.wake.reporting.presence import Process

LEDGER_FILE: Final = "spending.json"


class Reservation(Struct):
    """The unspent dollars of a running agent's share, and the process that holds them."""

    usd: float
    queue: str
    is_included: bool
    process: Process


class Day(Struct):
    """The spending of one day (UTC). An approval grants what was spent until then."""

    date: str
    usd: float = 0
    included_usd: float = 0  # the list price of what subscriptions include
    tokens: int = 0
    granted_usd: float = 0
    granted_tokens: int = 0
    reservations: dict[str, Reservation] = {}


class Ledger:
    """The ledger of the repository that contains `directory`, which all of its worktrees share.

    Attributes:
        id: Identifies the repository in a store that others use too.
    """

    def __init__(self, directory: Path, runtime: Runtime) -> None:
        repository = repository_of(directory)
        assert repository is not None
        self._file = repository.state / LEDGER_FILE
        self._runtime = runtime
        self.id = hashlib.sha256(os.fsencode(self._file.resolve())).hexdigest()[:12]

    def read(self) -> Day:
        """Return today's spending, without the reservations of processes that have ended."""
        today = rfc3339(self._runtime.now_us())[:10]
        saved = lenient.read(self._file, Day) or Day(today)
        day = saved if saved.date == today else Day(today)
        day.reservations = {
            key: each for key, each in saved.reservations.items() if each.process.is_running()
        }
        return day

    @contextmanager
    def changing(self) -> Iterator[Day]:
        """Yield today's spending under a lock, and save it afterwards."""
        self._file.parent.mkdir(parents=True, exist_ok=True)
        with locked(self._file.with_suffix(".lock")):
            day = self.read()
            yield day
            write_atomically(self._file, msgspec.json.encode(day))
