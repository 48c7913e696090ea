"""Workflows, exports and a stopped team that a released version has written. `make.sh` creates the data.

TESSERA_LONG=1 also runs the slow tests on the current version's data.
"""

from __future__ import annotations

import json
import os
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner

import tessera
from tessera import Tessera
from tessera.cli.main import main
from tessera.models import Lease
from tessera.team.agents.launching.programs import TESSERA
from tessera.testing import World
from tests.support.team.fixtures import fork_python  # noqa: F401
from tests.support.team.project import AGENT, IDENTITY
from tests.system.released.fixtures import VERSIONS, load_dump, relocate, since, thorough

pytestmark = [pytest.mark.empty_database, pytest.mark.costly]


BEFORE_0_3 = "a2634aa"
# The fixtures of these two releases have no workflows, export or team.
LATER = [version for version in VERSIONS if version not in ("eda9bea", "b0bfd7b")]


def is_before_0_3(released: Path) -> bool:
    return BEFORE_0_3 in (released / "folder.txt").read_text()


def command(*args: str | Path) -> None:
    result = CliRunner().invoke(main, [str(word) for word in args], catch_exceptions=False)
    assert result.exit_code == 0, result.output


def released_lines(released: Path) -> list[dict[str, Any]]:
    return [json.loads(line) for line in (released / "export.jsonl").read_bytes().splitlines()]


@pytest.fixture
def workflows(request: pytest.FixtureRequest, released: Path) -> Iterator[tuple[str, Tessera]]:
    """The store with workflows: opened directly, restored from a backup, or imported from an export."""
    source, url = request.param, str(released / "copy.db")
    if source == "store":
        url = str(released / "workflows.db")
    elif source == "postgres":
        url = load_dump(released / "workflows.sql", request.getfixturevalue("dsn"))
    elif source == "backup":
        command("restore", released / "workflows-backup.db", "--store", url)
    else:
        if source == "new export":
            command(
                "export",
                "--blobs",
                "--output",
                released / "export.jsonl",
                "--store",
                released / "workflows.db",
            )
        elif source == "export to postgres":
            url = request.getfixturevalue("dsn")
        command("import", released / "export.jsonl", "--store", url)
    with tessera.open(url) as store:
        assert store.verify().findings == []
        yield source, store
        assert store.verify().findings == []


def claimed(store: Tessera, kind: str) -> Lease:
    lease = store.claim("flow", "now", kinds=[kind], handover=True)
    assert lease is not None
    return lease


@pytest.mark.parametrize(
    ("released", "workflows"),
    [(version, source) for version in LATER for source in ("store", "backup", "export")]
    + [
        (version, source)
        for version in thorough(LATER)
        for source in ("postgres", "new export", "export to postgres")
    ],
    indirect=True,
)
def test_workflows_continue(workflows: tuple[str, Tessera], released: Path) -> None:
    source, store = workflows
    assert [(item.kind, item.text) for item in store.instructions("flow")] == [
        (None, "Be brief."),
        ("sum", "Add them up."),
    ]
    assert [(item.version, item.value) for item in store.record_history("facts", "fact-1").versions] == [
        (3, "version 3")
    ]
    assert store.put_record("facts", "fact-1", 4, 3).version == 4
    assert len(store.list_records("facts").records) == 9
    assert store.costs("flow", "2000-01-01T00:00:00Z").total_usd == 9 * 0.25
    assert store.get_blob(store.task("picture").brief["blob"]) == b"A picture."
    assert [item.task_id for item in store.claim_batch("flow", "now", 3, ["wide", "narrow", "shared"])] == [
        "wide",
        "shared",
    ]
    assert store.submit("left", 1, None, "left-key").replayed
    # Export format 1 omits what retention removed.
    if not (source.startswith("export") and is_before_0_3(released)):
        assert all(store.submit(item, 1, None, f"{item}-key").replayed for item in ("removed", "emptied"))

    retried = claimed(store, "retried")
    assert store.enqueue(queue="flow", kind="k", brief={}, unique_key="retried") == retried.task_id
    assert (retried.handover.checkpoint, retried.handover.notes[0].text) == ({"page": 3}, "Mind the gap.")
    assert retried.handover.questions[0].answer == 7

    # Before 0.3.0, successors had no stored dependencies. That of `total` is ready, and that of `sum` dead.
    store.requeue("sum")
    for task_id in ("total", "sum"):
        lease = claimed(store, task_id)
        assert lease.task_id == store.task(task_id, follow=True).task_id
        assert [item.output for item in lease.dependencies] == [1, 2]

    # Before 0.3.0, the parent's successor got no children, so its own successor splits again.
    assert store.requeue("parent") == (parent := claimed(store, "parent")).task_id
    assert [child.output for child in parent.children] == ([] if is_before_0_3(released) else [1, 2])
    assert len(store.task("parent").children) == 2


@pytest.mark.parametrize("released", since("0.6.0"), indirect=True)
@pytest.mark.parametrize("workflows", ["store", "backup", "export", "postgres"], indirect=True)
def test_turns_and_erasures_are_kept(workflows: tuple[str, Tessera]) -> None:
    _, store = workflows
    assert store.define_queue("tenants").turns_by == "tenant"
    assert store.claim("tenants", "now").task_id == "kept"
    with pytest.raises(tessera.errors.NotFound, match="erased"):
        store.task("forgotten")


@pytest.mark.parametrize("released", since("0.9.0"), indirect=True)
@pytest.mark.parametrize("workflows", ["store", "backup", "export", "postgres"], indirect=True)
def test_needs_sheets_and_unpriced_tokens_are_kept(workflows: tuple[str, Tessera], released: Path) -> None:
    _, store = workflows
    assert store.claim("ordered", "now", kinds=["needing", "following", "unpriced"]) is None
    assert store.workflow_cost("unpriced").budget.unpriced_tokens == 2_500_000
    retry = store.claim("ordered", "now", kinds=["base"])
    store.submit(retry.task_id, retry.fencing_token, 1, "retry")
    assert len(store.claim_batch("ordered", "now", 3, ["needing", "following"])) == 2

    assert len(store.search("wombat").hits) == 1
    (released / "sheet.csv").write_text("Prompt,Remark\none,new\ntwo,new\n")
    with tessera.open(released / "rows.db") as copy:
        copy.import_lines(store.export())
        command(
            "enqueue",
            "rows",
            "--file",
            released / "sheet.csv",
            "--column",
            "Prompt",
            "--store",
            released / "rows.db",
        )
        assert sorted(task.state for task in copy.tasks(queue="rows")) == ["done", "ready"]


@pytest.mark.parametrize("released", since("0.9.0"), indirect=True)
def test_a_cancelled_task_keeps_its_lock(released: Path) -> None:
    before_its_lease_ends = World(now_us=0).runtime()  # a store's clock does not run backwards
    with tessera.open(released / "workflows.db", runtime=before_its_lease_ends) as store:
        assert store.claim("ordered", "now", kinds=["locked-out"]) is None
        with pytest.raises(tessera.errors.StaleLease):  # it still shows that the worker has stopped
            store.release("holder", 1)
        assert store.claim("ordered", "now", kinds=["locked-out"]).task_id == "locked-out"


@pytest.mark.parametrize("released", LATER, indirect=True)
def test_an_export_imports_completely(released: Path, store: Tessera) -> None:
    lines = released_lines(released)
    assert store.import_lines(lines).passed_over == {}
    exported = list(store.export(blobs=True))
    before, after = (
        sorted(export[1:-1], key=lambda entry: entry["type"] == "blob") for export in (lines, exported)
    )
    for then, now in zip(before, after, strict=True):
        if then["type"] == "queue" and is_before_0_3(released):
            now["instructions"] = [
                {"kind": entry["kind"], "text": entry["text"]} for entry in now["instructions"]
            ]
        assert {name: now[name] for name in then} == then


@pytest.mark.parametrize("released", LATER, indirect=True)
def test_a_stopped_team_continues(released: Path) -> None:
    """Conversations resume in their worktrees, every branch lands once, and the task list is not repeated."""
    relocate(released)
    is_old = is_before_0_3(released)
    project, agent = released / "project", released / "bin" / "scripted-agent"
    agent.parent.mkdir()
    agent.write_text(f"#!/bin/sh\nexec {AGENT}\n")
    agent.chmod(0o755)
    env = {name: value for name, value in os.environ.items() if name != "TESSERA_STORE"} | IDENTITY
    env |= {
        "PATH": f"{agent.parent}:{env['PATH']}",
        "SCRIPTED_SESSIONS": str(released / "sessions"),
        "TESSERA_PORT": "0",
        "XDG_STATE_HOME": str(released / "xdg-state"),
    }

    def run(*args: str) -> str:
        process = subprocess.run(
            args, cwd=project, env=env, capture_output=True, text=True, timeout=180, check=False
        )
        assert process.returncode == 0, process.stderr
        return process.stdout

    with (project / "swarm.toml").open("a") as settings:
        settings.write("\n[review]\nby_default = false\n")  # the scripted agent gives no verdict
        if is_old:  # there was no sandbox, and the scripted agent needs the test's files
            settings.write("\n[sandbox]\nenabled = false\n")
    with tessera.open(str(project / "tessera.db")) as store:
        store.resume("asking", "allow")
        store.resume_queue("tasks.landing")
        run(*TESSERA, "up", "../tasks.md" if is_old else "tasks.md", "--drain", "--keep-settings")
        assert [each.change.ending for each in store.code_changes().changes] == ["landed"] * 4
        assert store.results("cut-off")[0].output["branch"] == "tessera/cut-off/1"
        assert store.verify().findings == []
    files = run("git", "ls-tree", "--name-only", "main").split()
    assert files == ["README", "after.txt", "allowed.txt", "before.txt", "finished.txt", "landed.txt"]
    assert run("git", "rev-list", "--count", "--first-parent", "main") == "5\n"
    assert run("git", "rev-list", "--count", "--merges", "main") == ("4\n" if is_old else "0\n")
    assert list(project.glob(".tessera/worktrees/*")) == []
    assert [path.name for path in released.glob("xdg-state/tessera/repositories/*/worktrees/*")] in (
        [],
        ["landing"],
    )
    assert len(run("git", "worktree", "list").splitlines()) == 1
    assert (project / "tessera.db").is_symlink() != is_old
