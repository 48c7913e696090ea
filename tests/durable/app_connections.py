"""An application's own database connections, and a task to enqueue on them."""

import asyncio

import psycopg
import sqlalchemy
from psycopg.conninfo import conninfo_to_dict
from psycopg.rows import dict_row
from sqlalchemy.ext.asyncio import AsyncSession, async_scoped_session, async_sessionmaker, create_async_engine
from sqlalchemy.orm import Session, scoped_session, sessionmaker

import tessera

AWKWARD = "100% :name 'é' \\ \0 \U0001f600"


def declared(store):
    @tessera.App(store).task
    def echo(text: str) -> str:
        return text

    return echo


def outputs(task):
    """Run every task that is ready, and return the results."""
    return [report.output for report in iter(task.app.worker().run_once, None)]


def engine_of(dsn):
    return sqlalchemy.create_engine(
        dsn.replace("postgresql:", "postgresql+psycopg:"), poolclass=sqlalchemy.NullPool
    )


def async_engine_of(dsn, driver):
    parts = conninfo_to_dict(dsn)
    arguments = {name: parts[name] for name in ("host", "port", "user") if name in parts}
    url = f"postgresql+{driver}:///{parts['dbname']}"
    return create_async_engine(url, connect_args=arguments, poolclass=sqlalchemy.NullPool)


SYNCHRONOUS = {
    "psycopg": psycopg.connect,
    "custom psycopg": lambda dsn: psycopg.connect(
        dsn, row_factory=dict_row, cursor_factory=psycopg.RawCursor
    ),
    "connection": lambda dsn: engine_of(dsn).connect(),
    "session": lambda dsn: Session(engine_of(dsn)),
    "scoped session": lambda dsn: scoped_session(sessionmaker(engine_of(dsn))),
}
ASYNCHRONOUS = {
    "psycopg": psycopg.AsyncConnection.connect,
    "connection": lambda dsn: async_engine_of(dsn, "psycopg").connect(),
    "session": lambda dsn: AsyncSession(async_engine_of(dsn, "asyncpg")),
    "scoped session": lambda dsn: async_scoped_session(
        async_sessionmaker(async_engine_of(dsn, "psycopg")), asyncio.current_task
    ),
}


DJANGO = """
import os, sys, tessera
from django.conf import settings
from django.db import connection, transaction
from psycopg.conninfo import conninfo_to_dict

options = conninfo_to_dict(sys.argv[1])
default = {"ENGINE": "django.db.backends.postgresql", "NAME": options.pop("dbname"), "OPTIONS": options}
settings.configure(DATABASES={"default": default}, DEBUG=True)

@tessera.App(sys.argv[1]).task
def echo(text: str) -> str: ...

with transaction.atomic():
    echo.options(connection=connection).enqueue("100%")
    with transaction.atomic():
        echo.options(connection=connection).enqueue("savepoint")
        transaction.set_rollback(True)
with transaction.atomic():
    echo.options(connection=connection).enqueue("crash")
    os._exit(0)
"""
