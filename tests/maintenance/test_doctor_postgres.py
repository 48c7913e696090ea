"""`doctor`, `backup` and `restore` for a PostgreSQL store."""

from __future__ import annotations

import pytest

import tessera
from tessera.core.errors import InvalidRequest
from tessera.core.runtime import Runtime
from tessera.maintenance import doctor_postgres
from tessera.maintenance.models import Advice, Diagnosis
from tessera.storage.port import Transaction
from tessera.storage.postgres.probe import Facts
from tessera.storage.postgres.rows import Server


def only(found: Diagnosis) -> Advice:
    """Assert that exactly one item needs action and suggests a fix, and return it."""
    (item,) = (advice for advice in found.advice if advice.level == "act")
    assert not found.ok
    assert item.do
    return item


def test_a_healthy_store_needs_no_action(dsn: str) -> None:
    """A healthy store gets a `fine` result for each subject."""
    with tessera.open(dsn) as store:
        store.define_queue("q")
    found = tessera.doctor(dsn)

    assert found.ok
    assert [(advice.subject, advice.level) for advice in found.advice] == [
        (subject, "fine")
        for subject in ("database", "safety", "connections", "transactions", "store", "reaper")
    ]


@pytest.mark.empty_database
def test_an_empty_or_unreachable_database_is_reported(dsn: str, closed_port: int) -> None:
    """Both are reported, and no store is created in the empty database."""
    assert "does not contain a store" in only(tessera.doctor(dsn)).says
    assert "does not contain a store" in only(tessera.doctor(dsn)).says
    assert "cannot be reached" in only(tessera.doctor(f"postgresql://127.0.0.1:{closed_port}/x")).says


def test_overdue_work_is_reported(dsn: str) -> None:
    """A long-expired lease and an absent reaper need action."""
    with tessera.open(dsn) as store:
        store.define_queue("q", lease_seconds=1, heartbeat_seconds=1, miss_limit=1)
        store.enqueue(queue="q", kind="k", brief={})
        store.claim("q", "w")
        store._transport.keeper()._engine.submit(_long_ago).result()
    found = tessera.doctor(dsn)

    assert [advice.subject for advice in found.advice if advice.level == "act"] == ["late", "reaper"]


def _long_ago(tx: Transaction, runtime: Runtime) -> None:
    (task,) = tx.all("leased_tasks")
    tx.save("extend_lease", ExpiredLease(tx.now - 120_000_000, task.serial, task.fencing_token))


class ExpiredLease:
    """The row of an expired lease."""

    def __init__(self, expires_at: int, serial: int, fencing_token: int) -> None:
        self.expires_at = expires_at
        self.serial = serial
        self.fencing_token = fencing_token


@pytest.mark.parametrize(
    ("server", "expected"),
    [
        (Server("16", 0, 100, 5, 0, None), "fsync off"),
        (Server("16", 1, 100, 95, 0, None), "95 of 100 connections"),
        (Server("16", 1, 100, 5, 3_600, None), "open for 3600 s"),
        (Server("16", 1, 100, 5, 0, "there"), "commits wait for a standby (there)"),
    ],
)
def test_server_problems_are_reported(server: Server, expected: str) -> None:
    """Disabled fsync, too many connections, a long transaction and a missing standby are reported."""
    facts = Facts("dbname=x", server=server, schema=7, schema_known=7)
    assert expected in only(doctor_postgres.diagnose(facts)).says


def test_a_newer_schema_needs_action() -> None:
    """A newer schema needs action. An older one is only a note."""
    server = Server("16", 1, 100, 5, 0, None)
    newer = doctor_postgres.diagnose(Facts("dbname=x", server=server, schema=9, schema_known=7))
    assert "newer Tessera" in only(newer).says
    assert doctor_postgres.diagnose(Facts("dbname=x", server=server, schema=4, schema_known=7)).ok


def test_backup_and_restore_reject_postgres(dsn: str) -> None:
    """Backup and restore point to PostgreSQL's own tools."""
    with tessera.open(dsn) as store, pytest.raises(InvalidRequest, match="pg_dump"):
        store.backup("never-written")
    with pytest.raises(InvalidRequest, match="pg_"):
        tessera.restore("never-read", dsn)
