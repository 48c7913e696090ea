"""The statements of the workflow view and of the other pages stay within D1's limits."""

from __future__ import annotations

from pathlib import Path

import pytest

import tessera
from tessera.monitoring.workflows import details
from tessera.testing import World
from tests.monitoring.workflows.job_checks import check_a_job_is_read_from_each_task
from tests.monitoring.workflows.workflow_queries import read, workflow
from tests.server.pages.every_page import check_lifetime, signed_in
from tests.server.pages.retried_tasks import check_counts
from tests.support.harness import StoreHarness
from tests.system.cloudflare.databases import SECRET, Databases

pytestmark = pytest.mark.slow


def test_a_workflow_is_read(monkeypatch: pytest.MonkeyPatch) -> None:
    """D1 returns a workflow's members and their history."""
    monkeypatch.setenv("TESSERA_D1_SECRET", SECRET)
    with Databases(1) as started, tessera.open(started.urls[0]) as store:
        harness = StoreHarness(World(), Path(), store)
        harness.queue("q", lease_seconds=600, heartbeat_seconds=200)
        first = harness.enqueue()
        second = harness.enqueue(depends_on=[first])
        harness.ok(harness.claim())
        members = workflow(harness, second).members
        phases = read(harness, details.details, details.AskDetails([], members)).phases

        assert [[phase.kind for phase in each] for each in phases.values()] == [
            ["queued", "attempt"],
            ["dependencies", "queued"],
        ]
        assert read(harness, details.history, details.AskHistory(first)).steps == []


def test_pages_count_a_retried_task_once(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.setenv("TESSERA_D1_SECRET", SECRET)
    with (
        Databases(1) as started,
        signed_in(started.urls[0], tmp_path) as ui,
        tessera.open(started.urls[0]) as store,
    ):
        check_counts(store, ui)


def test_every_page_renders(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    """The web UI works on an empty database, on a filled one, and after retention."""
    monkeypatch.setenv("TESSERA_D1_SECRET", SECRET)
    with Databases(1) as started:
        check_lifetime(started.urls[0], tmp_path)


def test_a_job_is_read(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("TESSERA_D1_SECRET", SECRET)
    with Databases(1) as started, tessera.open(started.urls[0]) as store:
        check_a_job_is_read_from_each_task(StoreHarness(World(), Path(), store))
