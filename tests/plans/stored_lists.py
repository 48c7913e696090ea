"""Store task lists as `tessera enqueue` does."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

import tessera
from tessera import Tessera
from tessera.plans import importer, preview, storing, tasks


class Lists:
    """Stores lists in a queue, and works on their tasks."""

    def __init__(self, store: Tessera, directory: Path) -> None:
        self.store = store
        self.directory = directory
        self.warnings: list[str] = []
        store.define_queue("q", max_attempts=1, coding_agents=True)

    def up(self, text: str, name: str = "plan.md") -> dict[str, int]:
        (self.directory / name).write_text(text)
        plan = importer.read_plan(self.directory / name)
        counts = self.counts = storing.store(self.store, plan, tasks.of(plan, "q"), "q")
        self.warnings = preview.warnings(plan)
        return {status.name.lower(): count for status, count in counts.totals.items()}

    def work(self, count: int = 1_000, *, ok: bool = True) -> list[str]:
        """Finish tasks as a single agent would, and return their briefs' first lines."""
        titles: list[str] = []
        while len(titles) < count and (lease := self.store.claim("q", worker="w")):
            titles.append(lease.brief.get("do", "(join)").partition("\n")[0])
            self.store.submit(lease.task_id, lease.fencing_token, {}, lease.task_id, ok=ok)
        return titles


@pytest.fixture
def lists(tmp_path: Path) -> Iterator[Lists]:
    """Uses the real clock, because tasks are ordered by the time at which they were stored."""
    with tessera.open(str(tmp_path / "store.db")) as store:
        yield Lists(store, tmp_path)
