"""What `cancel`, `retry` and `up` report about a task that is done, but whose branch has not landed."""

from __future__ import annotations

import shlex
from pathlib import Path
from typing import Any

import pytest

from tessera.landing.lifecycle import team_tasks
from tessera.library import Tessera
from tessera.plans import importer, storing, tasks
from tests.cli.conftest import Cli


def finish(store: Tessera, queue: str, output: Any) -> None:
    lease = store.claim(queue, "w")
    store.submit(lease.task_id, lease.fencing_token, output, lease.task_id)


def suggestion(text: str) -> list[str]:
    return shlex.split(text.rpartition(": tessera ")[2])


@pytest.fixture
def task_id(store: Tessera, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> str:
    """The id of a plan's task that is done and waits to land."""
    monkeypatch.chdir(tmp_path)
    Path("plan.md").write_text("- [ ] Job\n")
    store.define_queue("tasks")
    team_tasks.define_queue_for(store, "tasks")
    (task,) = planned = tasks.of(plan := importer.read_plan(Path("plan.md")), "tasks")
    storing.store(store, plan, planned, "tasks")
    team_tasks.enqueue_landing(store, "tasks", task.task_id, "Job", ())
    finish(store, "tasks", {})
    return task.task_id


def test_cancel_stops_the_landing_and_retry_resumes_it(any_cli: Cli, store: Tessera, task_id: str) -> None:
    any_cli("cancel", task_id, "unwanted")
    assert store.task(f"land:{task_id}").state == "cancelled"
    assert f"tessera retry {task_id}" in any_cli("up", "plan.md", "--dry-run").stdout

    any_cli("retry", task_id)
    assert store.task(f"land:{task_id}", follow=True).state == "ready"


def test_logs_shows_the_state_of_the_change(cli: Cli, store: Tessera, task_id: str) -> None:
    assert cli("logs", task_id).stdout.startswith("Job (checking, queue tasks)")
    lease = store.claim("tasks.landing", "w")
    store.submit(lease.task_id, lease.fencing_token, None, "last", ok=False, error="no", retry=False)
    assert cli("logs", task_id).stdout.startswith("Job (failed, queue tasks)")


def test_a_rejected_task_is_redone_by_rewording_it(cli: Cli, store: Tessera, task_id: str) -> None:
    finish(store, "tasks.landing", {"branch": "b", "why": "Ann rejected it.", "landed": None})
    for name in (task_id, f"land:{task_id}"):
        assert '-m "COMMENT"' in cli("retry", name, code=1).stderr
    assert cli("retry", task_id, "--json", code=1).stderr == ""
    preview = cli("up", "plan.md", "--dry-run").stdout
    assert "0 already done, 1 rejected earlier" in preview
    assert f"tessera retry {task_id} -m" in preview

    Path("plan.md").write_text("- [ ] Job, done properly\n")
    assert "1 new" in cli("up", "plan.md", "--dry-run").stdout


def test_a_landed_task_can_only_be_redone(cli: Cli, store: Tessera, task_id: str) -> None:
    finish(store, "tasks.landing", {"landed": "abc", "into": "main", "branch": "b"})
    assert cli("cancel", task_id, "late", code=1).stderr.endswith(
        "already done, and has landed as commit abc\n"
    )
    assert f"tessera retry {task_id} -m" in cli("retry", task_id, code=1).stderr
    assert "1 already done" in cli("up", "plan.md", "--dry-run").stdout
