"""`new_epoch` invalidates earlier leases and tokens in a store that was restored with external tools."""

from __future__ import annotations

import subprocess
import sys

import psycopg
import pytest

import tessera
from tessera.core.errors import InvalidRequest, NotFound, StaleLease
from tessera.testing.postgres import on_database
from tests.maintenance.conftest import SampleStore

pytestmark = pytest.mark.empty_database


@pytest.fixture(params=["file", "database"])
def store_url(sample: SampleStore, request: pytest.FixtureRequest) -> str:
    """The sample store's URL, on each engine."""
    if request.param == "file":
        return sample.path
    dsn: str = request.getfixturevalue("dsn")
    tessera.migrate_store(sample.path, dsn)
    return dsn


@pytest.mark.external
def test_earlier_leases_and_numbers_are_invalidated(sample: SampleStore, store_url: str) -> None:
    """Leases are released, all counters continue above the epoch, receipts replay, and the store verifies."""
    held = sample.issued["held"]
    with sample.open(store_url) as store:
        since = store.claim("q", "w")
        receipt = store.submit("done", 1, None, "done-key")
        before = store.events(limit=10_000)[-1].seq
    epoch = tessera.new_epoch(store_url, runtime=sample.world.runtime())

    assert epoch.leases_ended == 2 if since else 1
    with sample.open(store_url) as store:
        with pytest.raises(StaleLease):
            store.heartbeat("held", held.fencing_token)
        assert store.events(after=before)[0].seq == epoch.epoch
        assert store.submit("done", 1, None, "done-key") == receipt
        again = store.claim("q", "w")
        assert again.fencing_token > epoch.epoch
        store.submit(again.task_id, again.fencing_token, {}, "new-key")
        assert int(store.results(again.task_id)[-1].result_id[2:], 16) > epoch.epoch
        assert store.publish_feed("news", {}).cursor > epoch.epoch
        assert store.counts(recount=True).agree
        assert store.verify().findings == []


def test_leases_claimed_before_a_rollback_are_rejected(sample: SampleStore, postgres: str, dsn: str) -> None:
    """After a database is rolled back to a copy, a new epoch rejects leases claimed since the copy."""
    tessera.migrate_store(sample.path, dsn)
    older = dsn.rpartition("dbname=")[2].partition("&")[0]
    with psycopg.connect(postgres, autocommit=True) as server:
        server.execute(f"create database {older}_copy template {older}".encode())
    copy = on_database(postgres, f"{older}_copy")
    try:
        with sample.open(dsn) as store:
            since = store.claim("q", "w")
        tessera.new_epoch(copy, runtime=sample.world.runtime())
        with sample.open(copy) as store:
            with pytest.raises(StaleLease):
                store.submit(since.task_id, since.fencing_token, {}, "late")
            mine = [store.claim("q", "w") for _ in range(3)]

        assert since.task_id in {lease.task_id for lease in mine if lease}
    finally:
        with psycopg.connect(postgres, autocommit=True) as server:
            server.execute(f"drop database {older}_copy with (force)".encode())


def test_the_command_reports_released_leases(sample: SampleStore, unreachable_url: str) -> None:
    """`tessera new-epoch` reports the released leases. A missing store and a service URL are rejected."""
    done = subprocess.run(
        [sys.executable, "-m", "tessera.cli.main", "new-epoch", "--store", sample.path],
        capture_output=True,
        text=True,
        check=True,
    )
    assert done.stdout.startswith("Leases released: 1.")
    with pytest.raises(NotFound):
        tessera.new_epoch(sample.path + "-none")
    with pytest.raises(InvalidRequest, match="the service's machine"):
        tessera.new_epoch(unreachable_url)
