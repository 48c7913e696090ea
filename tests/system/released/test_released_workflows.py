"""Workflows, exports and a stopped swarm that a released version has written. `make.sh` creates the data."""

from __future__ import annotations

import json
import os
import subprocess
import tarfile
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner

import tessera
from tessera import Tessera
from tessera.cli.main import main
from tessera.models import Lease
from tessera.swarm.programs import TESSERA
from tests.support import raw_sql
from tests.swarm.project import AGENT, IDENTITY

ARCHIVES = sorted(
    path for path in Path(__file__).parent.glob("*.tar.xz") if path.name[:7] not in ("eda9bea", "b0bfd7b")
)  # those two have none of this


@pytest.fixture(params=ARCHIVES, ids=lambda path: path.name[:7])
def released(request: pytest.FixtureRequest, tmp_path: Path) -> Path:
    """A copy of what one version has stored."""
    with tarfile.open(request.param) as archive:
        archive.extractall(tmp_path, filter="data")
    return tmp_path


def command(*words: str | Path) -> None:
    result = CliRunner().invoke(main, [str(word) for word in words], catch_exceptions=False)
    assert result.exit_code == 0, result.output


def released_lines(released: Path) -> list[dict[str, Any]]:
    return [json.loads(line) for line in (released / "export.jsonl").read_bytes().splitlines()]


@pytest.fixture(params=["store", "backup", "new export", "export", "export to postgres"])
def workflows(request: pytest.FixtureRequest, released: Path) -> Iterator[tuple[str, Tessera]]:
    """The store with workflows, reached in each way that brings it to this version."""
    way, url = request.param, str(released / "copy.db")
    if way == "store":
        url = str(released / "workflows.db")
    elif way == "backup":
        command("restore", released / "workflows-backup.db", "--store", url)
    else:
        if way == "new export":
            command(
                "export",
                "--blobs",
                "--output",
                released / "export.jsonl",
                "--store",
                released / "workflows.db",
            )
        elif way == "export to postgres":
            url = request.getfixturevalue("dsn")
        command("import", released / "export.jsonl", "--store", url)
    with tessera.open(url) as store:
        assert store.verify().findings == []
        yield way, store
        assert store.verify().findings == []


def claimed(store: Tessera, kind: str) -> Lease:
    lease = store.claim("flow", "now", kinds=[kind], handover=True)
    assert lease is not None
    return lease


def test_workflows_continue(workflows: tuple[str, Tessera]) -> None:
    way, store = workflows
    assert [(one.kind, one.text) for one in store.instructions("flow")] == [
        (None, "Be brief."),
        ("sum", "Add them up."),
    ]
    assert [(one.version, one.value) for one in store.record_history("facts", "fact-1").versions] == [
        (3, "version 3")
    ]
    assert store.put_record("facts", "fact-1", 4, 3).version == 4
    assert len(store.list_records("facts").records) == 9
    assert store.costs("flow", "2000-01-01T00:00:00Z").total_usd == 9 * 0.25
    assert store.get_blob(store.task("picture").brief["blob"]) == b"A picture."
    assert [one.task_id for one in store.claim_batch("flow", "now", 3, ["wide", "narrow", "shared"])] == [
        "wide",
        "shared",
    ]
    assert store.submit("left", 1, None, "left-key").replayed
    if not way.startswith("export"):  # format 1 has nothing that retention removed
        assert all(store.submit(one, 1, None, f"{one}-key").replayed for one in ("removed", "emptied"))

    retried = claimed(store, "retried")
    assert store.enqueue(queue="flow", kind="k", brief={}, unique_key="retried") == retried.task_id
    assert (retried.handover.checkpoint, retried.handover.notes[0].text) == ({"page": 3}, "Mind the gap.")
    assert retried.handover.questions[0].answer == 7

    # The release stored no dependencies for successors. The one of `total` is ready, that of `sum` is dead.
    store.requeue("sum")
    for task_id in ("total", "sum"):
        lease = claimed(store, task_id)
        assert lease.task_id == store.task(task_id, follow=True).task_id
        assert [one.output for one in lease.dependencies] == [1, 2]

    # The release gave the parent's successor no children, so its own successor splits again.
    assert store.requeue("parent") == (parent := claimed(store, "parent")).task_id
    assert (parent.children, len(store.task("parent").children)) == ([], 2)


def test_an_export_imports_completely(released: Path, store: Tessera) -> None:
    lines = released_lines(released)
    assert store.import_lines(lines).passed_over == {}
    exported = list(store.export(blobs=True))
    before, after = (sorted(some[1:-1], key=lambda one: one["type"] == "blob") for some in (lines, exported))
    for then, now in zip(before, after, strict=True):
        if then["type"] == "queue":
            now["instructions"] = [{"kind": one["kind"], "text": one["text"]} for one in now["instructions"]]
        assert {name: now[name] for name in then} == then


def test_a_released_client_gets_the_entries_that_it_got_before(released: Path) -> None:
    """It does not ask for a format, and its import rejects any field or entry type that it does not know."""
    with tessera.open(str(released / "workflows.db")) as store:
        entries = [
            one for what in ("tasks", "notes", "records") for one in store.export_entries(what).entries
        ]
        first = store.export_entries(limit=1)
    assert entries == [one for one in released_lines(released)[1:-1] if one["type"] not in ("queue", "blob")]
    assert first.next == first.entries[0]["task_id"]


def relocate(released: Path) -> None:
    """Replace the directory in which the data was created, which worktrees and checkpoints name."""
    old, project = (released / "folder.txt").read_text(), released / "project"
    for path in (*project.glob(".git/worktrees/*/gitdir"), *project.glob(".tessera/**/.git")):
        path.write_text(path.read_text().replace(old, str(released)))
    with closing(raw_sql.connect(str(project / "tessera.db"))) as connection:
        connection.execute("update progress set checkpoint = replace(checkpoint, ?, ?)", (old, str(released)))


def test_a_stopped_swarm_continues(released: Path) -> None:
    """Conversations resume in their worktrees, every branch lands once, and the task list is not repeated."""
    relocate(released)
    project, agent = released / "project", released / "bin" / "scripted-agent"
    agent.parent.mkdir()
    agent.write_text(f"#!/bin/sh\nexec {AGENT}\n")
    agent.chmod(0o755)
    env = {name: value for name, value in os.environ.items() if name != "TESSERA_STORE"} | IDENTITY
    env |= {
        "PATH": f"{agent.parent}:{env['PATH']}",
        "SCRIPTED_SESSIONS": str(released / "sessions"),
        "TESSERA_PORT": "0",
    }

    def run(*words: str) -> str:
        ran = subprocess.run(
            words, cwd=project, env=env, capture_output=True, text=True, timeout=180, check=False
        )
        assert ran.returncode == 0, ran.stderr
        return ran.stdout

    with tessera.open(str(project / "tessera.db")) as store:
        store.resume("asking", "allow")
        store.resume_queue("tasks.landing")
        run(*TESSERA, "up", "../tasks.md", "--drain")
        assert store.counts().queues["tasks"].done == 4
        assert store.results("cut-off")[0].output["branch"] == "tessera/cut-off/1"
        assert store.verify().findings == []
    files = run("git", "ls-tree", "--name-only", "main").split()
    assert files == ["README", "after.txt", "allowed.txt", "before.txt", "finished.txt", "landed.txt"]
    assert len(run("git", "log", "--merges", "--format=%s", "main").splitlines()) == 4
    assert list(project.glob(".tessera/worktrees/*")) == []
