"""A step that leaves a write uncommitted on a module-level connection fails, and no other step does."""

import asyncio
import sqlite3
from contextlib import closing

import pytest

DB = None


@pytest.fixture(autouse=True)
def connection(tmp_path, monkeypatch):
    with closing(sqlite3.connect(tmp_path / "shop.db", check_same_thread=False)) as opened:
        opened.execute("create table orders (id integer)")
        monkeypatch.setitem(globals(), "DB", opened)
        yield


def insert():
    DB.execute("insert into orders values (1)")


def save():
    insert()


def test_an_uncommitted_write_fails_its_step(pipeline):
    def flow(context):
        context.step("save", save)
        context.approval("Commit?")
        context.step("commit", DB.commit)

    assert "step 'save' left a database write uncommitted" in (pipeline.start(flow).last_error or "")


def test_the_pending_write_of_another_task_fails_no_step(pipeline):
    async def read():
        is_reading.set()
        await has_written.wait()
        return DB.execute("select count(*) from orders").fetchone()[0]

    async def write():
        await is_reading.wait()
        insert()
        has_written.set()
        await has_read.wait()
        DB.commit()

    @pipeline.app.task
    async def reader(context):
        await context.step("read", read)
        has_read.set()

    @pipeline.app.task
    async def writer(context):
        await context.step("write", write)

    is_reading, has_written, has_read = (asyncio.Event() for _ in range(3))
    handles = [reader.enqueue(), writer.enqueue()]
    pipeline.app.worker(parallel=2).run(drain=True)

    assert [handle.state() for handle in handles] == ["done", "done"]
