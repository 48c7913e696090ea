"""Simulate a process crash by copying the store's files at a crash point and reopening the copy."""

from __future__ import annotations

import os
import subprocess
from collections.abc import Callable
from dataclasses import replace
from itertools import count
from pathlib import Path
from typing import Any

import tessera
from tests.support.harness import StoreHarness
from tests.system.cases.races import attempt

_numbers = count(1)


class CrashableStore:
    """Reopens a harness's store so that a test can simulate a crash at any crash point."""

    def __init__(self, harness: StoreHarness) -> None:
        self.harness = harness
        self._left = 0
        self._snapshot: Path | None = None
        self._open()

    def crash_during(self, action: Callable[[], Any], nth: int) -> bool:
        """Run an action and simulate a crash at its nth crash point. Return True if that point was reached.

        After a crash, the harness uses the files as they were at that point, and the response is discarded.
        """
        self._left = nth
        self._snapshot = None
        attempt(action)
        self._left = 0
        if self._snapshot is None:
            return False
        self.harness.store.close()
        self.harness.path = self._snapshot
        self._open()
        return True

    def _open(self) -> None:
        runtime = replace(self.harness.world.runtime(), crash_point=self._reach)
        self.harness.store = tessera.open(str(self.harness.path), runtime=runtime)

    def _reach(self, _point: str) -> None:
        self._left -= 1
        if self._left == 0:
            self._snapshot = crash_snapshot(self.harness.path)


def crash_snapshot(path: Path) -> Path:
    """Copy the database and its write-ahead log as a crash would leave them, and return the copy's path.

    A subprocess makes the copy, because closing the file in this process would release its locks on it.
    """
    copy = path.with_name(f"snapshot-{next(_numbers)}.db")
    for suffix in ("", "-wal"):
        if os.path.exists(f"{path}{suffix}"):
            subprocess.run(["cp", f"{path}{suffix}", f"{copy}{suffix}"], check=True)
    return copy
