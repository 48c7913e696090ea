"""Locks and reservations survive an upgrade, a backup and an export."""

from __future__ import annotations

from pathlib import Path

import psycopg
import pytest
from click.testing import CliRunner

import tessera
from tessera.cli.main import main
from tessera.core.canonical_json import json_text
from tessera.queue.limits import resources
from tessera.storage.sqlite.migrate import MIGRATIONS
from tessera.testing import World
from tests.queue.limits.scene import Scene
from tests.support.raw_sql import open_sqlite

pytestmark = pytest.mark.empty_database


ODD = ["a//b/c/", "/x/y", "//z", 'q"+u/\\é/😀', "https://example.org/v1", "plain"]
FIRST_DATA_STATEMENT = "insert into lock_requests"


def as_released(uses: list[str]) -> str:
    """Encode shared resources as a released version did, without marks for their parents."""
    return json_text(sorted(f"+{name}" for name in resources.named(resources.encode(uses, []), "+")))


@pytest.mark.parametrize("engine", ["sqlite", "postgres"])
def test_stored_tasks_follow_the_new_rules(
    engine: str, tmp_path: Path, request: pytest.FixtureRequest
) -> None:
    """A live lease inside a path blocks a lock on it, and a ready task's lock is reserved."""
    url = request.getfixturevalue("dsn") if engine == "postgres" else str(tmp_path / "store.db")
    world = World()
    with tessera.open(url, runtime=world.runtime()) as store:
        scene = Scene(engine, store, world, "q")
        scene.put("reader", uses=["src/api"])
        assert scene.claim() == ["reader"]
        scene.put("wide", alone=["src"])
        scene.put("narrow", alone=["src/b"])
        scene.put("odd", uses=ODD)

    undo = [
        "delete from lock_requests",
        "update queues set limited = 1",
        "update limit_states set inside = 0",
    ]
    for uses in (["src/api"], ODD):
        old = as_released(uses)
        new = resources.encode(uses, [])
        undo += [
            f"update {table} set uses = '{old}' where uses = '{new}'" for table in ("tasks", "task_groups")
        ]
    (path,) = (MIGRATIONS / "postgres" if engine == "postgres" else MIGRATIONS).glob("*_lock_requests.sql")
    text = path.read_text(encoding="utf-8")
    connection = psycopg.connect(url, autocommit=True) if engine == "postgres" else open_sqlite(url)
    connection.execute(";".join([*undo, text[text.index(FIRST_DATA_STATEMENT) :]]))
    stored = connection.execute("select uses from tasks where task_id = 'q-odd'").fetchall()
    connection.close()
    assert stored == [(resources.encode(ODD, []),)]

    with tessera.open(url, runtime=world.runtime()) as scene.store:
        assert scene.store.verify().findings == []
        assert scene.claim_all() == ["odd"]
        scene.finish("reader")
        assert scene.claim_all() == ["wide"]


@pytest.mark.parametrize("way", ["backup", "export"])
def test_a_copy_of_a_store_keeps_reservations(way: str, tmp_path: Path) -> None:
    """The wide task, which waits for an account, still blocks the narrow one."""
    source, file, target = (str(tmp_path / name) for name in ("source.db", "copy", "target.db"))
    with tessera.open(source) as store:
        scene = Scene("sqlite", store, World(), "q")
        store.define_limit("q", resource="account", at_once=1)
        scene.put("first", uses=["account"], priority=2)
        scene.put("wide", alone=["src"], uses=["account"], priority=1)
        scene.put("narrow", uses=["src/b"])
    commands = {
        "backup": [["backup", file, "--store", source], ["restore", file, "--store", target]],
        "export": [["export", "--output", file, "--store", source], ["import", file, "--store", target]],
    }
    for command in commands[way]:
        result = CliRunner().invoke(main, command)
        assert result.exit_code == 0, result.output
    with tessera.open(target) as scene.store:
        assert scene.claim_all() == ["first"]
        scene.finish("first")
        assert scene.claim_all() == ["wide"]
        assert scene.store.verify().findings == []
