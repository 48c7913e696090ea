"""Tests that every statement is valid on PostgreSQL, matches its row type and uses indexes."""

from __future__ import annotations

import re
import types
import typing
from collections.abc import Iterator
from typing import Any

import msgspec
import psycopg
import pytest

from tessera.storage import catalogue, dialects
from tessera.storage.catalogue import Statement
from tessera.storage.postgres.connection import PLANS
from tessera.storage.postgres.migrate import migrate
from tessera.storage.postgres.prepared import Prepared
from tessera.testing import World
from tessera.testing.postgres import database
from tests.storage.query_plans import SEARCHES, STATEMENTS, UPKEEP, walked

LOCKS = {name: item.locks for name, item in STATEMENTS.items() if item.locks}
LOCKS |= catalogue.load(("storage/postgres/locks",), dialects.POSTGRES)
OF_TYPE = {
    int: {"int2", "int4", "int8"},
    str: {"text"},
    bytes: {"bytea"},
    float: {"float8"},
}


@pytest.fixture(scope="module")
def session(postgres: str) -> Iterator[psycopg.Connection[Any]]:
    """A connection with the write session's settings, on a new store without statistics."""
    with database(postgres) as dsn, psycopg.connect(dsn, autocommit=True) as connection:
        migrate(connection, World().runtime())
        for name, value in PLANS.items():
            connection.execute(f"set {name} = {value}".encode())
        yield connection


def _described(session: psycopg.Connection[Any], statement: Statement) -> list[tuple[str, str]]:
    """Return the name and type of each result column, as the server describes them."""
    result = session.pgconn.prepare(b"", statement.text.encode())
    assert result.status == psycopg.pq.ExecStatus.COMMAND_OK, result.error_message.decode()
    result = session.pgconn.describe_prepared(b"")
    types_ = session.adapters.types
    return [
        (result.fname(index).decode(), kind.name if (kind := types_.get(result.ftype(index))) else "?")
        for index in range(result.nfields)
    ]


@pytest.mark.parametrize("name", sorted(STATEMENTS))
def test_every_statement_is_prepared(session: psycopg.Connection[Any], name: str) -> None:
    """The server infers all parameter types, and the result columns match the row's fields and types."""
    statement = STATEMENTS[name]
    found = [each for each in _described(session, statement) if each[0] != "pg_notify"]
    if statement.as_rows and found:
        assert [column for column, _ in found] == ["all_of_them"]  # checks that every row changed
        return

    columns = ("all_of_them",) if statement.as_rows and statement.name != "append_event" else ()
    assert tuple(column for column, _ in found) == (
        statement.row.__struct_fields__ if statement.row else columns
    )
    fields = (
        {field.name: field.type for field in msgspec.structs.fields(statement.row)} if statement.row else {}
    )
    wrong = [
        (column, kind)
        for column, kind in found
        if statement.row
        and f"null as {column}" not in statement.text
        and kind not in OF_TYPE[_bare(fields[column])]
    ]
    assert wrong == []


def _bare(hint: Any) -> type:
    """Return a field's type without `| None`."""
    if isinstance(hint, types.UnionType):
        (hint,) = (item for item in typing.get_args(hint) if item is not type(None))
    is_called_bytes = isinstance(hint, types.MemberDescriptorType)  # a field named `bytes` shadows the type
    return bytes if is_called_bytes else hint


@pytest.mark.parametrize("name", sorted(name for name, item in STATEMENTS.items() if item.locks))
def test_every_lock_is_prepared(session: psycopg.Connection[Any], name: str) -> None:
    """Each lock statement is valid and takes a row lock or an advisory lock."""
    lock = STATEMENTS[name].locks
    assert lock is not None
    result = session.pgconn.prepare(b"", lock.text.encode())

    assert result.status == psycopg.pq.ExecStatus.COMMAND_OK, result.error_message.decode()
    assert "for no key update" in lock.text or "pg_advisory_xact_lock" in lock.text


@pytest.mark.parametrize("name", sorted(LOCKS))
def test_every_lock_can_be_tried_without_a_scan(session: psycopg.Connection[Any], name: str) -> None:
    assert not list(walked(_plan(session, Prepared(LOCKS[name]).attempt._statement)))


def test_only_the_recount_scans_a_growing_table(session: psycopg.Connection[Any]) -> None:
    """Only the recount scans a growing table, even without statistics. Lock statements are checked too."""
    walkers = {
        name: tables
        for name in sorted(STATEMENTS.keys() - UPKEEP)
        for item in (STATEMENTS[name], STATEMENTS[name].locks)
        if item and (tables := sorted(walked(_plan(session, item))))
    }

    assert walkers == {"recount": ["tasks by no index"]}


@pytest.mark.parametrize(
    "name", sorted(name for name, item in STATEMENTS.items() if not item.row and "pg_notify" not in item.text)
)
def test_a_rewritten_write_uses_the_same_indexes(session: psycopg.Connection[Any], name: str) -> None:
    """The engine derives a version for one row, or one that checks that a row has changed."""
    original = Prepared(STATEMENTS[name])
    derived = original.single if original.as_rows else original.checked
    before, after = (
        re.findall(r"'Index Name': '(\w+)'", str(_plan(session, each))) for each in (original, derived)
    )

    assert sorted(after) == sorted(before)
    assert not (original.as_rows and "[]" in derived.text)


def test_a_claim_reads_only_the_head_of_a_backlog_whatever_the_statistics(dsn: str) -> None:
    """A backlog arrives in a new store, and again after the statistics have seen no ready task."""
    with psycopg.connect(dsn, autocommit=True) as session:
        migrate(session, World().runtime())
        session.execute("alter table tasks set (autovacuum_enabled = false)")
        for name, value in PLANS.items():
            session.execute(f"set {name} = {value}".encode())
        for sizes in ((0, 100, 12_000), (0, 100, 20_000)):
            for size in sizes:
                session.execute(
                    "insert into tasks (task_id, queue, lane, state, priority, created_at, updated_at) "
                    "select gen_random_uuid(), 1, 1, 0, 0, n, n from generate_series(1, %s) n",
                    (size,),
                )
                for name in (
                    "next_ready",
                    "next_ready_in_lanes",
                    "passed_over_in_lanes",
                    "ready_in_lane_since",
                    "promote_tasks",
                ):
                    used = set(re.findall(r"'(tasks_[a-z_]+)'", str(_plan(session, STATEMENTS[name]))))
                    assert used <= {
                        "tasks_pkey",
                        f"tasks_ready_in_{'lane' if 'lane' in name else 'queue'}",
                    }, (name, size)
            session.execute("update tasks set state = 3")
            session.execute("vacuum analyze tasks")


def _plan(session: psycopg.Connection[Any], statement: Statement) -> dict[str, Any]:
    """Return a statement's generic query plan."""
    if "lock table" in statement.text:  # it has no plan
        return {"Node Type": "Result"}
    sql = statement.text
    if statement.params:
        session.execute(f"prepare planned as {statement.text}".encode())
        sql = f"execute planned ({', '.join(['null'] * len(statement.params))})"
    with session.transaction():
        if statement.name in SEARCHES:  # these run on read connections
            session.execute(b"set local enable_bitmapscan = on")
        row = session.execute(f"explain (format json) {sql}".encode()).fetchone()
    if statement.params:
        session.execute(b"deallocate planned")
    assert row is not None
    return row[0][0]["Plan"]
