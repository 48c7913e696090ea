"""Silent PostgreSQL connections are replaced, and slow statements are not, with and without a pooler."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing, nullcontext

import pytest

import tessera
from conformance.backends.pgbouncer import pgbouncer
from tessera.core.errors import Unavailable
from tessera.storage.port import CommitSummary
from tessera.storage.postgres.connection import connect
from tessera.storage.postgres.database import Database
from tessera.storage.postgres.dsn import Dsn
from tessera.storage.postgres.listener import Listener
from tessera.storage.postgres.pool import Pool
from tessera.testing import World
from tests.storage.silent_proxy import SilentProxy
from tests.storage.verified_store import verified_store
from tests.support.waiting import until

REPLACED = "has been silent"


@pytest.fixture(autouse=True)
def short_timeouts(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in (
        "connection.SILENCE_SECONDS_MAX",
        "listener.LISTEN_SECONDS",
        "writer.CLOSING_DISK_SECONDS_MAX",
    ):
        monkeypatch.setattr(f"tessera.storage.postgres.{name}", 0.1)


@pytest.fixture(params=["direct", "pooled"])
def proxy(dsn: str, request: pytest.FixtureRequest) -> Iterator[SilentProxy]:
    route = pgbouncer if request.param == "pooled" else nullcontext
    with route(dsn) as url, SilentProxy(url) as proxy:
        yield proxy


def test_writers_and_readers_reconnect(proxy: SilentProxy, caplog: pytest.LogCaptureFixture) -> None:
    with tessera.open(proxy.dsn) as store:
        store.define_queue("q")
        store.queues()
        proxy.silence()
        store.define_queue("r")
        proxy.silence()
        assert [queue.name for queue in store.queues()] == ["q", "r"]
        assert caplog.text.count(REPLACED) >= 2
        proxy.silences_all = True  # closing must end too


def test_an_unanswered_commit_is_applied_once(proxy: SilentProxy, caplog: pytest.LogCaptureFixture) -> None:
    with verified_store(proxy.dsn) as store:
        proxy.last_request = b"commit\0"
        task_id = store.enqueue(queue="q", kind="k", brief={})
        assert REPLACED in caplog.text
        assert [lease.task_id for lease in store.claim_batch("q", "w", 2)] == [task_id]


def test_the_listener_reconnects(
    proxy: SilentProxy, dsn: str, caplog: pytest.LogCaptureFixture, request: pytest.FixtureRequest
) -> None:
    """It reports later commits. With a stopped clock, behind a pooler only new events cause reports."""
    caplog.set_level("INFO", "tessera.storage")
    received: list[CommitSummary] = []
    world = World()
    with (
        closing(Pool(Database(Dsn(proxy.dsn), world.runtime()))) as pool,
        closing(Listener(pool, received.append)),
        verified_store(dsn) as other,
    ):
        until(lambda: received)
        proxy.silence()
        until(lambda: world.pass_seconds(1) or "listening again" in caplog.text)
        is_pooled = request.node.callspec.params["proxy"] == "pooled"
        for _ in range(4):  # reconnecting alone causes up to three reports
            received.clear()
            other.enqueue(queue="q", kind="k", brief={})
            until(lambda: any(is_pooled or "q" in summary.ready for summary in received))


def test_a_slow_statement_is_not_interrupted(proxy: SilentProxy) -> None:
    with connect(Dsn(proxy.dsn))[0] as connection:
        assert connection.execute("select 1 from pg_sleep(1.7)").fetchone() == (1,)


def slow_down_enqueues(dsn: str, seconds: float) -> None:
    with connect(Dsn(dsn))[0] as connection:
        connection.execute(f"alter table events add check (pg_sleep({seconds})::text = '') not valid")


def test_a_slow_write_is_not_taken_for_a_missing_standby(proxy, dsn, monkeypatch) -> None:
    with verified_store(proxy.dsn) as store:
        slow_down_enqueues(dsn, 1.5)
        monkeypatch.setattr("tessera.storage.postgres.durability.DATABASE_WAIT_SECONDS_MAX", 0.2)
        assert store.task(store.enqueue(queue="q", kind="k", brief={})).state == "ready"


def test_an_endless_write_is_cancelled(dsn, monkeypatch) -> None:
    with verified_store(dsn) as store, monkeypatch.context() as patch:
        slow_down_enqueues(dsn, 1_000)
        for name in ("DATABASE_WAIT", "SILENCE", "STATEMENT"):
            patch.setattr(f"tessera.storage.postgres.durability.{name}_SECONDS_MAX", 0.2)
        with pytest.raises(Unavailable, match="user request"):
            store.enqueue(queue="q", kind="k", brief={})


def test_a_slow_statement_may_fill_the_pool(dsn: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """The check then gets no connection, which proves nothing."""
    monkeypatch.setattr("tessera.storage.postgres.connection.PROBE_SECONDS_MAX", 0.1)
    with pgbouncer(dsn, default_pool_size=1) as pooled, connect(Dsn(pooled))[0] as connection:
        assert connection.execute("select 1 from pg_sleep(2)").fetchone() == (1,)


def test_a_server_that_never_responds_is_unavailable(dsn: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("tessera.storage.postgres.connection.CONNECT_SECONDS_MAX", 2)
    monkeypatch.setattr("tessera.storage.postgres.write_queue.DATABASE_WAIT_SECONDS_MAX", 0)
    with SilentProxy(dsn) as proxy, tessera.open(f"{proxy.dsn}&connect_timeout=2") as store:
        proxy.silences_all = True
        with pytest.raises(Unavailable, match="cannot be reached"):
            store.define_queue("q")


def test_a_psycopg_that_never_calls_wait_is_detected(
    proxy: SilentProxy, caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Operations still replace a silent connection, because they wait for the server themselves."""
    monkeypatch.delattr("tessera.storage.postgres.connection.Connection.wait")

    test_writers_and_readers_reconnect(proxy, caplog)

    assert "install psycopg 3.3" in caplog.text
