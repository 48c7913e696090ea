"""Migrations yield to running work, name what blocks them, and resume after an interruption."""

import shutil
from concurrent.futures import ThreadPoolExecutor
from contextlib import nullcontext
from dataclasses import replace

import psycopg
import pytest

import tessera
from conformance.backends.pgbouncer import pgbouncer
from tessera.core.errors import Unavailable
from tessera.core.runtime import real_runtime
from tessera.storage.postgres import migrate as schema
from tessera.storage.postgres.connection import connect
from tessera.storage.postgres.dsn import Dsn
from tessera.storage.postgres.migrate import statements_of
from tests.support.waiting import until

pytestmark = pytest.mark.empty_database


NEXT = schema.migrations()[-1][0] + 1
INDEXED = """
alter table tasks add column hue text;
create index tasks_by_hue on tasks (hue);
create table hues (hue text primary key);
"""
BUILDER = "select pid from pg_stat_progress_create_index where datname = current_database()"
IS_VALID = "select indisvalid from pg_index where indexrelid = to_regclass('tasks_by_hue')"
POOL_SIZE = 4


@pytest.fixture
def running(dsn):
    """A process that uses the store, which has a schema of its own, during the upgrade."""
    with tessera.open(f"{dsn}&schema=Work") as store:
        store.define_queue("q")
        run_task(store)
        yield store


@pytest.fixture
def server(dsn, running):
    with psycopg.connect(dsn, autocommit=True, options='-csearch_path="Work"') as connection:
        yield connection


@pytest.fixture
def dump(dsn, threads):
    """A connection whose first query takes a lasting snapshot. It closes before the threads are joined."""
    with psycopg.connect(dsn, application_name="pg_dump", options='-csearch_path="Work"') as connection:
        connection.isolation_level = psycopg.IsolationLevel.REPEATABLE_READ
        yield connection


@pytest.fixture
def threads():
    with ThreadPoolExecutor() as executor:
        yield executor


@pytest.fixture(params=["direct", "pooled"])
def url(dsn, request):
    with (
        pgbouncer(dsn, default_pool_size=POOL_SIZE) if request.param == "pooled" else nullcontext(dsn) as url
    ):
        yield url


@pytest.fixture
def upgrade(url, running, tmp_path_factory):
    """A function that opens the store as a newer version would, which has one more migration."""

    def upgrade(script, runtime=None):
        directory = shutil.copytree(schema.MIGRATIONS.parent, tmp_path_factory.mktemp("newer") / "migrations")
        (directory / f"{NEXT:04}_later.sql").write_text(script)
        connection, session = connect(Dsn(f"{url}&schema=Work"))
        with connection:
            schema.migrate(
                connection, runtime or real_runtime(), directory / "postgres", lock_class=session.lock_class
            )

    return upgrade


def run_task(store):
    store.enqueue(queue="q", kind="k", brief={})
    assert store.cancel(store.claim("q", "w").task_id, "enough")


def assert_complete(server):
    assert schema.version_of(server) == NEXT
    assert server.execute(IS_VALID).fetchall() == [(True,)]
    assert not server.execute("select from meta where name = 'upgrading'").rowcount


def test_a_script_is_split_only_between_statements():
    script = "a ';--'; -- it's; over\nb $x$ $$; $x$;\nc -- last"
    assert list(statements_of(script)) == ["a ';--'", "b $x$ $$; $x$", "c"]


def test_a_blocked_migration_names_the_blocker_and_gives_up(upgrade, running, server, dump, world, caplog):
    dump.execute("select from tasks")
    blocker = f"process {dump.info.backend_pid} (pg_dump"

    def between_attempts(_):
        run_task(running)
        if blocker in caplog.text:
            world.pass_seconds(60)

    with pytest.raises(Unavailable, match="could not upgrade") as raised:
        upgrade(INDEXED, replace(world.runtime(), sleep=between_attempts))
    assert blocker in raised.value.detail
    assert schema.version_of(server) == NEXT - 1

    upgrade(INDEXED, replace(world.runtime(), sleep=lambda _: dump.rollback()))
    assert_complete(server)


def test_statements_wait_briefly_and_may_run_for_long(upgrade, server):
    upgrade(
        "create table seen as select current_setting('lock_timeout') a, current_setting('statement_timeout')"
    )
    assert server.execute("select * from seen").fetchall() == [("250ms", "0")]


def test_work_continues_while_an_index_is_built(upgrade, running, server, dump, threads, caplog):
    dump.execute("select from queues")  # the build cannot end before this snapshot does
    first = threads.submit(upgrade, INDEXED)
    until(lambda: first.done() or f"process {dump.info.backend_pid} (pg_dump" in caplog.text)
    second = threads.submit(upgrade, INDEXED)
    until(lambda: second.done() or "waiting for another process" in caplog.text)

    run_task(running)
    assert server.execute(IS_VALID).fetchall() == [(False,)]
    dump.rollback()
    first.result()
    second.result()
    assert_complete(server)


@pytest.mark.parametrize("interrupt", ["pg_cancel_backend", "pg_terminate_backend"])
def test_an_interrupted_build_is_resumed(upgrade, url, server, dump, threads, interrupt):
    dump.execute("select from queues")
    first = threads.submit(upgrade, INDEXED)
    until(lambda: first.done() or server.execute(IS_VALID).rowcount)
    server.execute(f"select {interrupt}(pid) from ({BUILDER}) builder")
    assert isinstance(first.exception(), psycopg.OperationalError)
    assert server.execute(IS_VALID).fetchall() == [(False,)]
    assert schema.version_of(server) == NEXT - 1
    assert_sessions_are_clean(url)

    dump.rollback()
    upgrade(INDEXED)
    assert_complete(server)


def test_a_build_ignores_the_databases_timeouts(upgrade, url, server):
    for setting in ("statement_timeout", "lock_timeout"):
        server.execute(f'alter database "{server.info.dbname}" set {setting} = 90000')
    server.execute(
        "create function fails_with_timeouts(bigint) returns int language sql immutable return "
        "1 / (current_setting('statement_timeout') = '0' and current_setting('lock_timeout') = '0')::int"
    )
    upgrade("create index tasks_by_hue on tasks (fails_with_timeouts(serial))")
    assert_complete(server)
    assert_sessions_are_clean(url)


def test_a_new_table_gets_the_owner_and_privileges_of_the_store(upgrade, server):
    server.execute("alter table tasks owner to pg_database_owner")
    server.execute("grant select on tasks to public")
    server.execute("grant insert, delete on tasks to pg_monitor")
    upgrade(INDEXED)

    access = "select relowner, relacl from pg_class where oid = %s::regclass"
    assert server.execute(access, ["hues"]).fetchone() == server.execute(access, ["tasks"]).fetchone()


def assert_sessions_are_clean(url):
    """The pooler's next clients inherit no setting and no lock."""
    left = (
        "select name from pg_settings where setting <> reset_val and name ~ 'timeout|search_path|commit' "
        "union select locktype from pg_locks where locktype = 'advisory' and pid = pg_backend_pid()"
    )
    with psycopg.connect(url, autocommit=True) as client:
        for _ in range(POOL_SIZE):
            assert client.execute(left).fetchall() == []
