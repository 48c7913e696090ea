"""A fleet of an earlier release is upgraded under load, as docs/guides/upgrading.md describes."""

import psycopg
import pytest

from tessera.storage.postgres.migrate import version_of
from tessera.storage.sqlite.migrate import newest_version
from tests.system.cloudflare.databases import SECRET, Databases
from tests.system.released.rolling.fleet import Fleet

pytestmark = pytest.mark.empty_database


OTHERS = "from pg_stat_activity where datname = current_database() and application_name = 'tessera'"


def test_a_rolling_upgrade_loses_no_lease_and_repeats_no_step(dsn, installations):
    fleet = Fleet(installations, dsn)
    workers = {"direct-1": None, "direct-2": None, "remote": "node-2"}
    for node in ("node-1", "node-2"):
        fleet.start_node(node, "old")
    for worker, node in workers.items():
        fleet.start_worker(worker, "old", node)
    with psycopg.connect(dsn, autocommit=True) as server, fleet.under_load("node-2"):
        fleet.await_calls_by(*workers)
        old_schema = version_of(server)
        assert "upgrade-store" in installations.run("new", dsn, "counts", fails=True)
        assert version_of(server) == old_schema

        fleet.start_node("node-1", "new")
        assert version_of(server) == newest_version() + 1
        assert server.execute("select added from tasks").rowcount
        fleet.await_calls_by(*workers)

        # Old processes can reconnect, but cannot start.
        assert server.execute(f"select pg_terminate_backend(pid) {OTHERS}").rowcount
        assert "newer Tessera" in installations.run("old", dsn, "work", "tasks:app", fails=True)
        fleet.await_calls_by(*workers)

        fleet.start_node("node-2", "new")
        for worker, node in workers.items():
            fleet.start_worker(worker, "new", node)
            fleet.await_calls_by(*workers)
    fleet.assert_nothing_was_lost_or_repeated("node-1")


@pytest.mark.slow
def test_old_processes_outlive_the_upgrade_of_a_file(installations, tmp_path):
    outlive_an_upgrade(installations, str(tmp_path / "store.db"))


@pytest.mark.slow
def test_old_processes_outlive_an_upgrade_on_d1(installations, monkeypatch):
    monkeypatch.setenv("TESSERA_D1_SECRET", SECRET)
    with Databases(1) as databases:
        outlive_an_upgrade(installations, databases.urls[0])


def outlive_an_upgrade(installations, store):
    fleet = Fleet(installations, store)
    fleet.start_node("node", "old")
    fleet.start_worker("direct", "old")
    with fleet.under_load("node"):
        fleet.await_calls_by("direct")
        installations.run("new", store, "upgrade-store")
        assert "newer Tessera" in installations.run("old", store, "counts", fails=True)
        fleet.await_calls_by("direct")
    fleet.start_node("node", "new")
    fleet.assert_nothing_was_lost_or_repeated("node")
