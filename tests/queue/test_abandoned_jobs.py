"""A model job that was asked to stop ends after an hour without a report, but still accepts its cost."""

from __future__ import annotations

from pathlib import Path

import pytest

import tessera
from tests.support.harness import LAPSE, StoreHarness
from tests.support.refusals import refused

HOUR = 3_600


@pytest.fixture(params=["lapse", "release"])
def stopped(harness: StoreHarness, request: pytest.FixtureRequest) -> StoreHarness:
    """A store whose job `j` has just been asked to stop."""
    lease = harness.leased(task_id="t")
    harness.store.register_job("t", lease.fencing_token, "j", "model")
    if request.param == "release":
        harness.store.release("t", lease.fencing_token)
    else:
        harness.world.pass_seconds(LAPSE)
        harness.store.reap()
    return harness


def status(store: tessera.Tessera) -> str:
    [job] = store.jobs().jobs
    return job.status


def test_it_ends_an_hour_after_the_last_report(stopped: StoreHarness) -> None:
    for _ in range(2):
        stopped.world.pass_seconds(HOUR - 1)
        assert status(stopped.store) == "cancel_requested"
        stopped.store.update_job("j", "in_progress")

    stopped.world.pass_seconds(HOUR)

    assert status(stopped.store) == "incomplete"
    assert stopped.store.register_job("t", 1, "j", "model").status == "incomplete"


def test_late_reports_record_the_cost(stopped: StoreHarness, tmp_path: Path) -> None:
    """The status is final, the task and its next lease are unaffected, and an export preserves this."""
    stopped.world.pass_seconds(HOUR)
    stopped.claim()

    for cost, reported in enumerate(["in_progress", None, "cancelled", "completed"], start=1):
        job = stopped.store.update_job("j", reported, {"total_tokens": cost}, cost)
        assert (job.status, job.cost_usd, job.usage) == ("incomplete", cost, {"total_tokens": cost})

    assert (stopped.store.costs().total_usd, stopped.state("t")) == (4, "leased")
    assert stopped.log()[-1].data == {"job_id": "j", "status": "incomplete"}
    assert stopped.store.verify().ok
    with tessera.open(str(tmp_path / "copy.db"), runtime=stopped.world.runtime()) as copy:
        copy.import_lines(stopped.store.export())
        assert copy.update_job("j", "completed", None, 5).status == "incomplete"


def test_a_reported_end_stays_strict(stopped: StoreHarness) -> None:
    stopped.store.update_job("j", "completed")
    stopped.world.pass_seconds(HOUR)

    assert status(stopped.store) == "completed"
    refused(stopped, "invalid_state", stopped.store.update_job, "j", "failed")
