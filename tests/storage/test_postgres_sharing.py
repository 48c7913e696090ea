"""A store shares a database and a PgBouncer with an application and with other stores."""

from __future__ import annotations

from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path

import psycopg
import pytest

import tessera
from conformance.backends.pgbouncer import pgbouncer
from tessera.core.errors import InvalidRequest, Unavailable
from tessera.core.runtime import real_runtime
from tessera.storage.port import CommitSummary
from tessera.storage.postgres.connection import ADVISORY_CLASS, connect
from tessera.storage.postgres.database import Database
from tessera.storage.postgres.dsn import Dsn
from tessera.storage.postgres.listener import Listener
from tessera.storage.postgres.migrate import migrate
from tessera.storage.postgres.pool import Pool
from tessera.testing.postgres import Server
from tests.storage.server_state import sql
from tests.storage.verified_store import LOCK_LOG, verified_store, wait_for_lock_waiter
from tests.support.waiting import until

SESSION_STATE = """select pg_backend_pid()::text
  union all select name || '=' || setting from pg_settings where source <> 'default'
  union all select statement from pg_prepared_statements
  union all select objid::text from pg_locks where locktype = 'advisory' and pid = pg_backend_pid()
  union all select pg_listening_channels()
  union all select relname::text from pg_class where relpersistence = 't'"""
STORES = "select schemaname from pg_tables where tablename = 'count_slots' order by 1"


@pytest.fixture(params=["direct", "pooled"])
def url(dsn: str, request: pytest.FixtureRequest) -> Iterator[str]:
    if request.param == "direct":
        yield dsn
    else:
        with pgbouncer(dsn) as pooled:
            yield pooled


@pytest.mark.empty_database
def test_nothing_is_left_in_the_pool(dsn: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """One server session serves the migration, writes, reads, the listener and an application."""
    monkeypatch.setattr("tessera.storage.postgres.listener.LISTEN_SECONDS", 3_600)
    received: list[CommitSummary] = []
    with pgbouncer(dsn, default_pool_size=1) as pooled:
        before = sql(pooled, SESSION_STATE)
        url = f"{pooled}&schema=tq"
        with (
            verified_store(url) as store,
            closing(Pool(Database(Dsn(url), real_runtime()))) as pool,
            closing(Listener(pool, received.append)),
        ):
            until(lambda: len(received) == 1)  # on the first poll
            store.enqueue(queue="q", kind="k", brief={})
            until(lambda: len(received) == 2)
            assert store.claim("q", "w", idempotency_key="once")
            assert tessera.doctor(url).advice
            assert sql(pooled, SESSION_STATE) == before
        assert sql(pooled, SESSION_STATE) == before


@pytest.mark.external
def test_pooled_commits_are_synchronous(monkeypatch: pytest.MonkeyPatch) -> None:
    """Although another client turns that off, a commit waits for the standby, and the wait is bounded."""
    with (
        Server() as server,
        pgbouncer(server.dsn, server_round_robin=0) as pooled,
        tessera.open(pooled) as store,
    ):
        sql(pooled, "set synchronous_commit = off")
        sql(server.dsn, "alter system set synchronous_standby_names = 'absent'")
        sql(server.dsn, "select pg_reload_conf()")
        until(lambda: sql(pooled, "show synchronous_standby_names") == ["absent"])
        sql(server.dsn, "checkpoint")  # the checkpointer puts the setting into effect
        monkeypatch.setattr("tessera.storage.postgres.write_queue.DATABASE_WAIT_SECONDS_MAX", 0.2)
        with pytest.raises(Unavailable, match="no synchronous standby"):
            store.define_queue("q")


def test_a_lost_pooled_session_is_replaced(dsn: str) -> None:
    with pgbouncer(dsn) as pooled, verified_store(pooled) as store, ThreadPoolExecutor() as threads:
        with connect(Dsn(dsn))[0] as other, other.transaction():
            other.execute(LOCK_LOG)
            enqueued = threads.submit(store.enqueue, queue="q", kind="k", brief={})
            wait_for_lock_waiter(dsn)
            other.execute(
                "select pg_terminate_backend(pid) from pg_stat_activity "
                "where pg_backend_pid() = any (pg_blocking_pids(pid))"
            )
        assert [enqueued.result()] == [lease.task_id for lease in store.claim_batch("q", "w", 2)]


def test_a_session_pooler_can_be_declared(dsn: str) -> None:
    with pgbouncer(dsn, pool_mode="session") as pooled:
        with verified_store(f"{pooled}&pool_mode=session"), pytest.raises(Unavailable, match="is in use"):
            tessera.new_epoch(pooled)
        with connect(Dsn(f"{pooled}&pool_mode=session"))[0] as connection:
            assert not connection.is_pooled
        assert tessera.new_epoch(pooled)


def test_a_polling_node_counts_as_connected(dsn: str) -> None:
    with (
        pgbouncer(dsn) as pooled,
        closing(Pool(Database(Dsn(pooled), real_runtime()))) as pool,
        connect(Dsn(dsn))[0] as command,
    ):
        with closing(Listener(pool, lambda _: None)):
            until(lambda: all(command.run("others_here", but=None) for _ in range(50)))
        until(lambda: not command.run("others_here", but=None))


@pytest.mark.empty_database
def test_a_store_moves_through_a_pool(path: str, dsn: str, tmp_path: Path) -> None:
    with pgbouncer(dsn) as pooled:
        tessera.migrate_store(path, f"{pooled}&schema=tq")
        tessera.migrate_store(f"{pooled}&schema=tq", str(tmp_path / "back.db"))
        assert sql(pooled, STORES) == ["tq"]
    with tessera.open(tmp_path / "back.db") as store:
        assert store.claim("q", "w")


@pytest.mark.empty_database
def test_stores_in_one_database_are_independent(dsn: str, url: str) -> None:
    sql(dsn, "create table tasks as select 'the application' as owner")
    with pytest.raises(Unavailable, match="schema=tessera"):
        tessera.open(url)
    with ThreadPoolExecutor() as threads:
        list(threads.map(lambda _: tessera.open(f"{url}&schema=One").close(), range(3)))
    with (
        verified_store(f"{url}&schema=One") as one,
        verified_store(f"{url}&schema=two") as two,
        connect(Dsn(f"{dsn}&schema=One"), {"statement_timeout": "0"})[0] as node,
    ):
        node.execute(f"listen {node.session.channel}")
        with node.transaction():
            node.execute(node.scoped(LOCK_LOG))
            node.run("lock_claim_keys", keys='["key"]')
            two.define_queue("other")
            two.enqueue(queue="other", kind="k", brief={})
            assert two.claim("other", "w", idempotency_key="key")
        one.enqueue(queue="q", kind="k", brief={})
        (notice,) = node.notifies(timeout=60, stop_after=1)
        assert '"ready":["q"]' in notice.payload
        assert two.claim("q", "w") is None
    assert sql(url, "select * from tasks") == ["the application"]


def test_exclusive_commands_ignore_other_stores(dsn: str) -> None:
    with tessera.open(f"{dsn}&schema=other"):
        assert tessera.new_epoch(dsn)


@pytest.mark.empty_database
def test_a_search_path_never_falls_back_to_public(dsn: str, url: str) -> None:
    url += r"&options=-c%20search_path%3Dtq,\%20public"
    with pytest.raises(Unavailable, match="schema tq does not exist"):
        tessera.open(url)
    sql(dsn, "create schema tq")
    with verified_store(url), connect(Dsn(url))[0] as one, connect(Dsn(f"{dsn}&schema=tq"))[0] as other:
        assert one.session.lock_class == other.session.lock_class != ADVISORY_CLASS
    assert sql(dsn, STORES) == ["tq"]


def test_a_store_misplaced_by_a_pooler_is_not_abandoned(dsn: str, monkeypatch: pytest.MonkeyPatch) -> None:
    sql(dsn, "create schema tq")
    monkeypatch.setenv("PGOPTIONS", "-csearch_path=tq")
    with pgbouncer(dsn, ignore_startup_parameters="options") as pooled:
        with pytest.raises(Unavailable, match="such as schema=public"):
            tessera.open(pooled)
        tessera.open(f"{pooled}&schema=public").close()
    assert sql(dsn, STORES) == ["public"]


@pytest.mark.empty_database
def test_an_older_store_keeps_the_locks_that_older_nodes_take(dsn: str) -> None:
    with psycopg.connect(dsn, autocommit=True, options="-csearch_path=tq") as older:
        older.execute("create schema tq")
        migrate(older, real_runtime())
    with connect(Dsn(f"{dsn}&schema=tq"))[0] as connection:
        assert (connection.session.lock_class, connection.session.channel) == (ADVISORY_CLASS, "tessera")


@pytest.mark.parametrize("parameter", ["schema=", 'schema=a"b', "schema=pg_temp", "pool_mode=statement"])
def test_invalid_parameters_are_rejected(parameter: str) -> None:
    with pytest.raises(InvalidRequest, match=f"{parameter.partition('=')[0]} must be"):
        Dsn(f"postgresql:///db?{parameter}")
