"""Tests for creating and upgrading the PostgreSQL schema."""

from __future__ import annotations

import shutil
import threading
from pathlib import Path
from typing import Any

import apsw
import psycopg
import pytest

import tessera
from tessera.core.errors import Unavailable
from tessera.storage.postgres import migrate as schema
from tessera.storage.sqlite import migrate
from tessera.testing import World
from tessera.testing.postgres import database

pytestmark = pytest.mark.empty_database


SHAPES = (
    "select c.relname, c.relkind, a.attname, format_type(a.atttypid, a.atttypmod), a.attnotnull, "
    "a.attidentity, a.attstorage, pg_get_expr(d.adbin, d.adrelid), o.collname, c.reloptions from pg_class c "
    "join pg_attribute a on a.attrelid = c.oid "
    "left join pg_attrdef d on d.adrelid = c.oid and d.adnum = a.attnum "
    "left join pg_collation o on o.oid = a.attcollation "
    "where c.relnamespace = current_schema()::regnamespace and a.attnum > 0 order by 1, 3",
    "select indexname, indexdef from pg_indexes where schemaname = current_schema() order by 1",
    "select viewname, definition from pg_views where schemaname = current_schema() order by 1",
    "select proname, prosrc from pg_proc where pronamespace = current_schema()::regnamespace order by 1",
    "select version, name from migrations order by 1",
    "select conname, pg_get_constraintdef(oid) from pg_constraint "
    "where connamespace = current_schema()::regnamespace order by 1",
    "select * from meta where name <> 'store_id' order by 1",
    "select tablename, query_to_xml('table ' || tablename, true, false, '')::text from pg_tables "
    "where schemaname = current_schema() and tablename not in ('meta', 'migrations') order by 1",
)


def shape(dsn: str) -> list[Any]:
    """Return the server's description of a store's schema, for comparison."""
    with psycopg.connect(dsn) as connection:
        return [connection.execute(question.encode()).fetchall() for question in SHAPES]


def migrated(dsn: str, directory: Path = schema.MIGRATIONS) -> None:
    """Create or upgrade the store's schema."""
    with psycopg.connect(dsn, autocommit=True) as connection:
        schema.migrate(connection, World().runtime(), directory)


def test_migrations_and_schema_agree(postgres: str, dsn: str, tmp_path: Path) -> None:
    """Migrating the baseline schema gives the same schema as a new store."""
    (version, name, text), *_ = schema.migrations()
    directory = tmp_path / "postgres"
    first = tmp_path / "first"
    directory.mkdir()
    (directory / f"{version:04}_{name}.sql").write_text(text)
    (tmp_path / f"{version:04}_replaced.sql").touch()
    first.write_text(f"-- Version {version} of the store\n{text}")
    whole = schema.SCHEMA
    with database(postgres) as old, pytest.MonkeyPatch.context() as patch:
        patch.setattr(schema, "SCHEMA", first)
        migrated(old, directory)
        patch.setattr(schema, "SCHEMA", whole)
        migrated(old)
        migrated(dsn)

        assert shape(old) == shape(dsn)


def test_both_engines_have_the_same_versions_and_columns(dsn: str) -> None:
    """PostgreSQL and SQLite have the same migrations and columns, apart from the listed additions.

    All but two `integer` columns are `bigint` on PostgreSQL.
    """
    migrated(dsn)
    with psycopg.connect(dsn) as connection:
        applied = connection.execute("select version, name from migrations order by version").fetchall()
        columns = connection.execute(
            "select table_name::text, array_agg(column_name::text order by ordinal_position) "
            "from information_schema.columns where table_schema = current_schema() group by 1"
        ).fetchall()
        short = connection.execute(
            "select table_name::text, column_name::text from information_schema.columns "
            "where table_schema = current_schema() and data_type = 'integer' order by 1"
        ).fetchall()
    file = apsw.Connection(":memory:")
    file.execute(migrate.schema(migrate.migrations()))
    theirs = {
        name: [row[1] for row in file.execute(f"pragma table_info({name})")]
        for _, name, kind, *_ in list(file.execute("pragma table_list"))
        if kind in ("table", "view") and not name.startswith("sqlite_")
    }

    assert short == [("count_slots", "slot"), ("tasks", "priority")]
    assert applied == [(version, name) for version, name, _ in migrate.migrations()]
    ours = dict(columns)
    assert ours.pop("count_slots") == ["queue", "slot", *theirs["counts"][1:]]
    assert ours.pop("meta") == [*theirs.pop("meta"), "words"]
    how_nodes_agree = {"generation", "marks"}
    searched_by = {"nouns_words", "reflexes_words", "reflexes_parts", "search_words"}
    assert ours.keys() - theirs.keys() == how_nodes_agree | searched_by
    assert {table: ours[table] for table in theirs} == theirs


def test_concurrent_starts_create_one_store(dsn: str) -> None:
    """Eight nodes that start concurrently on an empty database create one store."""
    failures: list[BaseException] = []
    start = threading.Barrier(8)

    def node() -> None:
        try:
            start.wait()
            migrated(dsn)
        except BaseException as error:
            failures.append(error)

    threads = [threading.Thread(target=node) for _ in range(8)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()

    assert failures == []
    with psycopg.connect(dsn) as connection:
        assert connection.execute("select count(*) from meta where name = 'store_id'").fetchone() == (1,)
        assert connection.execute("select count(*) from buckets").fetchone() == (6,)


def test_a_newer_store_is_rejected(dsn: str) -> None:
    """A store from a newer version is rejected."""
    migrated(dsn)
    with psycopg.connect(dsn, autocommit=True) as connection:
        connection.execute("insert into migrations values (999, 'later', 0)")

        with pytest.raises(Unavailable, match="newer Tessera"):
            schema.migrate(connection, World().runtime())


def test_an_upgrade_by_another_node_is_reported(dsn: str) -> None:
    """After a newer version renames a column, prepared and new statements fail clearly and change nothing."""
    with tessera.open(dsn) as store:
        store.define_queue("q")
        task_id = store.enqueue(queue="q", kind="k", brief={})
        store.task(task_id)
        with psycopg.connect(dsn, autocommit=True) as newer:
            newer.execute("alter table tasks rename column lapse to renamed")
            newer.execute("insert into migrations select max(version) + 1, 'more', 1 from migrations")
        for call in (lambda: store.task(task_id), lambda: store.claim("q", "w"), store.tasks):
            with pytest.raises(Unavailable, match="do not match this version of Tessera") as raised:
                call()
            assert raised.value.definite
        assert store.counts(recount=True).queues["q"].ready == 1


def test_another_programs_database_is_rejected(dsn: str) -> None:
    """A database with another program's tables is rejected and left unchanged."""
    with psycopg.connect(dsn, autocommit=True) as connection:
        connection.execute("create table theirs (a integer)")

        with pytest.raises(Unavailable, match="create a dedicated database"):
            schema.migrate(connection, World().runtime())
        assert connection.execute("select count(*) from theirs").fetchone() == (0,)


def test_a_failed_migration_changes_nothing(dsn: str, tmp_path: Path) -> None:
    """A migration that fails halfway changes nothing, and the next start applies it in full."""
    migrated(dsn)
    before = shape(dsn)
    shutil.copytree(migrate.MIGRATIONS, tmp_path / "migrations")
    directory = tmp_path / "migrations" / "postgres"
    number = len(migrate.migrations()) + 1
    later = directory.parent / f"{number:04}_later.sql"  # for both engines
    later.write_text("create table later (a integer);\nselect 1 / 0;\n")
    with pytest.raises(psycopg.errors.DivisionByZero):
        migrated(dsn, directory)
    assert shape(dsn) == before

    later.write_text("create table later (a integer);\n")
    migrated(dsn, directory)

    assert (number, "later") in shape(dsn)[4]


def test_every_table_can_be_published(dsn: str) -> None:
    """Logical replication needs a primary key on each table, and omits unlogged tables."""
    with tessera.open(dsn) as store, psycopg.connect(dsn, autocommit=True) as server:
        server.execute("create publication everything for all tables")
        unfit = server.execute(
            "select relname from pg_class c where relnamespace = current_schema()::regnamespace "
            "and relkind in ('r', 'p') and not (relpersistence = 'p' and relreplident = 'd' and exists ("
            "select from pg_index where indrelid = c.oid and indisprimary and indimmediate))"
        )
        assert unfit.fetchall() == []

        store.define_queue("q")
        store.enqueue(queue="q", kind="new", brief={})
        assert store.claim("q", "w") is not None
