"""A page of records or files reads only its own rows, with the planner settings that readers have."""

import psycopg
import pytest
from psycopg import sql

import tessera
from tessera.testing.postgres import database
from tests.storage.query_plans import STATEMENTS

# No table exceeds the sample that `analyze` takes, so the plans are the same in every run.
FILL = """
insert into records
select store, 'k' || n, 1, case when n % 5000 = 0 then '{"queue":"rare"}' else '{"queue":"usual"}' end, 1
from generate_series(15000, 24999) n, unnest(array['notes', 'negative.knowledge']) store;
insert into record_heads select store, key, 1 from records;
insert into blobs (sha256, size, created_at) values ('x', 0, 1);
insert into objects select 1, key, 1, 'x', 0, 'text/plain', 1 from records where store = 'notes';
insert into object_heads select 1, key, 1 from objects;
analyze records, record_heads, objects, object_heads
"""
PAGE = {"store": "notes", "bucket": 1, "first": "k20000", "beyond": "~", "after": "", "limit": 51}
CASES = {
    "records_page": {},
    "records_page_sizes": {},
    "objects_page": {},
    "stores_page": {},
    "dead_ends_page": {"queues": '["rare", "usual"]'},
    "first_versions": {"keys": '["k20000"]'},
    "files_named": {"names": '["k20000", "x"]', "buckets": 20},
}


@pytest.fixture(scope="module")
def session(postgres):
    with database(postgres) as dsn, psycopg.connect(dsn, autocommit=True) as connection:
        tessera.open(dsn).close()
        connection.execute(FILL)
        yield connection


def most_rows_read(plan):
    own = (plan["Actual Rows"] + plan.get("Rows Removed by Filter", 0)) * plan["Actual Loops"]
    return max([own, *map(most_rows_read, plan.get("Plans", ()))])


@pytest.mark.parametrize("name", CASES)
def test_a_page_in_the_middle_reads_few_rows(session, name):
    statement = STATEMENTS[name]
    given = PAGE | CASES[name]
    arguments = ", ".join(sql.quote(given[param]) for param in statement.params)
    session.execute(f"prepare {name} as {statement.text}")
    (plans,) = session.execute(f"explain (analyze, format json) execute {name} ({arguments})").fetchone()
    assert most_rows_read(plans[0]["Plan"]) <= 2 * PAGE["limit"]
