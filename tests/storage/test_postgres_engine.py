"""Tests for the PostgreSQL engine's clock, durability, notifications and error handling."""

from __future__ import annotations

import signal
import threading
from dataclasses import replace

import psycopg
import pytest

import tessera
from tessera.core.errors import InvalidRequest, Unavailable
from tessera.core.limits import SECOND_US
from tessera.core.runtime import Runtime, real_runtime
from tessera.storage.jobs import Job
from tessera.storage.port import CommitSummary, LostRace, Transaction
from tessera.storage.postgres.connection import ENGINE
from tessera.storage.postgres.database import Database
from tessera.storage.postgres.dsn import Dsn
from tessera.storage.postgres.engine import PostgresEngine
from tessera.storage.postgres.notifications import EVERYTHING, NOTIFY_BYTES_MAX, decoded, encoded
from tessera.storage.postgres.pool import Pool
from tessera.storage.postgres.writer import Writer, was_committed
from tessera.storage.remote_engine import Clock
from tessera.testing import World
from tessera.testing.postgres import Server, database
from tests.storage.verified_store import run_batch


def test_time_follows_the_database_and_never_decreases() -> None:
    """Timestamps follow the database's clock, pause for small skew, and keep advancing after a jump back."""
    world = World(elapsed_us=0)
    clock = Clock(replace(world.runtime(), scripted=False))
    assert clock.instant(1_000, 0) == 1_000
    assert clock.instant(900, 0) == 1_000  # skew between two connections
    assert clock.instant(2_000, 5_000) == 5_000  # the store has a later timestamp
    world.pass_seconds(10)
    assert clock.instant(0, 0) == 5_000 + 10 * SECOND_US  # the clock jumped back
    assert clock.instant(20 * SECOND_US, 0) == 20 * SECOND_US


def test_a_commit_marker_proves_a_commit(dsn: str, store: tessera.Tessera) -> None:
    """A commit marker proves a commit. A transaction found to be uncommitted can never commit later."""
    database = Database(Dsn(dsn), real_runtime())
    pool = Pool(database)
    writer = Writer(database)

    def note(tx: Transaction, runtime: Runtime) -> int:
        tx.write("set_meta", name="reaper_last_run", value=7)
        return 1

    job = Job(note, ())
    writer.run([job])
    assert job.outcome == 1
    assert was_committed(database, writer._name, 1)
    assert not was_committed(database, writer._name, 2)
    assert not was_committed(database, writer._name, 2)  # the placeholder is not mistaken for a marker
    with pytest.raises(LostRace):
        writer.run([Job(note, ())])
    writer.close()
    pool.close()


def test_a_commit_is_measured_once(dsn: str, store: tessera.Tessera) -> None:
    """Each transaction records its batch size and sync duration once. Admission control depends on these."""
    engine = PostgresEngine(dsn, real_runtime())

    def note(tx: Transaction, runtime: Runtime) -> None:
        tx.write("set_meta", name="reaper_last_run", value=tx.now)

    for _ in range(3):
        engine.submit(note).result()
    engine.close()
    meter = engine._database.meter
    assert (sum(meter.batches.counts), meter.batches.total) == (3, 3)
    assert sum(meter.syncs.counts) == 3
    assert 0 < meter.sync_us < SECOND_US


def test_a_lost_response_does_not_lose_the_commit(dsn: str, store: tessera.Tessera) -> None:
    """Losing the connection just before or after a commit neither fails nor repeats an operation."""
    real = real_runtime()
    for point in ("commit.before", "commit.written"):
        left = [2]

        def reach(name: str, point: str = point, left: list[int] = left) -> None:
            if name == point and left[0]:
                left[0] -= 1
                with psycopg.connect(dsn, autocommit=True) as admin:
                    admin.execute(
                        "select pg_terminate_backend(pid) from pg_stat_activity "
                        "where datname = current_database() and pid <> pg_backend_pid()"
                    )

        with tessera.open(dsn, runtime=replace(real, crash_point=reach)) as other:
            before = len(store.events(limit=1_000))
            other.enqueue(queue="q", kind="k", brief={})
            other.enqueue(queue="q", kind="k", brief={})
            assert left == [0]
            assert len(store.events(limit=1_000)) == before + 2


@pytest.mark.external
def test_results_survive_a_power_cut() -> None:
    """Results survive a server crash, including a query's view of another session's unsynced commit."""
    with Server() as server, database(server.dsn) as dsn:
        store = tessera.open(dsn)
        store.define_queue("q")
        with psycopg.connect(dsn, autocommit=True) as other:
            other.execute("set synchronous_commit = off")
            task = store.enqueue(queue="q", kind="k", brief={})
            server.end(signal.SIGQUIT)
        server.start()
        assert store.task(task).state == "ready"
        with psycopg.connect(dsn, autocommit=True) as other:
            other.execute("set synchronous_commit = off")
            other.execute("update queues set weight = 77; update events set at = at")  # as any write does
            assert store.queues()[0].weight == 77
            server.end(signal.SIGQUIT)
        server.start()
        assert store.queues()[0].weight == 77
        store.close()


def test_lease_holders_do_not_wait_for_claims(dsn: str, store: tessera.Tessera) -> None:
    """While a claim waits for a lock, the same process's heartbeats, submits and enqueues proceed."""
    store.enqueue(queue="q", kind="k", brief={})
    store.enqueue(queue="q", kind="k", brief={})
    lease = store.claim("q", "w", idempotency_key="first")
    with psycopg.connect(dsn) as other:
        lock = ENGINE["lock_claim_keys"]
        other.execute(lock.text.replace("$1", "%s").encode(), ('[["held"]]',))
        claims: list[object] = []
        stuck = threading.Thread(target=lambda: claims.append(store.claim("q", "w", idempotency_key="held")))
        stuck.start()
        store.heartbeat(lease.task_id, lease.fencing_token)
        store.submit(lease.task_id, lease.fencing_token, {}, "key")
        store.enqueue(queue="q", kind="k", brief={})
        assert not claims
        other.rollback()
        stuck.join()
    assert claims


def test_notification_payloads() -> None:
    """A notification names queues and tasks, or reports a general change if too large. Its sender ignores
    it.
    """
    summary = CommitSummary(
        ready=frozenset({"q"}), events=[("submitted", "t_1"), ("heartbeat", "t_2"), ("heartbeat", "t_3")]
    )
    text = encoded(summary, "node-1")
    assert text is not None
    assert decoded(text, "node-1") is None
    received = decoded(text, "node-2")
    assert received is not None
    assert received.ready == {"q"}
    assert sorted(received.events) == [("heartbeat", None), ("submitted", "t_1")]
    oversized = encoded(CommitSummary(events=[("submitted", f"t_{n}") for n in range(1_000)]), "node-1")
    assert oversized is not None
    assert len(oversized) < NOTIFY_BYTES_MAX
    assert decoded(oversized, "node-2") == EVERYTHING == decoded("of another version", "node-2")
    assert encoded(CommitSummary(), "node-1") is None


def test_passwords_are_never_revealed(caplog: pytest.LogCaptureFixture, closed_port: int) -> None:
    """The URL's password appears in no error or log, however malformed the URL is."""
    secret = "open-sesame"
    for rest in (
        f"me:{secret}@127.0.0.1:{closed_port}/db",
        f"me:{secret}@127.0.0.1:bad/db",
        f"me:{secret}%@127.0.0.1:{closed_port}/db",
        f"h/db?password={secret}&port={closed_port}&host=127.0.0.1",
    ):
        with pytest.raises((Unavailable, InvalidRequest)) as refused:
            tessera.open(f"postgresql://{rest}")
        assert secret not in str(refused.value)
    found = tessera.doctor(f"postgresql://me:{secret}@127.0.0.1:{closed_port}/db")
    assert not found.ok
    assert secret not in repr(found) + caplog.text


def test_a_write_queue_gives_every_job_an_outcome(dsn: str, store: tessera.Tessera) -> None:
    """After a shared transaction fails, its operations run separately and only the faulty one fails."""

    def good(tx: object, runtime: Runtime) -> str:
        return "good"

    def bad(tx: object, runtime: Runtime) -> str:
        raise ZeroDivisionError

    jobs = [Job(good, ()), Job(bad, ()), Job(good, ())]
    run_batch(dsn, jobs)
    assert [jobs[0].outcome, jobs[2].outcome] == ["good", "good"]
    assert getattr(jobs[1].outcome, "code", None) == "internal"


def test_a_failing_callback_causes_no_retry(dsn: str, store: tessera.Tessera) -> None:
    """A failing after-commit callback neither repeats nor fails the operation."""
    times: list[int] = []

    def failing_callback(tx: Transaction, runtime: Runtime) -> str:
        times.append(1)
        tx.write("set_meta", name="reaper_last_run", value=len(times))
        tx.after_commit(lambda: 1 // 0)
        return "done"

    job = Job(failing_callback, ())
    run_batch(dsn, [job])

    assert (job.outcome, times) == ("done", [1])
    assert store.health().reaper_last_run is not None
