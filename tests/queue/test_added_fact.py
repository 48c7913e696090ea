"""The recipe in CONTRIBUTING.md for adding a field to a task works on every engine."""

import ast
import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

import tessera
from tessera.storage.sqlite.migrate import newest_version
from tests.system.model.engines import D1, Postgres, Sqlite

FIELD = "added: str | UnsetType = UNSET"
EDITS = [
    ("queue/rows.py", "TaskFacts", "added: str | None"),
    ("queue/models.py", "TaskSpec", FIELD),
    ("queue/models.py", "TaskView", FIELD),
    ("maintenance/entries.py", "TaskEntry", FIELD),
]


def append_field(path, model, field):
    text = path.read_text()
    (end,) = (node.end_lineno for node in ast.parse(text).body if getattr(node, "name", None) == model)
    lines = text.split("\n")
    lines.insert(end, f"    {field}")
    path.write_text("\n".join(lines))


@pytest.fixture(scope="module")
def changed_source(tmp_path_factory):
    source = tmp_path_factory.mktemp("source")
    package = shutil.copytree(Path(tessera.__file__).parent, source / "tessera")
    migration = package / "storage" / "migrations" / f"{newest_version() + 1:04}_sample.sql"
    migration.write_text("alter table tasks add column added text;\n")
    for path, model, field in EDITS:
        append_field(package / path, model, field)
    return source


@pytest.mark.external
@pytest.mark.parametrize("engine", ["sqlite", "postgres", "d1"])
def test_a_new_fact_needs_no_sql_and_no_logic(engine, changed_source, request):
    backend = D1() if engine == "d1" else Sqlite()
    with Postgres(request.getfixturevalue("postgres")) if engine == "postgres" else backend as stores:
        result = subprocess.run(
            [
                sys.executable,
                "-P",
                Path(__file__).with_name("added_fact.py"),
                stores.new_store(),
                stores.new_store(),
            ],
            env=os.environ | {"PYTHONPATH": str(changed_source)},
            capture_output=True,
            text=True,
            check=False,
        )

    assert result.returncode == 0, result.stderr
