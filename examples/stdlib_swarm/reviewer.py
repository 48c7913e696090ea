"""A simulated reviewer that approves parked tasks using a separate API key."""

from __future__ import annotations

import time
from typing import Final

from tessera.library import Tessera

ANSWER: Final = {"approved": True, "note": "analyze them all"}


class Reviewer:
    """A reviewer that approves each parked task shortly after first seeing it."""

    def __init__(self, store: Tessera, thinking_seconds: float = 2) -> None:
        self._store = store
        self._delay_seconds = thinking_seconds
        self._seen: dict[tuple[str, int], float] = {}

    def poll(self) -> None:
        """Approve the tasks that have waited long enough. The key that parked a task cannot resume it."""
        for task in self._store.tasks(queue="study", state="waiting", kind="package").tasks:
            if task.wait_reason != "input":
                continue
            since = self._seen.setdefault((task.task_id, task.parks), time.monotonic())
            if time.monotonic() - since >= self._delay_seconds:
                self._store.resume(task.task_id, ANSWER, park=task.parks)
