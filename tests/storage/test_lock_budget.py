"""Retry budgets are spent on contention only, never on the size of an operation."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest
from alerts.receiver import Receiver
from alerts.rules import written
from service.running import serving

import tessera
from tessera.core.clock_and_chance import Runtime, real_runtime
from tessera.core.errors import InvalidState, Unavailable
from tessera.core.limits import LOST_RACES_MAX, SETTLES_PER_TURN_MAX
from tessera.storage.port import Engine, LostRace, Overdue, Transaction
from tessera.storage.postgres.engine import PostgresEngine
from tessera.storage.sqlite.thread_engine import DirectEngine
from tessera.testing import temporary_store


@pytest.fixture
def engine(dsn: str, store: tessera.Tessera) -> Iterator[Engine]:
    """A second engine on the PostgreSQL store."""
    engine = PostgresEngine(dsn, real_runtime())
    yield engine
    engine.close()


def enqueue(store: tessera.Tessera, count: int) -> list[str]:
    """Enqueue `count` tasks and return their ids."""
    return store.enqueue_batch([dict(queue="q", kind="k", brief={}) for _ in range(count)])


def test_any_number_of_locks_takes_three_runs(store: tessera.Tessera, engine: Engine) -> None:
    """Rows read one by one are locked together, and only the last run has an effect."""
    enqueue(store, 300)
    runs, committed = [], []

    def read_one_by_one(tx: Transaction, runtime: Runtime) -> None:
        runs.append(tx.now)
        for serial in range(1, 301):
            assert tx.one("task_numbered", serial=serial).serial == serial
            tx.one("record_head", store="s", key=f"k{serial}")
        tx.after_commit(lambda: committed.append(tx.now))
        tx.write("set_meta", name="reaper_last_run", value=tx.now)

    engine.submit(read_one_by_one).result()
    assert len(runs) == 3
    assert committed == runs[-1:]


@pytest.mark.parametrize("refuses", [False, True])
def test_a_decision_based_on_unlocked_rows_is_discarded(
    store: tessera.Tessera, engine: Engine, refuses: bool
) -> None:
    """A task that changes between the dry run and its lock is read again."""
    second = enqueue(store, 2)[1]

    def report_state(tx: Transaction, runtime: Runtime) -> str:
        tx.one("task_numbered", serial=1)
        if (reason := tx.one("task_numbered", serial=2).cancel_reason) is not None:
            return reason
        store.cancel(second, "cancelled meanwhile")
        if refuses:
            raise InvalidState("stale")
        return "stale"

    assert engine.submit(report_state).result() == "cancelled meanwhile"


@pytest.mark.parametrize("on_postgres", [False, True])
def test_only_consecutive_lost_races_count(
    request: pytest.FixtureRequest, tmp_path: Path, on_postgres: bool
) -> None:
    """An operation of many transactions finishes although each of them loses a race first."""
    goal = SETTLES_PER_TURN_MAX * LOST_RACES_MAX * 2
    lost: set[int] = set()

    def settle(tx: Transaction, runtime: Runtime) -> int:
        if tx.settled % SETTLES_PER_TURN_MAX == 5 and tx.settled not in lost:
            lost.add(tx.settled)
            raise LostRace("contention")
        tx.write("set_meta", name="reaper_last_run", value=tx.settled + 1)
        return 1

    def drain(tx: Transaction, runtime: Runtime) -> Any:
        if tx.settled < goal:
            raise Overdue(settle)
        return tx.settled

    def never_wins(tx: Transaction, runtime: Runtime) -> None:
        raise LostRace("contention")

    if on_postgres:
        engine = request.getfixturevalue("engine")
    else:
        engine = DirectEngine(str(tmp_path / "store.db"), real_runtime())
        request.addfinalizer(engine.close)
    assert engine.submit(drain).result() == goal
    assert len(lost) > LOST_RACES_MAX
    with pytest.raises(Unavailable, match="kept changing"):
        engine.submit(never_wins).result()


def test_a_service_on_postgres_closes_many_alerts_together(
    dsn: str, store: tessera.Tessera, tmp_path: Path
) -> None:
    """Twelve alerts resolve in one transaction, and later alerts are still delivered."""

    def park(count: int) -> list[str]:
        task_ids = enqueue(store, count)
        for lease in store.claim_batch("q", "w", count):
            store.park(lease.task_id, lease.fencing_token, "which one?")
        return task_ids

    def wait_for(message_type: str, task_ids: list[str]) -> None:
        def reported() -> set[str]:
            return {one for got in receiver.got if got.type == message_type for one in got.data["task_ids"]}

        receiver.wait(lambda _: reported() >= set(task_ids), 60)

    receiver = Receiver()
    rules = written(tmp_path, '[[rules]]\nwhen = "question"\ntell = ["desk"]\n', desk=receiver)
    with closing(receiver), serving(tmp_path, "--store", dsn, "--alerts", rules):
        parked = park(12)
        wait_for("alert.opened", parked)
        store.cancel_tasks(parked, "not needed")
        wait_for("alert.closed", parked)
        wait_for("alert.opened", park(1))


def test_postgres_imports_many_records_and_jobs(store: tessera.Tessera) -> None:
    """Each record and each job has a lock of its own."""
    with temporary_store() as source:
        source.define_queue("q")
        enqueue(source, 20)
        for number, lease in enumerate(source.claim_batch("q", "w", 20)):
            source.register_job(lease.task_id, lease.fencing_token, f"job-{number}", "model")
            source.update_job(f"job-{number}", status="completed")
            source.submit(lease.task_id, lease.fencing_token, number, lease.task_id)
        source.put_records([dict(store="s", key=f"k{number:02}", value=number) for number in range(20)])
        store.import_lines(source.export())
    assert {job.job_id for job in store.jobs().jobs} == {f"job-{number}" for number in range(20)}
    assert [store.get_record("s", f"k{number:02}").value for number in range(20)] == list(range(20))


def test_sqlite_does_not_mistake_search_index_writes_for_a_lost_race() -> None:
    """The search index is flushed while the tasks of the same transaction are written."""
    with temporary_store() as source, temporary_store() as target:
        source.define_queue("q")
        for resource in "xy":
            source.enqueue(queue="q", kind="k", brief={}, task_id=resource, uses=[resource])
        source.put_record("s", "k", 1)
        target.import_lines(source.export())
        assert [lease.task_id for lease in target.claim_batch("q", "w", 5)] == ["x", "y"]
        assert target.get_record("s", "k").value == 1
