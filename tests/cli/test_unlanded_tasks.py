"""What `cancel`, `retry` and `up` report about a change whose agent has finished."""

from __future__ import annotations

from pathlib import Path

import pytest

from tessera.changes.change import Ending
from tessera.changes.events import Merged, Stopped
from tessera.changes.stored import Landed
from tessera.library import Tessera
from tessera.plans import importer, storing, tasks
from tessera.queue import cancel
from tests.cli.conftest import Cli
from tests.support.team_store import SampleTeam


@pytest.fixture
def team(store: Tessera) -> SampleTeam:
    return SampleTeam(store, "tasks")


@pytest.fixture
def task_id(team: SampleTeam, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> str:
    """The id of a plan's task that the merge worker holds."""
    monkeypatch.chdir(tmp_path)
    Path("plan.md").write_text("- [ ] Job\n")
    (task,) = planned = tasks.of(plan := importer.read_plan(Path("plan.md")), "tasks")
    storing.store(team.store, plan, planned, "tasks")
    return team.finish(team.start(task.task_id))


def test_cancel_stops_the_landing_and_retry_resumes_it(any_cli: Cli, store: Tessera, task_id: str) -> None:
    for _ in range(2):  # the change keeps its id
        any_cli("cancel", task_id, "unwanted")
        assert store.code_change(task_id).task.state == "cancelled"
        assert "1 cancelled earlier" in any_cli("up", "plan.md", "--dry-run").stdout

        any_cli("retry", task_id)
        found = store.code_change(task_id)
        assert (found.task.state, found.change.phase) == ("ready", "landing")


@pytest.mark.parametrize("command", [["cancel"], ["tasks", "cancel"]])
def test_cancel_warns_if_the_work_may_have_landed(
    cli: Cli, store: Tessera, task_id: str, command: list[str]
) -> None:
    move = {"task_id": task_id, "attempt": 2, "commit": "abcd"}
    store.heartbeat(task_id, 2, checkpoint={cancel.KEY: move})
    assert "too late" in cli(*command, task_id, code=1).output
    store.release(task_id, 2)

    for _ in range(2):
        assert "--contains abcd" in " ".join(cli(*command, task_id, code=1).output.split())
    assert store.task(task_id).state == "cancelled"


def test_logs_shows_the_state_of_the_change(cli: Cli, team: SampleTeam, task_id: str) -> None:
    assert cli("logs", task_id).stdout.startswith("Job (checking, queue tasks)")
    team.fail(task_id, "no")
    assert cli("logs", task_id).stdout.startswith("Job (failed, queue tasks)")


def test_a_rejected_task_is_redone_by_rewording_it(cli: Cli, team: SampleTeam, task_id: str) -> None:
    team.report(task_id, Stopped(Ending.REJECTED, "Ann rejected it."))
    preview = cli("up", "plan.md", "--dry-run").stdout
    assert "0 already done, 1 rejected earlier" in preview
    assert f"tessera retry {task_id} -m" in preview

    Path("plan.md").write_text("- [ ] Job, done properly\n")
    assert "1 new" in cli("up", "plan.md", "--dry-run").stdout


def test_a_dropped_attempt_is_not_retried(cli: Cli, team: SampleTeam, task_id: str) -> None:
    team.report(task_id, Stopped(Ending.DROPPED, "Another was picked."))
    for words in (["retry"], ["tasks", "requeue"], ["requeue"], ["retry", "-m", "Again."]):
        cli(*words, task_id, code=1)
    assert team.store.code_change(task_id).task_ids == [task_id]


def test_a_landed_task_can_only_be_redone(cli: Cli, team: SampleTeam, task_id: str) -> None:
    team.report(task_id, Merged(Landed("abc", "main", "b")))
    assert cli("cancel", task_id, "late", code=1).stderr.endswith(
        "already done, and has landed as commit abc\n"
    )
    assert f"tessera retry {task_id} -m" in cli("retry", task_id, code=1).stderr
    assert "1 already done" in cli("up", "plan.md", "--dry-run").stdout
