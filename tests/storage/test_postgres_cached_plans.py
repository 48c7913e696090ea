"""Plans that PostgreSQL cached for a tiny store do not make large operations quadratic."""

import psycopg
import pytest

import tessera
from tessera.storage import catalogue
from tessera.storage.postgres.connection import Prepared, connect
from tessera.storage.postgres.dsn import Dsn
from tessera.storage.postgres.statements import Pipeline
from tests.support.waiting import until

CHILDREN = 2_500
OTHERS = "select from pg_stat_activity where datname = current_database() and pid <> pg_backend_pid()"
ROWS_READ = "select sum(idx_scan + idx_tup_read) from pg_stat_user_indexes"


@pytest.mark.parametrize("analyzed_tasks", [1, 3])
def test_a_large_family_follows_a_small_one(store_dsn, analyzed_tasks):
    with psycopg.connect(store_dsn, autocommit=True) as server:
        with tessera.open(store_dsn) as store:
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


@pytest.mark.parametrize(("tasks", "cached_plans"), [(500, 1), (501, 0)])
def test_a_long_list_gets_no_cached_plan(store_dsn, tasks, cached_plans):
    """The server's statistics miss the scans of rows that a join holds in memory."""
    statement = Prepared(catalogue.load(dialect=catalogue.POSTGRES)["each_task_numbered"])
    with connect(Dsn(store_dsn))[0] as connection:
        assert Pipeline(connection).run(statement, (str(list(range(tasks))),)).rows == []
        connection.pgconn.exit_pipeline_mode()

        assert connection.execute("select from pg_prepared_statements").rowcount == cached_plans
