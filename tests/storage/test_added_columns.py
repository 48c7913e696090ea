"""A column that a newer version adds does not disturb running processes."""

import re
from contextlib import closing

import apsw
import apsw.ext
import psycopg
import pytest

import tessera
from tessera.storage import catalogue, dialects
from tessera.storage.catalogue import name_columns
from tessera.storage.postgres.connection import ENGINE
from tessera.storage.sqlite import migrate as sqlite_schema
from tests.maintenance.export_scenario import Scenario
from tests.storage.added_columns import TABLES, add_columns
from tests.support import raw_sql


@pytest.mark.parametrize(
    ("written", "named"),
    [
        ("select * from t", "select a, b, c from t"),
        ("select f(1, ',)') as a, t.*, 2 * 3 as c from t", "select f(1, ',)') as a, t.b, 2 * 3 as c from t"),
        ("select *, a is distinct from b, 1 from t", "select a, a is distinct from b, 1 from t"),
        ("select distinct *, count(*) from t", "select distinct a, b, count(*) from t"),
        ("select *, 1 from t union select * from u", "select a, b, 1 from t union select a, b, c from u"),
        ("with u as (select * from t) select * from u", "with u as (select * from t) select a, b, c from u"),
        ("delete from t returning *", "delete from t returning a, b, c"),
    ],
)
def test_a_star_becomes_the_remaining_fields(written, named):
    assert name_columns(written, ["a", "b", "c"]) == named


def test_two_stars_are_rejected():
    with pytest.raises(ValueError, match="only one"):
        name_columns("select t.*, u.* from t, u", ["a", "b", "c"])


@pytest.mark.costly
@pytest.mark.parametrize("dialect", [dialects.SQLITE, dialects.D1], ids=["sqlite", "d1"])
def test_no_statement_for_sqlite_changes_its_result(dialect):
    connection = apsw.Connection(":memory:")
    connection.execute(sqlite_schema.schema(sqlite_schema.migrations()))
    add_columns(connection, "sqlite")
    for name, statement in catalogue.load(dialect=dialect).items():
        columns = apsw.ext.query_info(connection, statement.text).description
        assert len(columns) == len(statement.row.__struct_fields__ if statement.row else ()), name


def test_no_prepared_statement_on_postgres_changes_its_result(dsn):
    statements = [*catalogue.load(dialect=dialects.POSTGRES).values(), *ENGINE.values()]
    statements += [each.locks for each in statements if each.locks]
    with psycopg.connect(dsn, autocommit=True) as connection:
        for each in statements:
            assert not re.search(r"insert into \w+ (values|select)", each.text), each.name
            connection.pgconn.prepare(each.name.encode(), each.text.encode())
        add_columns(connection, "postgres")
        for each in statements:
            assert connection.pgconn.describe_prepared(each.name.encode()).error_message == b"", each.name
            assert connection.pgconn.prepare(b"", each.text.encode()).error_message == b"", each.name


@pytest.mark.parametrize("engine", TABLES)
def test_an_open_store_keeps_working(engine, tmp_path, dsn, world):
    url = dsn if engine == "postgres" else str(tmp_path / "store.db")
    with tessera.open(url, runtime=world.runtime()) as store, closing(raw_sql.connect(url)) as newer:
        store.define_queue("q")
        scenario = Scenario(store, world)
        scenario.submit(scenario.lease("earlier", "q"))
        lease = scenario.lease("meanwhile", "q")
        before = store.task(lease.task_id)

        newer.execute("insert into migrations select max(version) + 1, 'more', 1 from migrations")
        add_columns(newer, engine)

        assert store.task(lease.task_id) == before
        store.heartbeat(lease.task_id, lease.fencing_token)
        scenario.submit(lease)
        scenario.fill()
        assert store.health().db_ok
        assert store.verify().ok
