"""Plans that PostgreSQL cached for a tiny store do not outlast its growth."""

from contextlib import closing

import psycopg
import pytest

import tessera
from benchmarks import young_store
from tessera.storage.postgres.connection import ENGINE, connect
from tessera.storage.postgres.dsn import Dsn
from tessera.storage.postgres.pipeline import Pipeline
from tessera.storage.postgres.prepared import Prepared
from tessera.testing.postgres import Server, database
from tests.storage.query_plans import GROWING, SEARCHES, STATEMENTS, UPKEEP, walked
from tests.storage.server_state import OTHERS
from tests.support.waiting import until

CHILDREN = 2_500
ROWS_READ = "select sum(idx_scan + idx_tup_read) from pg_stat_user_indexes"
COLUMNS = "select column_name, data_type from information_schema.columns where table_name = $1"
VALUES = {
    "text": "md5(n::text)",
    "bytea": "n::text::bytea",
    "tsvector": "n::text::tsvector",
    "ARRAY": "array[n::text]",
}
# Partial indexes that were empty when the store was analyzed. Only new statistics can show otherwise.
BELIEVED_EMPTY = {
    "tasks by tasks_requeued_from",
    "tasks by tasks_of_parent",
    "tasks by tasks_due",
    "questions by questions_open",
}


@pytest.mark.parametrize("analyzed_tasks", [1, 3])
def test_a_large_family_follows_a_small_one(dsn, analyzed_tasks):
    with psycopg.connect(dsn, autocommit=True) as server:
        with tessera.open(dsn) as store:
            store.define_queue("q")
            store.enqueue_batch([dict(queue="q", kind="k", brief={}, labels={"a": "b"})] * analyzed_tasks)
            server.execute("vacuum analyze")
            for size in (3, 300, CHILDREN):
                lease = store.claim("q", "w")
                store.enqueue(queue="q", kind="k", brief={}, labels={"a": "b"})
                store.fan_out(lease.task_id, lease.fencing_token, [{"brief": {}}] * size)
                assert len(store.cancel(lease.task_id, "stop").children) == size
        until(lambda: not server.execute(OTHERS).rowcount)  # a session reports its statistics when it ends

        assert CHILDREN < server.execute(ROWS_READ).fetchone()[0] < 200 * CHILDREN


@pytest.mark.external
def test_a_young_store_reads_about_as_much_as_an_analyzed_one(world):
    buffers = {}
    with Server(settings=young_store.SETTINGS) as server:
        for is_analyzed in (False, True):
            with (
                database(server.dsn) as dsn,
                young_store.grown_store(
                    dsn, 4_000, is_analyzed=is_analyzed, runtime=world.runtime()
                ) as store,
            ):
                world.pass_seconds(1)
                for name, workload in young_store.WORKLOADS.items():
                    _, buffers[name, is_analyzed] = young_store.cost_per_task(dsn, store, workload)

    for name in young_store.WORKLOADS:
        assert buffers[name, False] < 1.5 * buffers[name, True], buffers


@pytest.fixture
def session(dsn):
    """A connection of the engine, to a store that was analyzed after its first three tasks."""
    with tessera.open(dsn) as store:
        store.define_queue("q")
        young_store.run_tasks(1, None, store, 3)
    with closing(connect(Dsn(dsn))[0]) as connection:
        for (table,) in connection.execute("select tablename from pg_tables where schemaname = 'public'"):
            connection.execute(f"alter table {table} set (autovacuum_enabled = false)")
        connection.execute("set idle_in_transaction_session_timeout = 0")
        connection.execute("vacuum analyze")
        yield connection


def grow(session, table):
    """Add synthetic rows to a table. Until it is analyzed, the planner sees only their size."""
    columns = dict(session.execute(COLUMNS, [table]).fetchall())
    values = ", ".join(VALUES.get(kind, "n") for kind in columns.values())
    session.execute(
        f"insert into {table} ({', '.join(columns)}) overriding system value "
        f"select {values} from generate_series(1000, 6000) n"
    )


def scans(session, statement):
    """Return the growing tables that a prepared statement's cached plan scans."""
    nulls = f"({', '.join(['null'] * len(statement.params))})" if statement.params else ""
    [(plans,)] = session.execute(f'explain (format json) execute "{statement.name}" {nulls}')
    return set(walked(plans[0]["Plan"]))


def test_no_statement_keeps_scanning_a_table_that_has_grown(session):
    exempt = UPKEEP | SEARCHES | {"recount", "exclude_other_transactions"}  # `lock table` has no plan
    statements = [STATEMENTS[name] for name in STATEMENTS.keys() - exempt]
    statements += [each.locks for each in statements if each.locks]
    statements += [each for each in ENGINE.values() if each.text.startswith(("select", "with"))]
    session.execute(ENGINE["expire_plans"].text)
    for each in statements:
        session.pgconn.prepare(each.name.encode(), each.text.encode())
        scans(session, each)
    for table in GROWING:
        grow(session, table)
    assert sum(bool(scans(session, each)) for each in statements) > 50

    session.execute(ENGINE["expire_plans"].text)

    assert {each.name: found for each in statements if (found := scans(session, each) - BELIEVED_EMPTY)} == {}


def run_in_pipeline(pipeline, statement, *params):
    pipeline.connection.pgconn.enter_pipeline_mode()
    pipeline.run(Prepared(statement), params)
    pipeline.connection.pgconn.exit_pipeline_mode()


@pytest.mark.parametrize(("seconds", "items", "expires"), [(0, 10, False), (1, 10, True), (0, 2_500, True)])
def test_growth_is_noticed_within_a_transaction(session, world, seconds, items, expires):
    pipeline = Pipeline(session, world.runtime())
    statement = STATEMENTS["each_task_numbered"]
    run_in_pipeline(pipeline, ENGINE["begin"])
    run_in_pipeline(pipeline, statement, "[1]")
    grow(session, "tasks")
    world.pass_seconds(seconds)
    run_in_pipeline(pipeline, statement, str(list(range(items))))

    assert any(scan.startswith("tasks") for scan in scans(session, statement)) != expires


def test_plans_are_kept_while_no_table_grows(session):
    """A plan that survives keeps the settings under which it was made."""
    statement = STATEMENTS["each_task_numbered"]
    session.execute(ENGINE["expire_plans"].text)
    session.pgconn.prepare(statement.name.encode(), statement.text.encode())
    before = scans(session, statement)
    session.execute("set enable_seqscan = on")
    with session.transaction():
        session.execute(ENGINE["expire_plans"].text)
        assert session.execute("show lock_timeout").fetchone() == ("8s",)

    assert scans(session, statement) == before


def test_a_locked_table_delays_no_other_work(dsn, world):
    with tessera.open(dsn, runtime=world.runtime()) as store, psycopg.connect(dsn) as maintenance:
        store.define_queue("q")
        maintenance.execute("lock table chunks")
        world.pass_seconds(1)
        young_store.run_tasks(1, None, store, 1)


def test_priorities_hold_across_kinds_that_the_statistics_do_not_know(session, dsn):
    with tessera.open(dsn) as store:
        young_store.enqueue(store, 1_000)
        urgent = store.enqueue(queue="q", kind="new", brief={}, priority=9)

        assert store.claim("q", "w", kinds=["k", "new"]).task_id == urgent


@pytest.mark.parametrize("kinds", [None, ["k"]])
@pytest.mark.parametrize("backlog", ["q", "other"])
@pytest.mark.parametrize("analyzed_tasks", [4, 12])
def test_a_claim_reads_no_backlog_that_the_statistics_do_not_know(dsn, kinds, backlog, analyzed_tasks):
    def enqueue(queue, count):
        store.enqueue_batch([dict(queue=queue, kind="k", brief={}, labels={"a": "b"})] * count)

    def rows_read():
        until(lambda: not server.execute(OTHERS).rowcount)
        return server.execute(ROWS_READ).fetchone()[0]

    with psycopg.connect(dsn, autocommit=True) as server:
        with tessera.open(dsn) as store:
            server.execute("alter table tasks set (autovacuum_enabled = false)")
            store.define_queue("q")
            store.define_queue("other")
            enqueue("q", analyzed_tasks)
            server.execute("vacuum analyze")
            for _ in range(6):
                enqueue(backlog, 1_000)
        before = rows_read()
        with tessera.open(dsn) as store:
            enqueue("q", 3)
            leases = store.claim_batch("q", "w", 3, kinds)
            store.heartbeat_batch([dict(task_id=each.task_id, fencing_token=1) for each in leases])

        assert len(leases) == 3
        assert rows_read() - before < 1_500
