"""A process shares a few PostgreSQL connections, and keeps its leases when they run short."""

from __future__ import annotations

import logging
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager, nullcontext

import psycopg
import pytest
from msgspec.structs import replace

import tessera
from conformance.backends.pgbouncer import pgbouncer
from tessera.core.errors import InvalidRequest, Unavailable
from tessera.core.runtime import real_runtime
from tessera.storage.jobs import Job
from tessera.storage.postgres.connection import ENGINE, SESSION
from tessera.storage.postgres.database import Database
from tessera.storage.postgres.dsn import Dsn
from tessera.storage.postgres.listener import Listener
from tessera.storage.postgres.pool import Busy, Pool, Use
from tessera.storage.postgres.prepared import Prepared
from tessera.storage.postgres.readers import Readers
from tessera.storage.postgres.write_queue import WriteQueue
from tests.storage.verified_store import LOCK_LOG, verified_store
from tests.support.postgres_roles import owner_of
from tests.support.waiting import until

TASK = {"queue": "q", "kind": "k", "brief": {}}
BLOCKED = "wait_event_type = 'Lock'"


@pytest.fixture(autouse=True)
def endless_lock_waits(monkeypatch):
    """No test may pass only because a blocked statement timed out."""
    monkeypatch.setitem(SESSION, "lock_timeout", "0")
    monkeypatch.setitem(SESSION, "statement_timeout", "0")
    monkeypatch.setattr("tessera.storage.postgres.write_queue.DATABASE_WAIT_SECONDS_MAX", 600)
    monkeypatch.setattr("tessera.storage.postgres.readers.DATABASE_WAIT_SECONDS_MAX", 600)


@pytest.fixture
def role(dsn):
    with owner_of(dsn) as role:
        yield role


@pytest.fixture
def threads():
    with ThreadPoolExecutor(32) as threads:
        yield threads


def pool_on(url, runtime=None):
    return closing(Pool(Database(Dsn(url), runtime or real_runtime())))


def is_listening(pool):
    return any(loan.use is Use.LISTEN for loan in pool._loans.copy())


def leased(store):
    store.enqueue(**TASK)
    return store.claim("q", "w").task_id


@contextmanager
def holding(dsn, statement):
    with psycopg.connect(dsn) as other:
        other.execute(statement)
        yield


@contextmanager
def watching(url):
    """Yield a store that listens, as a worker's does, once it has asked for a second connection."""
    with verified_store(url) as store:
        engine = store.door._engine
        engine.watch(lambda _: None)
        pool = engine._backend._pool
        until(lambda: is_listening(pool) or pool._refusal)
        yield store


@pytest.mark.parametrize("size", ["", "1", "-2", "2.5", "many", "²", "1000"])
def test_an_invalid_size_is_rejected(size):
    with pytest.raises(InvalidRequest, match="pool_size must be an integer from 2"):
        tessera.open(f"postgresql:///none?pool_size={size}")


@pytest.mark.empty_database
@pytest.mark.parametrize(("setting", "size"), [("", 4), ("&pool_size=2", 2), ("&pool_size=5", 5)])
def test_reads_writes_and_the_listener_share_the_size(role, threads, setting, size):
    def work(_):
        store.enqueue(**TASK)
        if lease := store.claim("q", "w"):
            store.heartbeat(lease.task_id, 1)
        store.counts()
        return role.sessions()

    with watching(role.url + setting) as store:
        until(lambda: max(threads.map(work, range(32))) >= size)
        assert max(threads.map(work, range(100))) == size


@pytest.mark.empty_database
@pytest.mark.parametrize(("size", "allowed"), [(4, 4), (2, 9), (4, 2), (4, 1)])
def test_lock_waits_delay_no_other_lease(dsn, role, threads, size, allowed):
    role.allow(allowed)
    with watching(f"{role.url}&pool_size={size}") as store:
        locked = leased(store)
        free = leased(store)
        blocked = []
        with holding(dsn, f"select from tasks where task_id = '{locked}' for update"):
            blocked.append(threads.submit(store.submit, locked, 1, {}, locked))
            until(lambda: role.sessions(BLOCKED))
            while len(blocked) < min(size, allowed):
                blocked.append(threads.submit(store.enqueue, **TASK, depends_on=[locked]))
                until(lambda: role.sessions(BLOCKED) == len(blocked))
            store.heartbeat(free, 1)
            store.submit(free, 1, {}, free)
            assert store.task(free).state == "done"
        assert all(future.result() for future in blocked)


@pytest.mark.empty_database
@pytest.mark.parametrize(("size", "allowed"), [(4, 4), (2, 9), (4, 2)])
def test_long_reads_delay_no_write(dsn, role, threads, size, allowed):
    role.allow(allowed)
    with watching(f"{role.url}&pool_size={size}") as store:
        with holding(dsn, "lock table records"):
            reads = [threads.submit(store.verify) for _ in range(5)]
            until(lambda: role.sessions(BLOCKED) == min(size, allowed) - 1)
            task_id = leased(store)
            store.heartbeat(task_id, 1)
            store.submit(task_id, 1, {}, task_id)
        assert all(read.result().ok for read in reads)


@pytest.mark.empty_database
def test_a_heartbeat_interrupts_a_long_read_on_the_only_connection(dsn, role, threads):
    def many_statements(tx, _):
        while True:
            statements.append(tx.one("log_end"))

    role.allow(1)
    statements = []
    with verified_store(role.url) as store:
        task_id = leased(store)
        with holding(dsn, "lock table records"):
            slow = threads.submit(store.verify)
            until(lambda: role.sessions(BLOCKED))
            store.heartbeat(task_id, 1)
        endless = threads.submit(store.door._engine.read, many_statements)
        until(lambda: statements)
        store.heartbeat(task_id, 1)
    for read in (slow, endless):
        with pytest.raises(Unavailable, match="needed the last database connection"):
            read.result()


@pytest.mark.empty_database
def test_a_heartbeat_overtakes_all_other_borrowers(role, threads):
    def borrow(use):
        with pool.borrow(use):
            served.append(use)

    role.allow(1)
    served = []
    uses = [Use.READ, Use.WRITE, *[Use.RESULT] * 12, Use.HEARTBEAT]
    with pool_on(role.url) as pool:
        with pool.borrow(Use.WRITE):
            for count, use in enumerate(uses, 1):
                threads.submit(borrow, use)
                until(lambda count=count: len(pool._waiting) == count)
        until(lambda: len(served) == len(uses))
    assert served[0] is Use.HEARTBEAT


def test_operations_share_one_batch_after_a_slow_transaction(dsn, world, monkeypatch):
    monkeypatch.setattr("tessera.storage.postgres.write_queue._CONGESTED_WAIT_SECONDS_MAX", 600)
    monkeypatch.setitem(SESSION, "idle_in_transaction_session_timeout", "0")
    batches = []
    may_end = threading.Event()
    with (
        pool_on(dsn, world.runtime()) as pool,
        closing(WriteQueue(pool, Use.RESULT, batches.append)) as queue,
    ):
        queue.add(Job(lambda *_: world.pass_seconds(300), ()))
        until(lambda: batches)
        queue.add(Job(lambda *_: may_end.wait(), ()))
        until(lambda: queue._running)
        for _ in range(30):
            queue.add(Job(lambda *_: None, ()))
            time.sleep(0.01)  # long enough for another thread to join in
        may_end.set()
    assert sorted(map(len, batches)) == [1, 1, 30]


def test_a_read_that_waits_too_long_names_the_setting(dsn, monkeypatch):
    monkeypatch.setattr("tessera.storage.postgres.readers.DATABASE_WAIT_SECONDS_MAX", 0.5)
    with (
        pool_on(f"{dsn}&pool_size=2") as pool,
        pool.borrow(Use.READ),
        pytest.raises(Busy, match="pool_size"),
    ):
        Readers(pool).read(lambda *_: None)


@pytest.mark.empty_database
def test_idle_connections_close_but_the_process_stays_visible(role, monkeypatch):
    monkeypatch.setattr("tessera.storage.postgres.pool.IDLE_SECONDS", 0.2)
    tessera.open(role.url).close()
    with pool_on(role.url) as pool:
        with closing(Listener(pool, lambda _: None)):
            with ExitStack() as loans:
                for _ in range(3):
                    loans.enter_context(pool.borrow(Use.READ))
                until(lambda: role.sessions() == 4)
            until(lambda: role.sessions() == 2)
            until(lambda: is_listening(pool))
        until(lambda: role.sessions() == 1)
        with pytest.raises(Unavailable, match="is in use"):
            tessera.new_epoch(role.url)


@pytest.mark.empty_database
def test_the_listener_polls_until_it_gets_a_connection(dsn, role, world, caplog):
    """With a stopped clock, only new events cause reports."""
    received = []
    tessera.open(role.url).close()
    until(lambda: not role.sessions())
    role.allow(1)
    with (
        verified_store(dsn) as other,
        pool_on(role.url, world.runtime()) as pool,
        closing(Listener(pool, received.append)),
    ):
        until(lambda: received and pool._refusal)
        received.clear()
        other.enqueue(**TASK)
        until(lambda: received)
        role.allow(2)
        until(lambda: other.enqueue(**TASK) and any("q" in news.ready for news in received))
    assert caplog.text.count("could not open another connection, so continuing with 1") == 1


@pytest.mark.empty_database
def test_an_unknown_commit_is_resolved_on_a_full_server(dsn, role, threads):
    with watching(role.url) as store:
        role.allow(0)
        with holding(dsn, LOCK_LOG):
            enqueued = threads.submit(store.enqueue, **TASK)
            until(lambda: role.sessions(BLOCKED))
            blocked = f"pg_stat_activity where usename = '{role.name}' and {BLOCKED}"
            role.admin.execute(f"select pg_terminate_backend(pid, 60000) from {blocked}")
        assert [enqueued.result()] == [task.task_id for task in store.tasks("q").tasks]


@pytest.mark.parametrize("route", [nullcontext, pgbouncer])
def test_reads_and_writes_keep_their_own_settings_and_plans(dsn, route):
    def value(use, name, text):
        with pool.borrow(use) as loan:
            return loan.pipeline.run(Prepared(replace(ENGINE["log_end"], name=name, text=text))).only().value

    with route(dsn) as url, pool_on(url) as pool:
        for use, expected in [(Use.READ, "on"), (Use.WRITE, "off")] * 2:
            assert value(use, "setting", "select current_setting('enable_seqscan')") == expected
            assert value(use, "same_name", f"select '{use.name}'") == use.name


def test_the_connection_with_the_warmest_caches_is_lent_again(dsn):
    with pool_on(dsn) as pool:
        with pool.borrow(Use.WRITE) as last, pool.borrow(Use.WRITE), pool.borrow(Use.WRITE):
            pass
        for _ in range(3):
            with pool.borrow(Use.WRITE) as loan:
                assert loan.writer is last.writer


def test_an_interrupted_wait_loses_no_connection(dsn, monkeypatch):
    def interrupt(*_, **__):
        raise KeyboardInterrupt

    with pool_on(f"{dsn}&pool_size=2") as pool:
        with pool.borrow(Use.WRITE), monkeypatch.context() as patch:
            patch.setattr("psycopg_pool.pool.WaitingClient.wait", interrupt)
            with pytest.raises(KeyboardInterrupt), pool.borrow(Use.READ):
                pass
        with pool.borrow(Use.WRITE) as loan:
            assert not loan.is_reserve


@pytest.mark.empty_database
def test_the_library_logs_nothing_about_lost_and_refused_connections(role, caplog):
    with pool_on(f"{role.url}&password=hunter2") as pool:
        role.allow(0)
        with pool.borrow(Use.WRITE) as loan:
            loan.pipeline.connection.close()
        with pytest.raises(Unavailable, match="cannot be reached"), pool.borrow(Use.WRITE):
            pass
    logging.getLogger("psycopg.pool").warning("about %s", "the application's pool")
    assert caplog.messages == ["about the application's pool"]
