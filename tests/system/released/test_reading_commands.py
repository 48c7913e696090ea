"""A command that only reads does not upgrade a PostgreSQL store that older processes may be using."""

import psycopg
import pytest
from click.testing import CliRunner

from conformance.backends.pgbouncer import pgbouncer
from tessera.cli.main import main
from tessera.storage.postgres.migrate import migrations, version_of
from tests.support.waiting import until
from tests.system.released.fixtures import HERE, load_dump, unpack

pytestmark = pytest.mark.empty_database


NEWEST = migrations()[-1][0]


@pytest.fixture
def older(dsn, tmp_path, request):
    """The connection of a running process to a store of a released version."""
    release = getattr(request, "param", "0.8.0")
    load_dump(unpack(HERE / f"{release}.tar.xz", tmp_path) / "tessera.sql", dsn)
    with psycopg.connect(dsn, autocommit=True, application_name="tessera") as connection:
        yield connection


def run(command, url):
    return CliRunner().invoke(main, [*command.split(), "--store", url])


def test_a_pooler_may_hide_older_processes(dsn, older):
    older.close()
    with pgbouncer(dsn) as pooled:
        assert "upgrade-store" in run("counts", pooled).output
    with psycopg.connect(dsn) as server:
        assert version_of(server) < NEWEST


@pytest.mark.parametrize("older", ["0.4.0", "0.8.0"], indirect=True)
def test_an_unused_store_is_upgraded(dsn, postgres, older):
    sessions = ("select from pg_stat_activity where datname = %s", [older.info.dbname])
    older.close()
    with psycopg.connect(postgres, autocommit=True) as server:
        until(lambda: not server.execute(*sessions).rowcount)
    assert run("counts", dsn).exit_code == 0
    with psycopg.connect(dsn) as server:
        assert version_of(server) == NEWEST


def test_a_shared_store_is_upgraded_on_request(dsn, older):
    before = version_of(older)
    for command in ("counts", "status", "search done", "verify", "export"):
        assert "upgrade-store" in run(command, dsn).output
    assert version_of(older) == before

    assert run("upgrade-store", dsn).exit_code == 0
    assert run("counts", dsn).exit_code == 0
