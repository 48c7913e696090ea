"""Sources and targets that a migration rejects."""

from __future__ import annotations

import json
import signal
import subprocess
from dataclasses import replace
from pathlib import Path

import psycopg
import pytest

import tessera
from tessera.core.errors import InvalidRequest, NotFound, TesseraError, Unavailable
from tessera.core.runtime import real_runtime
from tessera.testing.postgres import database
from tests.maintenance.conftest import SampleStore
from tests.maintenance.migration_helpers import back, command, contents
from tests.maintenance.sample_data import sql

pytestmark = pytest.mark.empty_database


def test_a_store_in_use_is_rejected(sample: SampleStore, dsn: str, tmp_path: Path) -> None:
    """A store that is in use can be neither the source nor the target, on either engine."""
    with sample.open(), pytest.raises(Unavailable, match="in use"):
        tessera.migrate_store(sample.path, dsn)
    with tessera.open(dsn), pytest.raises(Unavailable, match="stop every node"):
        tessera.migrate_store(sample.path, dsn)
    with tessera.open(dsn), pytest.raises(Unavailable, match="stop every node"):
        tessera.migrate_store(dsn, str(tmp_path / "new.db"))


def test_a_session_that_is_ending_is_waited_for(sample: SampleStore, dsn: str) -> None:
    """The server may still list a node that has just stopped. That does not reject the migration."""
    with psycopg.connect(dsn, application_name="tessera") as node:
        runtime = replace(real_runtime(), sleep=lambda seconds: (node.close(), real_runtime().sleep(seconds)))

        assert tessera.migrate_store(sample.path, dsn, runtime=runtime).verified.ok
        assert node.closed


def test_a_migration_locks_its_source_and_target(sample: SampleStore, dsn: str, tmp_path: Path) -> None:
    """A running migration locks both its source and its target."""
    with sample.open() as store:
        store.enqueue(queue="q", kind="k", brief={})
    errors: list[TesseraError] = []

    def meanwhile(what: str, done: int, of: int) -> None:
        if not errors:
            for source, target in ((sample.path, dsn), (other, dsn)):
                with pytest.raises(Unavailable) as refused:
                    tessera.migrate_store(source, target)
                errors.append(refused.value)

    other = sample.backup("other.db")
    tessera.migrate_store(sample.path, dsn, tell=meanwhile)

    assert ["in use" in str(error) or "another process is moving" in str(error) for error in errors] == [
        True,
        True,
    ]


def test_a_target_with_data_is_rejected(sample: SampleStore, dsn: str, tmp_path: Path) -> None:
    """A target with data is rejected and unchanged. A newly created, unused store counts as empty."""
    with tessera.open(dsn) as store:
        assert store.counts().queues == {}
    tessera.migrate_store(sample.path, dsn)
    small = str(tmp_path / "small.db")
    with tessera.open(small) as store:
        store.define_queue("only")
    with pytest.raises(InvalidRequest, match="empty database"):
        tessera.migrate_store(small, dsn)

    assert back(dsn, sample.directory) == contents(sample.path)


def test_invalid_locations_are_rejected(
    sample: SampleStore, unreachable_url: str, dsn: str, tmp_path: Path
) -> None:
    """A missing file, another program's database and a service URL are rejected up front."""
    other = tmp_path / "theirs.db"
    sql(str(other), "create table theirs (a)")
    with pytest.raises(NotFound):
        tessera.migrate_store(str(tmp_path / "none.db"), dsn)
    with pytest.raises(Unavailable, match="not a Tessera store"):
        tessera.migrate_store(str(other), dsn)
    with pytest.raises(InvalidRequest, match="the service's machine"):
        tessera.migrate_store(unreachable_url, dsn)
    with pytest.raises(InvalidRequest, match=r"directory .* does not exist"):
        tessera.migrate_store(dsn, str(tmp_path / "none" / "new.db"))


def test_a_corrupt_store_is_migrated_only_with_unsound(sample: SampleStore, dsn: str) -> None:
    """A corrupt store is migrated only with `unsound`."""
    sql(sample.path, "update results set sha256 = 'no' where idempotency_key = 'done-key'")
    with pytest.raises(Unavailable, match="not migrated because it failed verification: result"):
        tessera.migrate_store(sample.path, dsn)

    moved = tessera.migrate_store(sample.path, dsn, unsound=True)

    assert moved.resumed
    assert not moved.verified.ok


def test_the_command_prints_a_summary(sample: SampleStore, postgres: str) -> None:
    """The command prints both locations without the password, no progress bar in a pipe, and one-line
    errors.
    """
    with database(postgres) as dsn:
        url = dsn + "&password=secret-word"
        done = subprocess.run(command(sample.path, url, "--json"), capture_output=True, text=True, check=True)
        again = subprocess.run(command(sample.path, url), capture_output=True, text=True, check=False)

    moved = json.loads(done.stdout)
    assert moved["source"] == sample.path
    assert moved["target"] == dsn
    assert moved["verified"]["ok"]
    assert "secret-word" not in done.stdout + done.stderr + again.stdout + again.stderr
    assert done.stderr == ""
    assert again.returncode == 1
    assert again.stderr.startswith("error: invalid_request: the database already contains a store")


@pytest.mark.usefixtures("default_signals")
def test_ctrl_c_explains_how_to_resume(sample: SampleStore, dsn: str) -> None:
    """After Ctrl-C the command prints one line on how to resume, and resuming works."""
    with sample.open() as store:
        for _ in range(200):
            store.enqueue(queue="q", kind="k", brief={"text": "x" * 100_000})
    with psycopg.connect(dsn, autocommit=True) as other:
        moving = subprocess.Popen(command(sample.path, dsn), stderr=subprocess.PIPE, text=True)
        query = "select count(*) from pg_tables where schemaname = 'public' and tablename = 'meta'"
        while other.execute(query).fetchone() == (0,) and moving.poll() is None:
            real_runtime().sleep(0.01)
        moving.send_signal(signal.SIGINT)
        _, stderr = moving.communicate(timeout=60)

    assert stderr == "Interrupted. Run the same command again to resume.\n"
    assert moving.returncode == 1
    assert tessera.migrate_store(sample.path, dsn).verified.ok


def test_backup_and_restore_reject_postgres(sample: SampleStore, dsn: str) -> None:
    """`backup` and `restore` reject a PostgreSQL store and point to PostgreSQL's own tools."""
    with tessera.open(dsn) as store, pytest.raises(InvalidRequest, match="pg_dump"):
        store.backup(sample.directory / "b.db")
    with pytest.raises(InvalidRequest, match="After restoring, run `tessera new-epoch`"):
        tessera.restore(sample.backup(), dsn)
