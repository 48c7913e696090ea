"""A step that leaves a database write uncommitted fails."""

import asyncio
import sqlite3
from contextlib import ExitStack, asynccontextmanager, closing, contextmanager, suppress
from functools import partial
from types import SimpleNamespace

import asyncpg
import psycopg
import psycopg2
import pytest
import sqlalchemy
from django.db import transaction
from psycopg.conninfo import conninfo_to_dict
from psycopg.rows import dict_row
from sqlalchemy.ext.asyncio import AsyncSession, create_async_engine
from sqlalchemy.orm import DeclarativeBase, Mapped, Session, mapped_column

from tessera.testing import capture_tasks, run_task
from tessera.worker import Failed
from tests.durable import django_project

pytestmark = [pytest.mark.external, pytest.mark.empty_database]
INSERT = "insert into orders values (1)"
FUNCTION = f"create function save() returns void as $$ {INSERT} $$ language sql"
READ = "select id from orders"
FAILS = "step 'save' left a database write uncommitted"


class Base(DeclarativeBase):
    pass


class Order(Base):
    __tablename__ = "orders"
    id: Mapped[int] = mapped_column(primary_key=True)


def execute(held, sql):
    if held is None:
        django_project.query(sql)
    elif "sqlalchemy" in type(held).__module__:
        held.execute(sqlalchemy.text(sql))
    else:
        held.cursor().execute(sql)


async def execute_async(held, sql):
    await held.execute(sqlalchemy.text(sql) if "sqlalchemy" in type(held).__module__ else sql)


def engine_of(db, **options):
    return sqlalchemy.create_engine(db.url, creator=db.connect, poolclass=sqlalchemy.NullPool, **options)


def connect_asyncpg(db):
    given = conninfo_to_dict(db.dsn)
    return asyncpg.connect(database=given["dbname"], **{k: given.get(k) for k in ("host", "port", "user")})


def async_engine_of(db):
    creator = partial(connect_asyncpg, db)
    return create_async_engine("postgresql+asyncpg://", async_creator=creator, poolclass=sqlalchemy.NullPool)


@contextmanager
def driver(db):
    with closing(db.connect()) as connection, connection:
        yield connection


@contextmanager
def psycopg2_driver(db):
    with closing(psycopg2.connect(db.dsn)) as connection, connection:
        yield connection


def atomic(db):
    return transaction.atomic()


def core(db):
    return engine_of(db).begin()


@contextmanager
def session(db, **options):
    with Session(engine_of(db, **options)) as opened, opened.begin():
        yield opened


@asynccontextmanager
async def async_psycopg(db):
    async with await psycopg.AsyncConnection.connect(db.dsn, row_factory=dict_row) as connection:
        yield connection


@asynccontextmanager
async def asyncpg_driver(db):
    connection = await connect_asyncpg(db)
    try:
        async with connection.transaction():
            yield connection
    finally:
        await connection.close()


def async_core(db):
    return async_engine_of(db).begin()


@asynccontextmanager
async def async_session(db):
    async with AsyncSession(async_engine_of(db)) as opened, opened.begin():
        yield opened


SYNC = [(engine, begin) for engine in ("postgres", "sqlite") for begin in (driver, atomic, core, session)]
ASYNC = [("postgres", begin) for begin in (async_psycopg, asyncpg_driver, async_core, async_session)]
SQLITE = [each for each in SYNC if each[0] == "sqlite"]
PSYCOPG2 = ("postgres", psycopg2_driver)
BARE = [("postgres", begin) for begin in (driver, async_psycopg, asyncpg_driver)]


def on(*libraries):
    return pytest.mark.parametrize("db", libraries, indirect=True, ids=lambda p: f"{p[0]}-{p[1].__name__}")


@pytest.fixture
def db(request, dsn, tmp_path):
    engine, begin = request.param
    if engine == "postgres":
        db = SimpleNamespace(dsn=dsn, url="postgresql+psycopg://", connect=partial(psycopg.connect, dsn))
        settings = django_project.postgres_settings(dsn)
    else:
        db = SimpleNamespace(
            url="sqlite://", connect=partial(sqlite3.connect, tmp_path / "db", check_same_thread=False)
        )
        settings = django_project.sqlite_settings(tmp_path / "db")
    db.begin = partial(begin, db)
    db.is_async = request.param in ASYNC
    with driver(db) as connection:
        connection.execute("create table orders (id integer)")
        connection.execute("insert into orders values (0)")
    with ExitStack() as stack:
        if begin is atomic:
            stack.enter_context(django_project.project(settings))
        yield db


def saved(db):
    with driver(db) as connection:
        return connection.execute(f"{READ} where id = 1").fetchall() == [(1,)]


def flow_of(db, sql=INSERT, *, first=None, sleeps=False):
    def flow(context):
        with db.begin() as held:
            if first:
                execute(held, first)
            context.step("save", execute, held, sql)
            context.step("read", execute, held, READ)
            if sleeps:
                context.sleep(1)

    async def async_flow(context):
        async with db.begin() as held:
            if first:
                await execute_async(held, first)
            await context.step("save", execute_async, held, sql)
            await context.step("read", execute_async, held, READ)
            if sleeps:
                await context.sleep(1)

    return async_flow if db.is_async else flow


@on(*SYNC, *ASYNC, PSYCOPG2)
@pytest.mark.parametrize("sleeps", [False, True])
def test_the_step_fails_on_its_first_run_and_runs_again_after_a_fix(pipeline, db, sleeps):
    def save():
        with driver(db) as connection:
            connection.execute(INSERT)

    task = pipeline.start(flow_of(db, sleeps=sleeps))

    assert (task.state, task.attempts, saved(db)) == ("dead", 1, False)
    assert task.last_error.startswith(FAILS)
    assert pipeline.retry("reuse").last_error.startswith(FAILS)
    pipeline.deploy(lambda context: context.step("save", save))
    assert (pipeline.retry().state, saved(db)) == ("done", True)


@on(("sqlite", driver))
def test_a_handler_cannot_continue_past_it(pipeline, db):
    def flow(context):
        with suppress(Exception), db.begin() as held:
            context.step("save", execute, held, INSERT)
        context.step("send", pipeline.effect, "send")

    assert (pipeline.start(flow).last_error[: len(FAILS)], pipeline.effects) == (FAILS, [])


@on(("postgres", driver), ("postgres", async_psycopg), PSYCOPG2)
@pytest.mark.parametrize(
    ("sql", "state"), [("select save()", "dead"), ("select look()", "done"), (READ, "done")]
)
def test_the_server_decides_about_an_unknown_function(pipeline, db, sql, state):
    with driver(db) as connection:
        connection.execute(f"{FUNCTION}; create function look() returns int as $$ {READ} $$ language sql")

    assert pipeline.start(flow_of(db, sql)).state == state


@on(("sqlite", driver))
def test_overlapping_steps_all_run_again(pipeline, db):
    async def flow(context):
        async def save(number):
            held.execute(INSERT)
            if commits:
                held.commit()
            await together.wait()
            await asyncio.sleep(number / 50)

        with db.begin() as held:
            await asyncio.gather(*(context.step("save", save, number) for number in range(3)))

    commits, together = False, asyncio.Barrier(3)
    assert pipeline.start(flow).last_error.startswith(FAILS)
    commits, together = True, asyncio.Barrier(3)

    assert pipeline.retry().state == "done"
    with driver(db) as connection:
        assert connection.execute("select sum(id) from orders").fetchone() == (3,)


@on(("postgres", core), ("postgres", driver), ("sqlite", driver))
def test_a_test_may_wrap_everything_in_its_own_transaction(pipeline, db):
    def save(held):
        if isinstance(held, Session):
            held.add(Order(id=1))
            held.commit()
        else:
            for sql in ("savepoint step", INSERT, "release step"):
                execute(held, sql)
        execute(held, READ)

    def flow(context):
        if not isinstance(wrapped, sqlalchemy.Connection):
            return context.step("save", save, wrapped)
        with Session(wrapped, join_transaction_mode="create_savepoint") as joined:
            return context.step("save", save, joined)

    with db.begin() as wrapped:
        execute(wrapped, "delete from orders")
        assert run_task(pipeline.deploy(flow)).step_names == ["save"]


@on(("postgres", atomic), ("postgres", async_session))
@pytest.mark.parametrize(
    ("first", "sql", "state"),
    [
        (FUNCTION, "select save()", "dead"),
        (None, f"/* a; b */ with new as ({INSERT}) select 1", "dead"),
        (INSERT, "select pg_advisory_xact_lock(1)", "done"),
        (INSERT, "delete from orders where false", "done"),
        ("create temp table scratch (id int)", "insert into scratch values (1)", "done"),
    ],
)
def test_changed_rows_decide_rather_than_the_text(pipeline, db, first, sql, state):
    pipeline.start(flow_of(db, sql, first=first, sleeps=True))

    assert pipeline.finish().state == state


@on(("postgres", atomic))
@pytest.mark.parametrize("first", [READ, INSERT])
def test_a_savepoint_undoes_only_its_own_write(pipeline, db, first):
    def save():
        execute(None, first)
        with transaction.atomic():
            execute(None, INSERT)
            transaction.set_rollback(True)

    def flow(context):
        with db.begin():
            context.step("save", save)

    assert pipeline.start(flow).state == ("dead" if first == INSERT else "done")


@on(("postgres", atomic), ("postgres", driver))
def test_a_copy_is_a_write(pipeline, db):
    def save(held):
        with (held or django_project.connection).cursor().copy("copy orders from stdin") as copy:
            copy.write_row([1])

    def flow(context):
        with db.begin() as held:
            context.step("save", save, held)

    assert pipeline.start(flow).last_error.startswith(FAILS)


@on(*SYNC, *ASYNC)
@pytest.mark.parametrize("first", [None, INSERT])
def test_steps_that_only_read_are_left_alone(pipeline, db, first):
    sql = READ if db.url == "sqlite://" else f"{READ} for update"
    task = pipeline.deploy(flow_of(db, sql, first=first, sleeps=True))

    assert run_task(task, check_replay="every_step").step_names == ["save", "read"]


@on(*BARE, PSYCOPG2, ("postgres", atomic), ("postgres", session), ("postgres", async_session))
def test_a_step_sets_the_isolation_level_after_a_setting(pipeline, db):
    flow = flow_of(db, "set transaction isolation level serializable", first="set local my.tenant = a")

    assert pipeline.start(flow).state == "done"


@on(*BARE, PSYCOPG2, ("postgres", atomic), ("postgres", session), ("postgres", async_session))
def test_nothing_is_sent_outside_the_applications_calls(pipeline, db):
    """Only those hold the application's lock, if other threads or branches share the connection."""
    seen = []

    def look():
        others = "datname = current_database() and state = 'idle in transaction'"
        with driver(db) as own:
            seen.append(
                own.execute(f"select query, query_start from pg_stat_activity where {others}").fetchall()
            )

    def save(held):
        look()
        execute(held, INSERT)
        look()

    def flow(context):
        with db.begin() as held:
            execute(held, READ)
            look()
            try:
                context.step("save", save, held)
            finally:
                look()

    async def save_async(held):
        look()
        await execute_async(held, INSERT)
        look()

    async def async_flow(context):
        async with db.begin() as held:
            await execute_async(held, READ)
            look()
            try:
                await context.step("save", save_async, held)
            finally:
                look()

    pipeline.start(async_flow if db.is_async else flow)

    assert seen[0] == seen[1] != seen[2] == seen[3]


@on(("postgres", driver), ("sqlite", driver))
def test_a_commit_inside_the_step_is_safe(pipeline, db):
    def save(connection):
        connection.execute(INSERT)
        connection.commit()
        connection.execute("begin")

    def flow(context):
        with db.begin() as connection:
            context.step("save", save, connection)
            context.sleep(1)

    assert run_task(pipeline.deploy(flow), check_replay="every_step").step_names == ["save"]


@on(("postgres", atomic), ("sqlite", atomic))
def test_the_transaction_of_a_test_case_is_not_the_tasks(pipeline, db):
    def flow(context):
        context.step("save", transaction.atomic(execute), None, INSERT)
        context.sleep(1)

    task = pipeline.deploy(flow)
    with transaction.atomic(), capture_tasks(task.app):
        assert run_task(task, check_replay="every_step").step_names == ["save"]
        with pytest.raises(Failed, match=FAILS):
            run_task(pipeline.deploy(flow_of(db)), check_replay="every_step")


class Orders:
    def __init__(self, held):
        self.held = held

    def save(self):
        execute(self.held, INSERT)


@on(("postgres", session), ("sqlite", session))
@pytest.mark.parametrize(
    "call",
    [
        lambda context, held: context.step("save", Orders(held).save),
        lambda context, held: context.step("save", lambda: execute(held, INSERT)),
        lambda context, held: context.step("save", lambda: held.add(Order(id=1))),
        lambda context, held: context.step("save", lambda given: execute(given["db"], INSERT), {"db": held}),
    ],
)
def test_the_step_fails_however_the_step_got_its_session(pipeline, db, call):
    def flow(context):
        with db.begin() as held:
            call(context, held)

    assert pipeline.start(flow).last_error.startswith(FAILS)


@on(("postgres", asyncpg_driver))
def test_steps_that_take_turns_on_a_connection_are_not_disturbed(pipeline, db):
    async def save(connection, lock):
        async with lock:
            await connection.execute(INSERT)

    async def flow(context):
        lock = asyncio.Lock()
        async with db.begin() as held:
            await asyncio.gather(*(context.step(f"save {n}", save, held, lock) for n in range(5)))

    assert "uncommitted" in pipeline.start(flow).last_error
