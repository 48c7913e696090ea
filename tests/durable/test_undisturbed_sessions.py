"""Watching and releasing the application's connections changes nothing that a task relies on."""

from contextlib import suppress

import asyncpg
import psycopg
import pytest
import sqlalchemy
from django.db import DataError, connection, transaction
from django.db.backends.utils import CursorWrapper
from sqlalchemy.orm import Session

import tessera
from tessera.durable.transactions import postgres
from tessera.testing import run_task
from tessera.worker import Failed
from tests.durable.django_project import postgres_settings, project, query, sqlite_settings

pytestmark = [pytest.mark.external, pytest.mark.empty_database]
ISOLATE = "set transaction isolation level repeatable read"
COUNT = "select count(*) from orders"
INSERT = "insert into orders values (1)"


def run(flow):
    return run_task(tessera.App().task(retries=0)(flow), check_replay=False)


@pytest.fixture
def db(dsn):
    with psycopg.connect(dsn, autocommit=True) as db, project(postgres_settings(dsn)):
        db.execute("create table orders (id int)")
        db.execute("create function enter() returns text as $$ set my.tenant = a; select '' $$ language sql")
        yield db


@pytest.mark.parametrize(
    "set_up",
    [
        lambda cursor: cursor.execute("select 1, enter()"),
        lambda cursor: cursor.execute("select enter() from pg_am"),
        lambda cursor: cursor.callproc("enter"),
        lambda cursor: cursor.connection.execute("select enter()"),
        lambda cursor: connection.connection.execute("select enter()"),
    ],
)
def test_session_state_is_kept_however_it_was_set(db, set_up):
    def flow(context):
        with connection.cursor() as cursor:
            set_up(cursor)
        del cursor
        query(COUNT)
        return context.step("read", query, "show my.tenant")

    assert run(flow).result == "a"


@pytest.mark.parametrize("engine", ["postgres", "sqlite"])
def test_a_transaction_that_django_does_not_know_is_kept(dsn, tmp_path, engine):
    def flow(context):
        query("BEGIN")
        query(INSERT)
        context.step("other", str)
        query("COMMIT")

    with project(postgres_settings(dsn) if engine == "postgres" else sqlite_settings(tmp_path / "db")):
        query("create table orders (id int)")
        run(flow)
        assert query(COUNT) == 1


def test_a_step_sets_the_isolation_level(db, dsn):
    def flow(context):
        with psycopg.connect(dsn) as own:
            own.execute(COUNT, prepare=True)
            own.commit()
            with own.transaction():
                return context.step("isolate", lambda: own.execute(ISOLATE).statusmessage)

    async def async_flow(context):
        own = await asyncpg.connect(dsn)
        try:
            async with own.transaction():
                return await context.step("isolate", lambda: own.execute(ISOLATE))
        finally:
            await own.close()

    async def async_psycopg(context):
        async def isolate(own):
            return (await own.execute(ISOLATE)).statusmessage

        async with await psycopg.AsyncConnection.connect(dsn) as own, own.transaction():
            return await context.step("isolate", isolate, own)

    assert run(flow).result == run(async_flow).result == run(async_psycopg).result == "SET"


def test_a_step_takes_the_snapshot(db):
    def count():
        db.execute(INSERT)
        query("lock table orders")
        return query(COUNT)

    def flow(context):
        with transaction.atomic():
            query(ISOLATE)
            return context.step("count", count)

    assert run(flow).result == 1


def test_run_task_alone_stays_outside_the_tests_transaction(db):
    def flow(context):
        transaction.on_commit(lambda: hooks.append("ran"))
        with suppress(DataError):
            query("select 1 / 0")
        return context.step("count", query, COUNT)

    hooks = []
    with transaction.atomic():
        run(flow)
        assert hooks == ["ran"]


def test_a_cursor_wrapper_may_assign_its_connection(db):
    def flow(context):
        cursor = CursorWrapper(None, connection)
        cursor.connection = "own"
        return cursor.connection

    assert run(flow).result == "own"


def test_an_inner_step_keeps_the_session_of_the_outer_one(db):
    def flow(context):
        def outer():
            before = query("select pg_backend_pid()")
            context.step("inner", str)
            return query("select pg_backend_pid()") == before

        return context.step("outer", outer)

    assert run(flow).result


def test_the_functions_of_the_orm_do_not_hold_a_session(db):
    def flow(context):
        context.step("read", query, "select TRIM(LPAD('a', 2)), FLOOR(1.5)")
        return connection.connection is None

    assert run(flow).result


def test_rows_need_no_truth_value(db):
    class Array:
        def __iter__(self):
            return iter([(1,), (2,)])

        def __bool__(self):
            raise ValueError("ambiguous")

    def insert():
        with connection.cursor() as cursor:
            cursor.executemany("insert into orders values (%s)", Array())

    def flow(context):
        with transaction.atomic():
            context.step("insert", insert)

    with pytest.raises(Failed, match="uncommitted"):
        run(flow)


def test_a_transaction_that_a_failed_count_has_aborted_cannot_seem_to_commit(db, dsn, monkeypatch):
    def failing_count(dbapi, driver, sql):
        return lambda: sql == INSERT and driver.execute("select 1 / 0")

    def insert(session):
        with suppress(Exception):
            session.execute(sqlalchemy.text(INSERT))
        with pytest.raises(sqlalchemy.exc.PendingRollbackError):
            session.commit()
        return "refused"

    def flow(context):
        with Session(engine) as session:
            return context.step("insert", insert, session)

    monkeypatch.setattr(postgres, "before_statement", failing_count)
    engine = sqlalchemy.create_engine(
        "postgresql+psycopg://", creator=lambda: psycopg.connect(dsn), poolclass=sqlalchemy.NullPool
    )
    assert run(flow).result == "refused"
