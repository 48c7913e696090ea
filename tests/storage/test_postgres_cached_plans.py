"""Plans that PostgreSQL cached for a tiny store do not make large operations quadratic."""

import psycopg
import pytest

import tessera
from tests.support.waiting import until

CHILDREN = 2_500
OTHERS = "select from pg_stat_activity where datname = current_database() and pid <> pg_backend_pid()"
ROWS_READ = "select sum(idx_scan + idx_tup_read) from pg_stat_user_indexes"


@pytest.mark.parametrize("analyzed_tasks", [1, 3, 7])
def test_a_large_family_follows_a_small_one(store_dsn, analyzed_tasks):
    with psycopg.connect(store_dsn, autocommit=True) as server:
        with tessera.open(store_dsn) as store:
            store.define_queue("q")
            store.enqueue_batch([dict(queue="q", kind="k", brief={}, labels={"a": "b"})] * analyzed_tasks)
            server.execute("vacuum analyze")
            for size in (3, CHILDREN):
                lease = store.claim("q", "w")
                store.enqueue(queue="q", kind="k", brief={}, labels={"a": "b"})
                store.fan_out(lease.task_id, lease.fencing_token, [{"brief": {}}] * size)
                assert len(store.cancel(lease.task_id, "stop").children) == size
        until(lambda: not server.execute(OTHERS).rowcount)  # a session reports its statistics when it ends

        assert CHILDREN < server.execute(ROWS_READ).fetchone()[0] < 200 * CHILDREN
