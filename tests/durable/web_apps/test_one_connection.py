"""`connection=` needs no other connection, and leaves uniqueness to the delivery."""

import asyncio
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing

import psycopg
import pytest

import tessera
from conformance.backends.pgbouncer import pgbouncer
from tessera.core.names import APP_SIGNATURES
from tessera.durable.deploying import connection
from tessera.errors import Forbidden, IdempotencyConflict, InvalidRequest, NotFound, Unauthorized
from tessera.storage.postgres.dsn import Dsn
from tessera.storage.postgres.pool import Busy, Use
from tessera.testing.postgres import database
from tests.durable.app_connections import ASYNCHRONOUS, AWKWARD, DJANGO, SYNCHRONOUS, outputs
from tests.support.waiting import until

DAY = 86_400


def declared(store, **settings):
    @tessera.App(store, **settings).task
    def echo(text: str) -> str:
        return text

    return echo


@pytest.fixture
def store(dsn, world):
    with tessera.open(dsn, runtime=world.runtime()) as store:
        yield store
        assert store.verify().findings == []


@pytest.fixture
def echo(store):
    task = declared(store)
    task.app.setup()
    return task


@pytest.fixture
def db(dsn):
    with psycopg.connect(dsn) as connection:
        yield connection


@pytest.fixture(autouse=True)
def patient(monkeypatch):
    monkeypatch.setattr(connection, "SIDE_CALL_SECONDS_MAX", 300)


@pytest.fixture
def unopenable(monkeypatch):
    """Fail if an app opens the store at its URL."""
    monkeypatch.setattr("tessera.durable.deploying.connection.open_store", None)


@pytest.mark.parametrize("kind", SYNCHRONOUS)
def test_the_first_call_does_not_open_the_store(echo, dsn, kind, unopenable):
    with closing(SYNCHRONOUS[kind](dsn)) as connection:
        task = declared(dsn).options(connection=connection)
        task.enqueue(AWKWARD, task_id="a")
        task.options(depends_on=["a"]).enqueue_many("b")
        task.enqueue(AWKWARD, task_id="a")
        connection.commit()
    assert outputs(echo) == [AWKWARD, "b"]


@pytest.mark.parametrize("kind", ASYNCHRONOUS)
def test_the_first_async_call_does_not_open_the_store(echo, dsn, kind, unopenable):
    async def enqueue():
        opened = ASYNCHRONOUS[kind](dsn)
        connection = opened if "session" in kind else await opened
        task = declared(dsn).options(connection=connection)
        await task.enqueue_async("a", task_id="a")
        await task.options(depends_on=["a"]).enqueue_many_async("b")
        await connection.commit()
        await connection.close()

    asyncio.run(enqueue())
    assert outputs(echo) == ["a", "b"]


def test_a_connection_that_returns_text_as_bytes(echo, dsn):
    with psycopg.connect(dsn, client_encoding="sql_ascii") as db:
        echo.options(connection=db).enqueue("é", task_id="a")
    assert outputs(echo) == ["é"]


def test_djangos_first_call_takes_the_only_pooled_connection(echo, dsn, new_interpreters):
    script = f"import tessera.opening; tessera.opening.open = None{DJANGO}"
    with pgbouncer(dsn, default_pool_size=1) as pooled:
        subprocess.run([sys.executable, "-c", script, pooled], check=True)
    assert outputs(echo) == ["100%"]


def test_a_busy_pool_behind_a_pooler_does_not_advise_a_larger_one(dsn):
    with pgbouncer(dsn) as pooled, tessera.open(f"{pooled}&pool_size=2") as store, ExitStack() as loans:
        pool = store.door.engine._backend._pool
        with pytest.raises(Busy, match="pooler's server connections"):
            list(map(loans.enter_context, (pool.borrow(Use.WRITE, 0.1) for _ in range(3))))


@pytest.mark.parametrize("level", [None, psycopg.IsolationLevel.SERIALIZABLE])
def test_threads_share_one_pooled_connection_for_a_new_queue(store, dsn, monkeypatch, level):
    monkeypatch.setattr(connection, "SIDE_CALL_SECONDS_MAX", 0.01)
    with pgbouncer(dsn, default_pool_size=1) as pooled:
        task = declared(pooled.replace("127.0.0.1", "localhost"))

        def request(number):
            with psycopg.connect(pooled) as db:
                db.isolation_level = level
                task.options(connection=db).enqueue("x", task_id=f"n{number}")

        with closing(task.app), ThreadPoolExecutor(30) as threads:
            list(threads.map(request, range(90)))
    until(lambda: store.backlog("default").ready == 90)


def test_the_delivery_sets_up_what_the_call_could_not(store, db, dsn, monkeypatch):
    monkeypatch.setattr(connection.SideCalls, "attempt", lambda *_: None)
    declared(dsn, max_attempts=7).options(connection=db).enqueue("x")
    assert db.execute("select action from inbox").fetchall() == [(None,)]  # hidden from version 0.6
    db.commit()
    assert [queue.max_attempts for queue in store.queues()] == [7]
    assert [each["names"] for each in store.get_record(APP_SIGNATURES, "default.echo").value] == [["text"]]
    assert outputs(declared(store)) == ["x"]


@pytest.fixture(params=["read committed", "repeatable read", "serializable", "limited role"])
def any_db(request, db, store):
    if request.param == "limited role":
        role = db.info.dbname
        db.execute(f"create role {role}; grant insert on inbox to {role}; grant select on meta to {role}")
        db.execute(f"set role {role}")
    else:
        db.execute(f"set default_transaction_isolation = '{request.param}'")
    db.commit()
    return db


def test_errors_are_immediate_and_keep_the_transaction(echo, store, any_db, dsn):
    task = echo.options(connection=any_db)
    task.enqueue("first")  # takes the snapshot
    echo.enqueue("stored", task_id="stored")
    with psycopg.connect(dsn) as other:
        echo.options(connection=other).enqueue("undelivered", task_id="undelivered")
    for name in ("undelivered", "stored"):
        for text, options in (("other", {}), (name, {"labels": {"a": "b"}}), (name, {"queue": "other"})):
            with pytest.raises(IdempotencyConflict):
                task.enqueue(text, task_id=name, **options)
        assert task.enqueue(name, task_id=name).task_id == name
    with pytest.raises(InvalidRequest, match="cancel_after"):
        task.enqueue("x", delay=10, cancel_after=5)
    any_db.commit()
    assert sorted(outputs(echo)) == ["first", "stored", "undelivered"]


def test_an_edited_task_keeps_its_id(echo, store, any_db):
    store.define_queue("other")
    echo.enqueue("original", task_id="a")
    store.edit_tasks(["a"], queue="other", brief={"text": "edited"})
    for text in ("original", "edited"):
        echo.options(connection=any_db).enqueue(text, task_id="a")


def test_a_removed_queue_is_created_again(echo, store, any_db):
    echo.options(connection=any_db).enqueue("rolled back")
    any_db.rollback()
    store.remove_queue("default")
    handle = echo.options(connection=any_db).enqueue("x")
    any_db.commit()
    assert handle.state() == "ready"


def test_serializable_transactions_do_not_abort_each_other(echo, db, dsn):
    with psycopg.connect(dsn) as other:
        db.isolation_level = other.isolation_level = psycopg.IsolationLevel.SERIALIZABLE
        for name, connection in zip("abcd", [db, other] * 2, strict=True):
            echo.options(connection=connection).enqueue(name, task_id=name, unique_key=name)
        db.commit()
    assert sorted(outputs(echo)) == [*"abcd"]


@pytest.mark.empty_database
def test_an_empty_schema_in_a_serializable_transaction(db, dsn):
    db.isolation_level = psycopg.IsolationLevel.SERIALIZABLE
    task = declared(f"{dsn}&schema=tessera")
    with closing(task.app):
        task.options(connection=db).enqueue("x", task_id="x")
        db.commit()
        assert outputs(task) == ["x"]


def test_a_key_is_checked_on_the_given_connection(echo, store, db, dsn, unopenable):
    hidden = echo.enqueue("hidden", queue="other").task_id
    issued = store.issue_key(queues=["default"])
    task = declared(dsn, key=issued.key).options(connection=db)
    db.execute("update keys set expires_at = expires_at * 2")  # this app uses the real clock
    task.enqueue("x")
    with pytest.raises(Forbidden):
        task.enqueue("x", depends_on=[hidden])
    db.commit()
    store.revoke_key(issued.grant.key_id)
    with pytest.raises(Unauthorized):
        declared(store.as_key(issued.key)).options(connection=db).enqueue("x")


def test_the_first_call_refuses_another_store(dsn, postgres, template_database):
    task = declared(dsn)
    with (
        database(postgres, template=template_database) as copy,
        psycopg.connect(copy) as db,
        closing(task.app),
        pytest.raises(InvalidRequest, match="does not see"),
    ):
        task.options(connection=db).enqueue("x")


def test_a_key_that_is_freed_before_the_commit_is_no_duplicate(echo, db):
    echo.enqueue("before", unique_key="k")
    echo.options(connection=db).enqueue("after", unique_key="k")
    assert outputs(echo) == ["before"]
    db.commit()
    assert outputs(echo) == ["after"]


def test_a_duplicates_id_leads_to_the_survivor(echo, store, db):
    task = echo.options(connection=db)
    survivor = echo.enqueue("survivor", unique_key="k")
    task_id = task.enqueue("duplicate", unique_key="k").task_id
    waiting = [task.enqueue("same transaction", depends_on=[task_id])]
    db.commit()
    waiting += [each.enqueue("later", depends_on=[task_id]) for each in (echo, task)]
    db.commit()
    assert [each.state() for each in waiting] == ["waiting"] * 3

    duplicate = declared(store).handle(task_id)
    duplicate.send("hello")
    assert len(store.task_messages(survivor.task_id).messages) == 1
    assert store.stream(task_id) == store.stream(survivor.task_id)
    assert duplicate.cancel()
    duplicate.retry()
    outputs(echo)
    assert duplicate.result(timeout=0) == survivor.result(timeout=0) == "survivor"


def test_many_duplicates_are_delivered_in_pages(store, db, world):
    @tessera.App(store).task(unique=True, budget_usd=1)
    def index(number: int) -> None: ...

    survivors = index.enqueue_many(range(500))
    duplicates = index.options(connection=db).enqueue_many(range(500))
    db.commit()
    until(lambda: len(store.tasks(state="cancelled", limit=500).tasks) == 500)
    assert world.reached.count("settle.written") < 20
    assert store.task(duplicates[300].task_id, follow=True).task_id == survivors[300].task_id
    assert duplicates[300].cost() == survivors[300].cost()


def test_retention_keeps_a_duplicate_as_long_as_its_survivor(echo, store, db, world):
    def expire():
        world.pass_seconds(3 * DAY)
        store.remove_expired()

    store.set_retention("tasks", "default", 1)
    echo.enqueue("survivor", unique_key="k", task_id="survivor")
    duplicate = echo.options(connection=db).enqueue("duplicate", unique_key="k")
    db.commit()
    assert duplicate.state() == "ready"
    expire()
    outputs(echo)
    assert duplicate.result(timeout=0) == "survivor"
    expire()
    with pytest.raises(NotFound, match="retention"):
        duplicate.state()
    with pytest.raises(IdempotencyConflict):
        echo.options(connection=db).enqueue("x", task_id="survivor", queue="other")
    db.commit()
    expire()
    assert store.tasks().tasks == []


@pytest.mark.parametrize("mode", ["disable", "require", "verify-full"])
def test_asyncpgs_url(mode):
    url = f"postgresql+asyncpg://app@db/shop?ssl={mode}&prepared_statement_cache_size=0&schema=tessera"
    assert f"sslmode={mode}" in Dsn(url).conninfo
    with pytest.raises(InvalidRequest):
        Dsn(f"{url}&sslmode=allow")
