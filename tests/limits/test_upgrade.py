"""The migration that adds lock requests brings the tasks of an older store under the new rules."""

from __future__ import annotations

from pathlib import Path

import apsw
import psycopg
import pytest
from limits.scene import Scene

import tessera
from tessera.core.canonical_json import json_text
from tessera.limits import resources
from tessera.storage.sqlite.migrate import MIGRATIONS
from tessera.testing import World

ODD = ["a//b/c/", "/x/y", "//z", 'q"+u/\\é/😀', "https://example.org/v1", "plain"]
FIRST_DATA_STATEMENT = "insert into lock_requests"


def as_released(uses: list[str]) -> str:
    """Return what a released version stored for shared names: no mark for their parents."""
    return json_text(sorted(f"+{name}" for name in resources.named(resources.kept(uses, []), "+")))


@pytest.mark.parametrize("engine", ["sqlite", "postgres"])
def test_stored_tasks_follow_the_new_rules(
    engine: str, tmp_path: Path, request: pytest.FixtureRequest
) -> None:
    """A live lease inside a path keeps its lock out, and a ready lock is reserved."""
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
        old, new = as_released(uses), resources.kept(uses, [])
        undo += [
            f"update {table} set uses = '{old}' where uses = '{new}'" for table in ("tasks", "task_groups")
        ]
    (path,) = (MIGRATIONS / "postgres" if engine == "postgres" else MIGRATIONS).glob("*_lock_requests.sql")
    text = path.read_text(encoding="utf-8")
    connection = psycopg.connect(url, autocommit=True) if engine == "postgres" else apsw.Connection(url)
    connection.execute(";".join([*undo, text[text.index(FIRST_DATA_STATEMENT) :]]))
    stored = connection.execute("select uses from tasks where task_id = 'q-odd'").fetchall()
    connection.close()
    assert stored == [(resources.kept(ODD, []),)]

    with tessera.open(url, runtime=world.runtime()) as scene.store:
        assert scene.store.verify().findings == []
        assert scene.claim_all() == ["odd"]
        scene.finish("reader")
        assert scene.claim_all() == ["wide"]
