"""The statistics on D1 agree with a record of a random workload."""

from __future__ import annotations

import pytest

from tessera.monitoring.statistics import rollup
from tests.monitoring.statistics.recounting import check_moving_claimed_tasks, check_workload
from tests.system.cloudflare.databases import SECRET, Databases

pytestmark = pytest.mark.slow


def test_statistics_agree_with_a_recount(monkeypatch: pytest.MonkeyPatch) -> None:
    """Two connections count concurrently, and retention waits for them."""
    monkeypatch.setattr(rollup, "STATISTICS_EVENTS_PAGE", 17)
    monkeypatch.setenv("TESSERA_D1_SECRET", SECRET)
    with Databases(1) as started:
        check_workload(started.urls[0], 1, 120)


def test_moving_claimed_tasks(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("TESSERA_D1_SECRET", SECRET)
    with Databases(1) as started:
        check_moving_claimed_tasks(started.urls[0])
