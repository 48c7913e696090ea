"""`tessera up --dry-run`, and the files that it accepts."""

from __future__ import annotations

import os
import pty
import subprocess
import sys
from pathlib import Path

import pytest
from click.testing import CliRunner

import tessera
from tessera.cli.main import main
from tessera.cli.workers import plan_files
from tessera.core.errors import InvalidRequest
from tessera.plans import importer, preview, storing, tasks

PLAN = "# Café\n\n- [x] Open\n- [ ] Menu\n  - [ ] Soup alone=path:soup\n- [ ] Sign\n"


def test_dry_run_needs_nothing_but_uses_a_store(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("TESSERA_STORE", raising=False)
    Path("plan.md").write_text(PLAN)
    assert CliRunner().invoke(main, ["up", "plan.md", "--dry-run", "--sequential"]).output.splitlines() == [
        "Café",
        "  - Open  (line 3; skipped: done)",
        "  #2 Menu  (line 4; after #1)",
        "    #1 Soup  (line 5; alone=path:soup)",
        "  #3 Sign  (line 6; after #2)",
        "tasks from plan.md (checklist): 3 new, 0 already done, 1 skipped",
    ]
    assert os.listdir() == ["plan.md"]

    with tessera.open("tessera.db") as store:
        store.define_queue("tasks")
        plan = importer.read_plan(Path("plan.md"))
        storing.store(store, plan, tasks.of(plan, "tasks")[:1], "tasks")
        lease = store.claim("tasks", worker="w")
        assert lease
        assert "Plan: " in lease.brief["do"]
        store.submit(lease.task_id, lease.fencing_token, {}, "first")
        output = CliRunner().invoke(main, ["up", "plan.md", "--dry-run"]).output
        assert "Soup  (line 5; already done;" in output
        assert "2 new, 1 already done, 1 skipped" in output
        assert len(store.tasks("tasks").tasks) == 1

    Path("plan.md").write_text("- [x] Open\n")
    assert "No item is open: 1 done" in CliRunner().invoke(main, ["up", "plan.md", "--dry-run"]).output


@pytest.mark.parametrize(("encoding", "end"), [("utf-8-sig", "\r\n"), ("utf-16", "\r"), ("cp1252", "\n")])
def test_encodings_and_line_ends(tmp_path: Path, encoding: str, end: str) -> None:
    (path := tmp_path / "plan.md").write_bytes(PLAN.replace("\n", end).encode(encoding))
    assert importer.read_plan(path, encoding=None if encoding.startswith("utf") else encoding).text == PLAN


def test_pasted_text() -> None:
    plan = importer.parse_plan("-\xa0[\xa0]\xa0Menu\n- [ ] Soup\n\n\x1b[32m- [ ] Sign\x1b[0m\n", "plan.md")
    assert [item.title for item in plan.items][:2] == ["Menu", "Soup"]
    assert any("plan.md:4: Terminal color codes" in warning for warning in preview.warnings(plan))


def test_unreadable_plans_are_refused(tmp_path: Path) -> None:
    with pytest.raises(InvalidRequest, match="has no Markdown files"):
        importer.read_plan(tmp_path)
    with pytest.raises(InvalidRequest, match="larger than 16 MiB"):
        importer.read_plan(Path("/dev/zero"))  # like a pipe, it has no size and does not end
    with pytest.raises(InvalidRequest, match="more than 200,000 lines"):
        importer.parse_plan("a\n" * 200_001, "plan.txt")
    (path := tmp_path / "plan.md").write_bytes(PLAN.encode("cp1252"))
    with pytest.raises(InvalidRequest, match="not UTF-8 in line 1"):
        importer.read_plan(path)
    with pytest.raises(InvalidRequest, match=r"not a known format\. Use one of: "):
        importer.read_plan(path, "novel")
    with pytest.raises(InvalidRequest, match="is not a text encoding"):
        importer.read_plan(path, encoding="hex")


@pytest.mark.costly
def test_a_terminal_is_asked_for_the_reading(tmp_path: Path) -> None:
    (tmp_path / "plan.md").write_text("## Task 1\n## Task 2\n## Also\n- [ ] Sand\n")
    keyboard, terminal = pty.openpty()
    os.write(keyboard, b"9\n2\n")
    command = [sys.executable, "-m", "tessera", "up", "plan.md", "--dry-run"]
    output = subprocess.check_output(command, cwd=tmp_path, stdin=terminal, stderr=terminal, timeout=500)
    shown = os.read(keyboard, 4096).decode()
    os.close(keyboard)
    os.close(terminal)
    assert "1. --format task-headings: 2 tasks in order (Task 1; Task 2)" in shown
    assert "To skip this question next time, pass --format checklist" in shown
    assert b"#1 Sand" in output


def test_settings_are_checked_before_the_first_commit(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    subprocess.run(["git", "init", "--quiet"], check=True)
    Path("swarm.toml").write_text('colour = 1\n[[agents]]\ncommand = "true"\n')
    with pytest.raises(InvalidRequest, match="colour"):
        plan_files.surroundings("tessera.db")
