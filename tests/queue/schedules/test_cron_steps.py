"""A cron step larger than its field is rejected for new schedules and tolerated in stored ones."""

from __future__ import annotations

from contextlib import closing

from tests.support.harness import StoreHarness
from tests.support.raw_sql import open_sqlite
from tests.support.refusals import refused

TASK = {"queue": "q", "kind": "k", "brief": {}}
OVERSIZED = "*/90 * * * *"


def test_a_new_expression_is_rejected(harness: StoreHarness) -> None:
    error = refused(harness, "invalid_request", harness.store.define_schedule, "s", task=TASK, cron=OVERSIZED)
    assert "--every 90m" in error.detail


def test_a_stored_expression_keeps_working(harness: StoreHarness) -> None:
    """It can be defined again unchanged, paused and resumed, and it stays due every hour."""
    harness.store.define_schedule("s", task=TASK, cron="0 * * * *", missed="all", overlap="allow")
    with closing(open_sqlite(harness.path)) as connection:
        connection.execute("update schedules set cron = ?", (OVERSIZED,))
    store = harness.reopened()

    store.define_schedule("s", task=TASK, cron=OVERSIZED)
    store.pause_schedule("s")
    store.resume_schedule("s")
    harness.world.pass_seconds(3 * 3_600)
    store.reap()

    assert len(store.tasks("q").tasks) == 3
    refused(harness, "invalid_request", store.define_schedule, "s", cron="*/120 * * * *")
