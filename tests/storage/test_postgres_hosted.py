"""The restrictions of Aurora, Neon and Supabase, reproduced on a local server."""

import psycopg
import pytest
from psycopg.conninfo import conninfo_to_dict

import tessera
from conformance.backends.pgbouncer import pgbouncer
from tessera.core.errors import InvalidRequest, Unavailable
from tessera.storage.postgres.dsn import Dsn
from tests.storage.server_state import sql, wait_for_standbys
from tests.storage.verified_store import verified_store
from tests.support.waiting import until
from tests.system.chaos.cluster import cluster, pair

pytestmark = pytest.mark.empty_database


REFUSE = "raise 'wal_level must be set to ''logical''' using errcode = '55000', hint = 'Ask the provider.'"
TASK = {"queue": "q", "kind": "k", "brief": {}}


def replace(dsn, name, body, parameters=""):
    """Replace a built-in function of the write-ahead log, in one database."""
    for signature in sql(dsn, f"select oid::regprocedure::text from pg_proc where proname = '{name}'"):
        sql(dsn, f"alter function {signature} rename to real_{name}")
    definition = f"returns pg_lsn language plpgsql as $$ begin {body}; end $$"
    sql(dsn, f"create function pg_catalog.{name}({parameters}) {definition}")


def refuse_wal_functions(dsn):
    replace(dsn, "pg_current_wal_insert_lsn", REFUSE)
    replace(dsn, "pg_current_wal_flush_lsn", REFUSE)
    replace(dsn, "pg_logical_emit_message", REFUSE, "boolean, text, text")
    return dsn


def report_unrelated_positions(dsn):
    body = "perform real_pg_logical_emit_message($1, $2, $3); return 'B0000/0'"
    replace(dsn, "pg_logical_emit_message", body, "boolean, text, text")
    return dsn


def revoke_messages(dsn):
    sql(dsn, "create role app login; grant create on database tessera to app")
    for name in sql(dsn, "select oid::regprocedure::text from pg_proc where proname like '%emit_message'"):
        sql(dsn, f"revoke execute on function {name} from public")
    return f"{dsn}&user=app"


def writes_of_reading(server, store):
    """Count the write transactions that 20 reads and 20 empty claims cause."""
    next_id = "select pg_snapshot_xmax(pg_current_snapshot())::text::bigint"
    store.counts()
    store.claim("q", "w")
    [(before,)] = server.ask(next_id)
    for _ in range(20):
        assert store.counts().queues["q"].ready == 0
        assert store.claim("q", "w") is None
    return server.ask(next_id)[0][0] - before


def configure(server, **settings):
    for name, value in settings.items():
        server.ask(f"alter system set {name} = '{value}'")
    server.ask("select pg_reload_conf()")
    until(lambda: all(server.ask(f"show {name}") == [(value,)] for name, value in settings.items()))


@pytest.mark.external
@pytest.mark.parametrize("restrict", [refuse_wal_functions, report_unrelated_positions, revoke_messages])
def test_results_survive_a_crash_on_a_restricted_server(restrict):
    """With the server's WAL writer suspended, only Tessera's own syncs make a commit durable."""
    with cluster() as (server, dsn):
        configure(server, autovacuum="off")
        url = f"{restrict(dsn)}&schema=tq"
        with tessera.open(url) as store:
            store.define_queue("q")
            assert writes_of_reading(server, store) == 0
            assert tessera.doctor(url).ok

            server.suspend_wal_writer()
            store.enqueue(**TASK, task_id="written")
            server.kill()
            server.start()
            assert store.task("written").priority == 0

            server.suspend_wal_writer()
            with psycopg.connect(dsn) as other:  # as a process that dies between its commit and its sync
                other.execute("set synchronous_commit = off")
                other.execute("update tq.tasks set priority = 7; update tq.events set at = at")
            assert store.task("written").priority == 7
            server.kill()
            server.start()
            assert store.task("written").priority == 7


def test_the_fallback_works_through_a_pooler(dsn):
    with pgbouncer(refuse_wal_functions(dsn)) as url, verified_store(url) as store:
        assert store.enqueue(**TASK) == store.claim("q", "w").task_id
        assert "through a pooler (pool_mode=transaction); it withholds" in tessera.doctor(url).advice[0].says


def test_a_write_whose_sync_is_refused_is_not_reported_as_failed(dsn):
    with tessera.open(dsn) as store:
        store.define_queue("q")
    with tessera.open(dsn) as store:  # a prepared statement would keep calling the real function
        refuse_wal_functions(dsn)
        store.enqueue(**TASK)
        assert store.counts().queues["q"].ready == 1


@pytest.mark.parametrize("code", ["55000", "0A000", "42501", "53100"])
def test_a_refusal_shows_the_servers_message_to_the_operator(dsn, code):
    with verified_store(dsn) as store:
        body = REFUSE.replace("55000", code)
        sql(dsn, f"create function refuse() returns trigger language plpgsql as $$ begin {body}; end $$")
        sql(dsn, "create trigger refuse before insert on tasks execute function refuse()")
        with pytest.raises(Unavailable, match=r"must be set to 'logical'\. Ask the provider") as refused:
            store.enqueue(**TASK)

    assert not any(words in refused.value.detail for words in ("wal_level", "responding", "upgraded"))


@pytest.mark.external
def test_neon_is_safe_without_fsync_and_reads_write_nothing():
    with pair() as (primary, standby, dsn), tessera.open(dsn) as store:
        store.define_queue("q")
        configure(primary, fsync="off", autovacuum="off")
        assert not tessera.doctor(dsn).ok

        configure(
            standby, primary_conninfo=f"host={primary.folder} user=postgres application_name=walproposer"
        )
        wait_for_standbys(primary, "walproposer")
        senders = "select application_name, sync_state from pg_stat_replication"
        until(lambda: primary.ask(senders) == [("walproposer", "sync")])

        assert tessera.doctor(dsn).ok
        assert writes_of_reading(primary, store) == 0


@pytest.mark.parametrize(
    ("rest", "mode"),
    [
        ("ep-a-1.eu.aws.neon.tech/db?sslmode=require&channel_binding=require", "session"),
        ("ep-a-1.eu.aws.neon.tech/db?pool_mode=transaction", "transaction"),
        ("ep-a-1-pooler.eu.aws.neon.tech/db", None),
        ("pg.neon.tech/db?options=endpoint%3Dep-a-1-pooler", None),
    ],
)
def test_neons_direct_endpoint_is_not_a_pooler(rest, mode):
    assert Dsn(f"postgresql://me:sesame@{rest}").pool_mode == mode


@pytest.mark.parametrize("scheme", ["postgres", "postgresql+psycopg", "postgresql+asyncpg"])
def test_urls_for_other_drivers_work(dsn, scheme):
    url = dsn.replace("postgresql", scheme, 1) + "&supa=base-pooler.x&pgbouncer=true&connection_limit=1"
    with verified_store(url) as store:
        assert store.enqueue(**TASK)


@pytest.mark.parametrize("password", ["ses?a=me", "ses#ame", "[sesame]", "ses:ame"])
def test_a_generated_password_is_used_and_hidden(password):
    dsn = Dsn(f"postgresql://me:{password}@db/shop")

    assert conninfo_to_dict(dsn.conninfo)["password"] == password
    assert dsn.shown == "postgresql://me@db/shop"


@pytest.mark.parametrize(
    ("rest", "message"),
    [
        (
            "me:a?sesame=1@db/shop?sslmode=require&sslaccept=strict",
            "no connection parameter named sslaccept;",
        ),
        ("me:sesame/a@db/shop", "percent-encoded"),
        ("me@db/shop?password=a&sesame=1", "percent-encoded"),
    ],
)
def test_an_unknown_parameter_is_named_unless_it_may_be_a_password(rest, message):
    with pytest.raises(InvalidRequest, match=message) as invalid:
        Dsn(f"postgresql://{rest}")

    assert "sesame" not in str(invalid.value)
