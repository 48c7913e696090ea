"""Tests for claims and deadlocks when other PostgreSQL transactions hold locks."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace

import psycopg
import pytest

import tessera
from tessera.access.grants import OWNER
from tessera.api.operations import OPERATIONS
from tessera.core.runtime import real_runtime
from tessera.queue.claim import claim
from tessera.queue.models import Claim, Empty, Lease
from tessera.storage.jobs import Job
from tessera.storage.postgres.connection import SESSION, connect
from tessera.storage.postgres.database import Database
from tessera.storage.postgres.dsn import Dsn
from tessera.storage.postgres.engine import PostgresEngine
from tessera.storage.postgres.writer import Writer
from tessera.testing import World
from tests.storage.verified_store import LOCK_LOG, QUEUE, run_batch, wait_for_lock_waiter

HELD = """select from pg_locks l join pg_database d on d.oid = l.database
  where l.locktype = 'advisory' and l.granted and d.datname = current_database()"""
LOCK = "select from tasks where task_id = %s for no key update"


@pytest.mark.parametrize("name", ["tessera", "agents"])
def test_the_library_terminates_a_stalled_transaction(
    dsn: str,
    store: tessera.Tessera,
    monkeypatch: pytest.MonkeyPatch,
    caplog: pytest.LogCaptureFixture,
    name: str,
) -> None:
    """Without a service, a blocked library call terminates a stalled transaction and then succeeds.

    This also works if the stalled process has a custom application name.
    """
    monkeypatch.setitem(SESSION, "lock_timeout", "1500")
    monkeypatch.setattr("tessera.storage.postgres.writer.IDLE_WRITE_SECONDS_MAX", 1)
    with tessera.open(dsn) as waiting, connect(Dsn(f"{dsn}&application_name={name}"))[0] as stalled:
        stalled.pgconn.enter_pipeline_mode()
        for statement in ("begin", LOCK_LOG):
            stalled.pgconn.send_query_params(statement.encode(), None)
        stalled.pgconn.send_flush_request()
        stalled.pgconn.flush()
        with psycopg.connect(dsn, autocommit=True) as observer:
            while observer.execute(HELD).fetchone() is None:
                pass
        task_id = waiting.enqueue(queue="q", kind="k", brief={})
        assert waiting.task(task_id).state == "ready"
        stalled.pgconn.finish()
    assert "terminated 1 transactions" in caplog.text


def test_a_claim_retries_after_skipping_a_locked_task(dsn: str, store: tessera.Tessera) -> None:
    """A claim that skipped a locked task retries and gets it after its release, with or without filters."""
    for number in range(3):
        store.enqueue(queue="q", kind="k", brief={}, task_id=f"t{number}")
    real = real_runtime()
    with psycopg.connect(dsn) as other:
        for number, filters in enumerate(({}, {"kinds": ["k"]}, {"effect_classes": ["read"]})):
            other.execute("select from tasks where task_id = %s for update", (f"t{number}",))
            held = [store.claim("q", "w") for _ in range(2 - number)]
            attempts: list[str] = []

            def reach(point: str, attempts: list[str] = attempts) -> None:
                if point == "claim.read":
                    attempts.append(point)
                    other.rollback()

            with tessera.open(dsn, runtime=replace(real, crash_point=reach)) as claimer:
                lease = claimer.claim("q", "w", **filters)
            assert lease is not None
            assert lease.task_id == f"t{number}"
            assert len(attempts) == 2
            for item in held:
                assert item is not None
                store.release(item.task_id, item.fencing_token)


def test_locked_tasks_shorten_the_retry_hint(dsn: str, store: tessera.Tessera) -> None:
    """A claim gets a one-second retry hint only if a task that it could take is locked."""
    store.enqueue(queue="q", kind="k", brief={}, task_id="held")
    request = Claim("w", queue="q")
    other_kind = Claim("w", queue="q", kinds=["other"])
    engine = PostgresEngine(dsn, real_runtime())
    with psycopg.connect(dsn) as other:
        other.execute("select from tasks for update")
        assert engine.submit(claim, OWNER, request).result() == Empty(retry_after_seconds=1)
        assert engine.submit(claim, OWNER, other_kind).result() == Empty(retry_after_seconds=30)
        store.pause_queue("q")
        assert engine.submit(claim, OWNER, request).result() == Empty(retry_after_seconds=30)
        store.resume_queue("q")
    engine.close()
    database = Database(Dsn(dsn), real_runtime())
    writer = Writer(database)
    run = OPERATIONS["claim"].run()  # batched, as an engine would run them
    jobs = [Job(run, (OWNER, request)), Job(run, (OWNER, request))]
    writer.run(jobs)

    assert isinstance(jobs[0].outcome, Lease)
    assert isinstance(jobs[1].outcome, Empty)
    assert not writer.passed_over
    writer.close()
    database.close()


def test_lease_expiry_waits_for_a_parent_without_holding_its_child(dsn: str, world: World) -> None:
    with tessera.open(dsn, runtime=world.runtime()) as store, ThreadPoolExecutor(1) as executor:
        store.define_queue("q", **QUEUE, max_attempts=1)
        parent = store.enqueue(queue="q", kind="k", brief={})
        (child,) = store.split(store.claim("q", "w").task_id, 1, [{"brief": {}}])
        assert store.claim("q", "gone").task_id == child
        world.pass_seconds(7_200)
        with psycopg.connect(dsn) as other:
            other.execute(LOCK, (parent,))
            claiming = executor.submit(store.claim, "q", "w")
            wait_for_lock_waiter(dsn)
            other.execute(LOCK + " nowait", (child,))
        lease = claiming.result() or store.claim("q", "w")  # both tasks are unlocked by now

        assert (lease.task_id, lease.children[0].state) == (parent, "dead")
        assert store.counts(recount=True).agree
        assert [item.type for item in store.events(limit=100)].count("lease_lapsed") == 1


def test_a_retrying_claim_delays_no_other(dsn: str, store: tessera.Tessera) -> None:
    """A retrying claim does not delay a successful claim in its batch."""
    store.define_queue("other", **QUEUE)
    store.enqueue(queue="q", kind="k", brief={})
    store.enqueue(queue="other", kind="k", brief={})
    held, free = (Job(claim, (OWNER, Claim("w", queue=queue))) for queue in ("q", "other"))
    with psycopg.connect(dsn) as other:
        other.execute("select from tasks t join queues using (queue) where name = 'q' for update of t")
        assert run_batch(dsn, [held, free]) == [[free], [held]]

    assert isinstance(free.outcome, Lease)
    assert held.outcome == Empty(retry_after_seconds=1)
