"""Retry budgets are spent on contention only, never on the size of an operation."""

from __future__ import annotations

import logging
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from functools import partial
from pathlib import Path
from typing import Any

import pytest

import tessera
from benchmarks.schedules import define_copies
from tessera.core.errors import InvalidState, Unavailable
from tessera.core.limits import LOST_RACES_MAX, OVERDUE_ROUNDS_MAX
from tessera.core.runtime import Runtime, real_runtime
from tessera.storage.port import Engine, LostRace, Overdue, Transaction
from tessera.storage.postgres.engine import PostgresEngine
from tessera.storage.sqlite.thread_engine import DirectEngine
from tessera.testing import World, temporary_store
from tests.claims.workspace_helpers import put, set_up_workspace
from tests.monitoring.alerts.receiver import Receiver
from tests.monitoring.alerts.rules import written
from tests.server.running import serving


@pytest.fixture
def engine(dsn: str, store: tessera.Tessera) -> Iterator[Engine]:
    """A second engine on the PostgreSQL store."""
    engine = PostgresEngine(dsn, real_runtime())
    yield engine
    engine.close()


@pytest.fixture(params=["sqlite", "postgres"])
def any_engine(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Engine]:
    """An engine of each kind."""
    if request.param == "postgres":
        yield request.getfixturevalue("engine")
    else:
        with closing(DirectEngine(str(tmp_path / "store.db"), real_runtime())) as engine:
            yield engine


def enqueue(store: tessera.Tessera, count: int) -> list[str]:
    """Enqueue `count` tasks and return their ids."""
    return store.enqueue_batch([dict(queue="q", kind="k", brief={}) for _ in range(count)])


def test_any_number_of_locks_takes_three_runs(store: tessera.Tessera, engine: Engine) -> None:
    """Rows read one by one are locked together, and only the last run has an effect."""
    enqueue(store, 300)
    runs = []
    committed = []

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


def test_only_consecutive_lost_races_count(any_engine: Engine) -> None:
    """An operation of many transactions finishes although each of them loses a race first."""
    goal = OVERDUE_ROUNDS_MAX * LOST_RACES_MAX * 2
    lost: set[int] = set()

    def settle(tx: Transaction, runtime: Runtime) -> int:
        if tx.overdue_processed % OVERDUE_ROUNDS_MAX == 5 and tx.overdue_processed not in lost:
            lost.add(tx.overdue_processed)
            raise LostRace("contention")
        tx.write("set_meta", name="reaper_last_run", value=tx.overdue_processed + 1)
        return 1

    def drain(tx: Transaction, runtime: Runtime) -> Any:
        if tx.overdue_processed < goal:
            raise Overdue(settle)
        return tx.overdue_processed

    def never_wins(tx: Transaction, runtime: Runtime) -> None:
        raise LostRace("contention")

    assert any_engine.submit(drain).result() == goal
    assert len(lost) > LOST_RACES_MAX
    with pytest.raises(Unavailable, match="kept conflicting"):
        any_engine.submit(never_wins).result()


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
            return {item for got in receiver.got if got.type == message_type for item in got.data["task_ids"]}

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


def test_skipped_queues_are_remembered_across_turns(any_engine: Engine) -> None:
    """An operation finishes although more queues must be skipped than one turn can visit."""
    queues = range(1, 3 * OVERDUE_ROUNDS_MAX)
    visited: list[int] = []

    def skip(queue: int, tx: Transaction, runtime: Runtime) -> int:
        assert queue not in visited
        visited.append(queue)
        tx.skip_overdue(queue)
        return 0

    def visit_all(tx: Transaction, runtime: Runtime) -> None:
        for queue in queues:
            if not tx.quiet(queue):
                raise Overdue(partial(skip, queue))

    any_engine.submit(visit_all).result()
    assert visited == list(queues)


def test_concurrent_definitions_do_not_compete_for_a_number(
    store: tessera.Tessera, caplog: pytest.LogCaptureFixture
) -> None:
    """Queues and the requirements of workspace tasks get consecutive numbers without a lost race."""
    set_up_workspace(store)
    put(store)
    names = [f"name-{number}" for number in range(60)]
    with caplog.at_level(logging.DEBUG, "tessera.storage"), ThreadPoolExecutor(20) as pool:
        assert [queue.name for queue in pool.map(store.define_queue, names)] == names
        assert len(set(pool.map(lambda name: put(store, required_capabilities=[name]), names))) == len(names)
    assert [record.message for record in caplog.records if record.name == "tessera.storage"] == []


def test_nodes_share_a_backlog_of_due_schedules(dsn: str, world: World) -> None:
    """Three nodes reap concurrently. None gives up, and each schedule creates one task."""
    with ExitStack() as stack:
        nodes = [stack.enter_context(tessera.open(dsn, runtime=world.runtime())) for _ in range(3)]
        nodes[0].define_queue("q")
        names = [f"schedule-{number}" for number in range(1_200)]
        define_copies(nodes[0], names, task={"queue": "q", "kind": "k", "brief": {}}, every_seconds=60)
        world.pass_seconds(60)
        with ThreadPoolExecutor(len(nodes)) as pool:
            assert sum(pool.map(tessera.Tessera.reap, nodes)) == len(names)
        assert nodes[0].counts(recount=True).queues["q"].ready == len(names)


def test_requeues_of_a_parent_and_its_child_do_not_deadlock(
    dsn: str, store: tessera.Tessera, caplog: pytest.LogCaptureFixture
) -> None:
    """Each requeue names one task and then needs the other."""
    store.define_queue("q", max_attempts=1)

    def fail_next() -> None:
        lease = store.claim("q", "w")
        store.submit(lease.task_id, lease.fencing_token, None, lease.task_id, ok=False, error="failed")

    families = []
    for _ in range(5):
        (parent,) = enqueue(store, 1)
        families.append((parent, store.split(parent, store.claim("q", "w").fencing_token, [{"brief": {}}])))
        fail_next()
        fail_next()
    with (
        tessera.open(dsn) as other,
        caplog.at_level(logging.DEBUG, "tessera.storage"),
        ThreadPoolExecutor() as pool,
    ):
        for parent, children in families:
            requeues = [pool.submit(store.requeue, parent), pool.submit(other.requeue_tasks, children)]
            assert requeues[0].result() != parent
            assert list(requeues[1].result().requeued) == children
    assert [record.message for record in caplog.records if record.name == "tessera.storage"] == []
