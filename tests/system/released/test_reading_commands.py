"""A command that only reads does not upgrade a PostgreSQL store that older processes may be using."""

import psycopg
import pytest
from click.testing import CliRunner

import tessera
from conformance.backends.pgbouncer import pgbouncer
from tessera.app import open_for_command
from tessera.cli.main import main
from tessera.storage import catalogue, dialects
from tessera.storage.migration_dialects import for_postgres
from tessera.storage.postgres import older_schema
from tessera.storage.postgres.migrate import migrations, version_of
from tessera.storage.postgres.older_schema import missing_tables, with_tables
from tests.support.waiting import until
from tests.system.released.fixtures import HERE, load_dump, unpack

pytestmark = pytest.mark.empty_database


NEWEST = migrations()[-1][0]
READS = (
    "counts", "counts --recount", "status", "health", "events", "workers", "costs", "stats", "failures",
    "tasks list", "tasks show done", "logs done", "steps done", "search done", "queues list", "keys list",
    "questions list", "schedules list", "limits show --all-queues", "verify",
)  # fmt: skip


@pytest.fixture
def older(dsn, tmp_path, request):
    """The connection of a running process to a store of a released version."""
    release = getattr(request, "param", "0.5.0")
    load_dump(unpack(HERE / f"{release}.tar.xz", tmp_path) / "tessera.sql", dsn)
    with psycopg.connect(dsn, autocommit=True, application_name="tessera") as connection:
        yield connection


def run(command, url):
    return CliRunner().invoke(main, [*command.split(), "--store", url])


def test_reads_respond_and_the_first_write_upgrades(dsn, older):
    for command in READS:
        result = run(command, dsn)
        assert (result.exit_code, version_of(older)) == (0, 36), (command, result.output, result.exception)
    [(queue,)] = older.execute("select min(name) from queues where workspace_id is null")
    assert (run(f"export {queue}", dsn).exit_code, version_of(older)) == (0, 36)
    before = run("queues list --json", dsn).output

    assert run("reap", dsn).exit_code == 0
    assert version_of(older) == NEWEST
    assert run("queues list --json", dsn).output == before


ADDED = """
alter table tasks add column added text;
alter table tasks add column amount integer not null default 7;
"""


@pytest.fixture
def tables(older, monkeypatch):
    """The substitutes for the older store's tables, if there were one more migration that adds columns."""
    later = [*migrations(), (NEWEST + 1, "added", for_postgres(ADDED))]
    monkeypatch.setattr(older_schema, "migrations", lambda: later)
    return missing_tables(version_of(older), "public")


def test_a_missing_column_has_its_default_and_leaves_indexes_usable(older, tables):
    query = with_tables(
        "with recursive one as (select 1) select t.added, u.amount from tasks t join tasks u using (serial) "
        "where t.task_id = 'done'",
        tables,
    )
    older.execute("set enable_seqscan = off")

    assert older.execute(query).fetchall() == [(None, 7)]
    assert "CTE Scan" not in str(older.execute(f"explain {query}").fetchall())


def test_every_query_works_without_the_new_tables_and_columns(older, tables):
    for name, statement in catalogue.load(dialect=dialects.POSTGRES).items():
        if statement.row and "for no key update" not in statement.text:  # only writers lock rows
            sql = with_tables(statement.text, tables)
            assert older.pgconn.prepare(b"", sql.encode()).error_message == b"", name


def test_a_running_command_sees_the_new_tables_after_an_upgrade(dsn, older):
    with open_for_command(dsn) as command:
        command.queues()
        with tessera.open(dsn) as newer:
            newer.define_queue("fair", turns_by="tenant")
            assert command.queues() == newer.queues()


def test_a_pooler_may_hide_older_processes(dsn, older):
    older.close()
    with pgbouncer(dsn) as pooled:
        assert run("counts", pooled).exit_code == 0
    with psycopg.connect(dsn) as server:
        assert version_of(server) == 36


@pytest.mark.parametrize("older", ["0.4.0", "0.5.0"], indirect=True)
def test_an_unused_store_is_upgraded(dsn, postgres, older):
    sessions = ("select from pg_stat_activity where datname = %s", [older.info.dbname])
    older.close()
    with psycopg.connect(postgres, autocommit=True) as server:
        until(lambda: not server.execute(*sessions).rowcount)
    assert run("counts", dsn).exit_code == 0
    with psycopg.connect(dsn) as server:
        assert version_of(server) == NEWEST


@pytest.mark.parametrize("older", ["0.4.0"], indirect=True)
def test_a_store_whose_upgrade_changes_rows_is_upgraded_on_request(dsn, older):
    before = version_of(older)
    assert "upgrade-store" in run("counts", dsn).output
    assert version_of(older) == before

    assert run("upgrade-store", dsn).exit_code == 0
    assert run("counts", dsn).exit_code == 0
