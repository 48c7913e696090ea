"""Crashes during a schema upgrade."""

from __future__ import annotations

import shutil
import sys
from pathlib import Path

import pytest

import tessera
from tessera.storage.sqlite.migrate import MIGRATIONS, migrations
from tessera.testing import die_at
from tests.support.raw_sql import open_sqlite
from tests.system.crash import upgrade

NEXT = ("alter table queues add column colour text;", "create table shapes (name text) strict;")


@pytest.mark.costly
@pytest.mark.parametrize("nth", range(1, len(NEXT) + 2))
def test_crash_during_upgrade(tmp_path: Path, nth: int) -> None:
    """An interrupted upgrade resumes, applies each migration once and loses no data."""
    path = str(tmp_path / "store.db")
    directory = tmp_path / "migrations"
    with tessera.open(path) as store:
        store.define_queue("q")
        task_id = store.enqueue(queue="q", kind="k", brief={"kept": True})
    known = len(migrations())
    shutil.copytree(MIGRATIONS, directory)
    for number, text in enumerate(NEXT, known + 1):
        (directory / f"{number:04d}_later.sql").write_text(text, encoding="utf-8")

    die_at(f"migrate.written:{nth}", [sys.executable, upgrade.__file__, path, str(directory)])
    assert _versions(path) == list(range(1, known + nth))
    upgrade.run(path, str(directory))
    upgrade.run(path, str(directory))

    assert _versions(path) == list(range(1, known + len(NEXT) + 1))
    connection = open_sqlite(path)
    assert connection.execute("select colour from queues").fetchall() == [(None,)]
    assert connection.execute("select task_id from tasks join briefs using (serial)").get == task_id
    assert connection.execute("pragma integrity_check").get == "ok"
    connection.close()


@pytest.mark.parametrize("nth", [1])
def test_crash_during_store_creation(tmp_path: Path, nth: int) -> None:
    """If creating a store is interrupted, the next process to open it creates it."""
    path = str(tmp_path / "store.db")
    die_at(f"migrate.written:{nth}", [sys.executable, upgrade.__file__, path, str(MIGRATIONS)])
    with tessera.open(path) as store:
        store.define_queue("q")
        assert store.counts(recount=True).agree


def _versions(path: str) -> list[int]:
    connection = open_sqlite(path)
    versions = [
        version for (version,) in connection.execute("select version from migrations order by version")
    ]
    connection.close()
    return versions
