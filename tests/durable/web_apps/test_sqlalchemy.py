"""`capture_tasks` follows SQLAlchemy's transactions, inside a fixture that is rolled back."""

import asyncio

import pytest
from sqlalchemy import text
from sqlalchemy.ext.asyncio import async_sessionmaker
from sqlalchemy.orm import Session

import tessera
from tessera.testing import capture_tasks
from tests.durable.app_connections import async_engine_of, declared, engine_of
from tests.durable.web_apps.projects import copy_from_guide, run

JOBS = """
import os, sqlalchemy.orm, tessera
from sqlalchemy import text

app = tessera.App("real.db")
engine = sqlalchemy.create_engine(os.environ["URL"].replace("postgresql:", "postgresql+psycopg:"))
Session = sqlalchemy.orm.sessionmaker(engine)

@app.task
def send_receipt() -> str:
    with Session() as session:
        return f"receipt for order {session.scalar(text('select id from orders'))}"

def place_order(order):
    with Session.begin() as session:
        session.execute(text(f"create table orders as select {order} as id"))
        send_receipt.options(connection=session).enqueue()
"""


def test_the_guides_fixtures(tmp_path, dsn):
    (tmp_path / "jobs.py").write_text(JOBS)
    for name in ("conftest.py", "test_orders.py"):
        copy_from_guide("testing.md", name, tmp_path)
    assert "1 passed" in run(tmp_path, "python -m pytest", URL=dsn, PYTEST_DISABLE_PLUGIN_AUTOLOAD="1")
    assert not (tmp_path / "real.db").exists()


@pytest.mark.parametrize("is_rolled_back", [True, False])
def test_only_tasks_that_are_not_rolled_back_exist(tmp_path, dsn, is_rolled_back):
    echo = declared(tmp_path / "real.db")
    with capture_tasks(echo.app) as tasks, engine_of(dsn).connect() as connection:
        if is_rolled_back:
            connection.begin()
        with Session(connection, join_transaction_mode="create_savepoint") as session:
            task = echo.options(connection=session)
            with session.begin_nested():
                task.enqueue("released, then rolled back")
            session.rollback()
            task.enqueue("kept", unique_key="k")
            duplicate = task.enqueue("duplicate", unique_key="k")
            with session.begin_nested() as savepoint:
                task.enqueue("savepoint")
                savepoint.rollback()
            session.commit()
            task.enqueue("never committed")
        assert tasks.run().result == ["kept"]
        assert duplicate.result(timeout=0) == "kept"
        with pytest.raises(AssertionError, match="no task is enqueued"):
            tasks.run()


@pytest.mark.parametrize("driver", ["asyncpg", "psycopg"])
def test_async_sessions(tmp_path, dsn, driver):
    app = tessera.App(tmp_path / "real.db")
    sessions = async_sessionmaker()

    async def increase(session) -> int:
        number = await session.scalar(text("update orders set id = id + 1 returning id"))
        await session.commit()
        return number

    @app.task
    async def renumber(context) -> int:
        async with sessions() as session:
            return await context.step("increase", increase, session)

    async def test(tasks):
        async with async_engine_of(dsn, driver).connect() as connection:
            await connection.begin()
            sessions.configure(bind=connection, join_transaction_mode="create_savepoint")
            async with sessions.begin() as session:
                await session.execute(text("create table orders as select 1 as id"))
                await renumber.options(connection=session).enqueue_async()
            async with sessions() as session:
                await renumber.options(connection=session).enqueue_async()
            return await tasks.run_async(check_replay="every_step")

    with capture_tasks(app) as tasks:
        outcome = asyncio.run(test(tasks))
    assert (outcome.result, outcome.doubts) == ([2], [])
