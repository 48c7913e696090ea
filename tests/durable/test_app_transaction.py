"""A task that is enqueued on the application's connection exists exactly if its transaction commits."""

import asyncio
import re
import sqlite3
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path

import psycopg
import pytest

import tessera
from conformance.backends.pgbouncer import pgbouncer
from tessera.errors import Forbidden, IdempotencyConflict, InvalidRequest, NotFound, TaskFailed
from tessera.testing.postgres import database
from tests.durable.app_connections import (
    ASYNCHRONOUS,
    AWKWARD,
    DJANGO,
    SYNCHRONOUS,
    declared,
    engine_of,
    outputs,
)
from tests.support.waiting import until

pytestmark = pytest.mark.external


GUIDES = Path(__file__).parents[2] / "docs" / "guides"


@pytest.fixture
def store(dsn, world):
    with tessera.open(dsn, runtime=world.runtime()) as store:
        yield store
        assert store.verify().findings == []


@pytest.fixture
def echo(store):
    return declared(store)


@pytest.fixture
def db(dsn):
    with psycopg.connect(dsn) as connection:
        yield connection


@pytest.mark.parametrize("kind", SYNCHRONOUS)
def test_commit_and_rollback(echo, dsn, kind):
    with closing(SYNCHRONOUS[kind](dsn)) as connection:
        task = echo.options(connection=connection)
        task.enqueue("rolled back")
        connection.rollback()
        handle = task.enqueue(AWKWARD)
        task.enqueue_many("ab")
        with pytest.raises(NotFound):
            handle.state()
        with pytest.raises(TypeError, match="synchronous, so call enqueue"):
            asyncio.run(task.enqueue_async("x"))
        connection.commit()
    assert handle.state() == "ready"
    assert outputs(echo) == [AWKWARD, "a", "b"]


@pytest.mark.parametrize("kind", ASYNCHRONOUS)
def test_async_commit_and_rollback(echo, dsn, kind):
    async def enqueue():
        opened = ASYNCHRONOUS[kind](dsn)
        connection = opened if "session" in kind else await opened
        task = echo.options(connection=connection)
        await task.enqueue_async("rolled back")
        await connection.rollback()
        await task.enqueue_async(AWKWARD)
        await task.enqueue_many_async("ab")
        with pytest.raises(TypeError, match="use enqueue_async"):
            task.enqueue("x")
        await connection.commit()
        await connection.close()

    asyncio.run(enqueue())
    assert outputs(echo) == [AWKWARD, "a", "b"]


def test_django_with_a_savepoint_and_a_crash(echo, dsn):
    subprocess.run([sys.executable, "-c", DJANGO, dsn], check=True)
    assert outputs(echo) == ["100%"]


def test_any_operation_sees_a_committed_task(echo, store, db, dsn):
    def committed():
        handle = echo.options(connection=db).enqueue("x")
        db.commit()
        return handle.task_id

    store.cancel(committed(), "changed my mind")
    task_id = committed()
    assert store.claim("default", "w").task_id == task_id
    assert echo.options(depends_on=[committed()]).enqueue("y").state() == "waiting"
    committed()
    assert store.backlog("default").ready == 2
    assert committed() in {line.get("task_id") for line in store.export()}


def test_a_worker_that_only_submits_delivers_too(echo, store, db):
    echo.enqueue("running")
    lease = store.claim("default", "w")
    echo.options(connection=db).enqueue("x")
    db.commit()
    store.submit(lease.task_id, lease.fencing_token, "running", "key")
    until(lambda: db.execute("select count(*) from tasks").fetchone() == (2,))


def test_an_open_transaction_blocks_nothing_and_is_not_skipped(echo, store, db, dsn):
    echo.options(connection=db, task_id="same").enqueue("same")
    echo.options(connection=db).enqueue("slow")
    with psycopg.connect(dsn) as other:
        echo.options(connection=other, task_id="same").enqueue("same")
    store.define_queue("default", weight=2)
    assert outputs(echo) == ["same"]
    db.commit()
    assert outputs(echo) == ["slow"]
    assert not store.find_tasks(state="dead").tasks


def test_options_apply_from_the_time_of_the_call(echo, db, world):
    task = echo.options(connection=db)
    first = task.options(delay=60, labels={"tenant": "acme"}).enqueue("first")
    task.options(depends_on=[first.task_id], priority=5).enqueue("second")
    expired = task.options(cancel_after=30).enqueue("expired")
    world.pass_seconds(59)
    db.commit()
    assert outputs(echo) == []
    world.pass_seconds(2)
    assert outputs(echo) == ["first", "second"]
    assert (first.labels(), expired.state()) == ({"tenant": "acme"}, "cancelled")


def test_known_problems_raise_and_leave_the_transaction_usable(echo, db):
    task = echo.options(connection=db)
    first = echo.options(task_id="taken", unique_key="k").enqueue("first")
    with pytest.raises(IdempotencyConflict):
        task.options(task_id="taken").enqueue("other")
    with pytest.raises(InvalidRequest):
        task.enqueue_many(["small", "x" * 3_000_000])
    duplicate = task.options(unique_key="k").enqueue("duplicate")
    task.enqueue("last")
    db.commit()
    assert sorted(outputs(echo)) == ["first", "last"]
    assert duplicate.result(timeout=0) == first.result(timeout=0)


def test_key_order_is_kept_outside_the_payload_that_the_last_release_reads(store, db):
    task = tessera.App(store).task(lambda fields: list(fields), name="keys")
    handle = task.options(connection=db).enqueue({"b": 1, "a": 2})
    assert "layout" not in db.execute("select payload from inbox").fetchone()[0]
    db.commit()
    task.app.worker().run_once()
    assert handle.result(timeout=0) == ["b", "a"]


def test_a_task_needs_a_failed_one_or_only_comes_after_it(echo, store, db):
    failed = echo.enqueue("backup")
    failed.cancel()
    task = echo.options(connection=db)
    blocked = task.options(needs=[failed.task_id]).enqueue("purge")
    task.options(after=[failed.task_id]).enqueue("tidy")
    orphans = [task.options(**{option: ["missing"]}).enqueue("orphan") for option in ("needs", "after")]
    db.commit()
    assert outputs(echo) == ["tidy"]
    assert [handle.state() for handle in (blocked, *orphans)] == ["waiting", "dead", "dead"]


def test_rejected_tasks_are_visible_and_block_no_other(echo, store, db, caplog):
    task = echo.options(connection=db)
    orphan = task.options(depends_on=["missing"]).enqueue("orphan")
    task.options(task_id="raced").enqueue("loser")
    echo.options(task_id="raced").enqueue("winner")
    task.options(task_id="twice").enqueue("once")
    task.options(task_id="relabelled", labels={"tenant": "other"}).enqueue("once")
    db.execute("update inbox set task_id = 'twice' where task_id = 'relabelled'")
    holder, duplicate = (task.options(unique_key="k").enqueue("unique") for _ in range(2))
    newer = task.options(task_id="newer").enqueue("newer")
    db.execute("""update inbox set payload = '{"novelty":1,' || substr(payload, 2) where task_id = 'newer'""")
    db.execute("insert into inbox (task_id, payload, created_at) values ('garbage', '{', 0)")
    task.enqueue("last")
    db.commit()

    assert sorted(outputs(echo)) == ["last", "once", "unique", "winner"]
    assert duplicate.result(timeout=0) == holder.result(timeout=0)
    for handle, reason in ((orphan, "does not exist"), (newer, "novelty")):
        with pytest.raises(TaskFailed, match=reason):
            handle.result(timeout=0)
    assert db.execute("select task_id from inbox").fetchall() == [("garbage",)]
    assert "task garbage stays in the table" in caplog.text
    store.requeue_tasks([each.task_id for each in store.find_tasks(state="dead").tasks])
    assert sorted(outputs(echo)) == ["loser", "newer", "once", "orphan"]


def test_several_processes_deliver_10_000_tasks_once(echo, store, db, dsn):
    echo.options(connection=db).enqueue_many(map(str, range(10_000)))
    db.commit()

    def watch(_):
        with tessera.open(dsn) as other:
            until(lambda: other.backlog("default").ready == 10_000)

    with ThreadPoolExecutor() as threads:
        list(threads.map(watch, range(3)))
    assert db.execute("select (select count(*) from inbox), count(*) from tasks").fetchone() == (0, 10_000)


def test_a_failed_delivery_loses_nothing_and_stops_no_other_work(echo, db):
    echo.app.setup()
    db.execute("alter table tasks add constraint broken check (priority = 0)")
    db.commit()
    echo.options(connection=db, priority=1).enqueue("late")
    db.commit()
    echo.enqueue("direct")
    assert outputs(echo) == ["direct"]
    db.execute("alter table tasks drop constraint broken")
    db.commit()
    assert outputs(echo) == ["late"]


@pytest.mark.empty_database
@pytest.mark.parametrize("route", ["direct", "pooled"])
def test_a_commit_wakes_workers(dsn, monkeypatch, route):
    monkeypatch.setattr("tessera.storage.postgres.listener.LISTEN_SECONDS", 3_600)
    with pgbouncer(dsn) as pooled:
        url = pooled if route == "pooled" else dsn
        with tessera.open(f"{url}&schema=Tasks") as store, psycopg.connect(url) as db:
            echo, news = declared(store), []
            echo.options(connection=db).enqueue("x")
            store.door._engine.watch(news.append)
            until(lambda: news)
            news.clear()
            db.commit()
            until(lambda: any(each.foreign or "default" in each.ready for each in news))
            assert outputs(echo) == ["x"]


def test_the_guides_privileges_suffice_and_a_reader_delivers_nothing(echo, db, dsn, caplog):
    role = db.info.dbname
    db.execute(f"create role {role} login; grant insert on inbox to {role}; grant select on meta to {role}")
    db.commit()
    with psycopg.connect(dsn, user=role) as limited:
        echo.options(connection=limited).enqueue("x")
    db.execute(f"grant select on all tables in schema public to {role}")
    db.commit()
    with tessera.open(f"{dsn}&user={role}") as reader:
        assert reader.backlog("default").ready == 0
    assert not caplog.records
    assert outputs(echo) == ["x"]


def test_a_move_to_sqlite_takes_undelivered_tasks(dsn, tmp_path):
    with tessera.open(dsn) as store, psycopg.connect(dsn) as db:
        declared(store).options(connection=db).enqueue("x")
    tessera.migrate_store(dsn, tmp_path / "moved.db")
    with tessera.open(tmp_path / "moved.db") as moved:
        assert outputs(declared(moved)) == ["x"]


def test_the_wrong_connection_is_refused(echo, dsn, postgres, template_database):
    with database(postgres, template=template_database) as copy, psycopg.connect(copy) as db:
        with pytest.raises(InvalidRequest, match="does not see the app's store"):
            echo.options(connection=db).enqueue("x")
        assert db.execute("select count(*) from inbox").fetchone() == (0,)
    with (
        database(postgres) as empty,
        psycopg.connect(empty) as db,
        pytest.raises(psycopg.Error, match="must be in the PostgreSQL database"),
    ):
        echo.options(connection=db).enqueue("x")
    with pytest.raises(TypeError, match="not Engine"):
        echo.options(connection=engine_of(dsn)).enqueue("x")


def test_other_engines_point_to_the_outbox(tmp_path):
    with tessera.open(tmp_path / "store.db") as store, pytest.raises(InvalidRequest, match="outbox"):
        declared(store).options(connection=object()).enqueue("x")


def test_a_remote_store_points_to_the_outbox(cluster):
    with pytest.raises(InvalidRequest, match="outbox"):
        declared(cluster.store).options(connection=object()).enqueue("x")


def test_a_key_limits_what_is_enqueued(echo, store, db):
    echo.app.setup()
    store.define_queue("other")
    issued = store.issue_key(queues=["default"])
    viewer = store.as_key(store.issue_key(scopes=["view"]).key)
    with pytest.raises(Forbidden, match="`view` scope"):
        declared(viewer).options(connection=db).enqueue("x")
    task = declared(store.as_key(issued.key)).options(connection=db)
    with pytest.raises(Forbidden):
        task.options(queue="other").enqueue("x")
    task.enqueue("x")
    db.commit()
    assert [each.key_id for each in store.events() if each.type == "enqueued"] == [issued.grant.key_id]


@pytest.mark.parametrize("method", ["call", "enqueue"])
def test_a_replayed_call_cannot_have_a_connection(pipeline, method):
    child = pipeline.child(lambda: None, name="child").options(connection=object())
    task = pipeline.start(lambda context: getattr(context, method)(child))
    assert task.state == "dead"
    assert "connection" in task.last_error


def example(page, heading):
    """Run the first Python block after a heading, and return its names."""
    section = (GUIDES / page).read_text(encoding="utf-8").partition(heading)[2]
    names = {"__name__": __name__}
    exec(re.search(r"```python\n(.*?)```", section, re.DOTALL)[1], names)
    return names


@pytest.mark.empty_database
def test_the_guides_transaction(dsn, monkeypatch):
    monkeypatch.setenv("TESSERA_STORE", f"{dsn}&schema=tessera")
    guide = example("transactions.md", "# Enqueue")
    with psycopg.connect(dsn, autocommit=True) as db, closing(guide["app"]):
        db.execute("create table orders (id bigint)")
        guide["place_order"](db, 1)
        assert outputs(guide["send_receipt"]) == ["receipt for order 1"]


def test_the_guides_outbox_survives_a_crash_and_a_bad_row(tmp_path, monkeypatch):
    monkeypatch.setenv("TESSERA_STORE", str(tmp_path / "store.db"))
    guide = example("transactions.md", "## Use an outbox")
    with closing(sqlite3.connect(":memory:")) as db, closing(guide["app"]):
        db.execute("create table orders (id)")
        db.execute(guide["OUTBOX"])
        db.execute(
            "insert into outbox values ('a', 'renamed', '{}', null), ('b', 'send_receipt', '{}', null)"
        )
        guide["place_order"](db, 1)
        before = db.serialize()
        guide["relay"](db)
        db.deserialize(before)
        guide["relay"](db)
        assert outputs(guide["send_receipt"]) == ["receipt for order 1"]
        assert db.execute("select count(*), count(error) from outbox").fetchone() == (2, 2)
