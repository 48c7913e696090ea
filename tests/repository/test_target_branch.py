"""Work keeps its target branch when the user renames that branch or checks out another one."""

from __future__ import annotations

import sys

import pytest

from tessera.team.supervisor import supervisor, up
from tests.support.team.cli_runner import InProcess
from tests.support.team.project import Project
from tests.support.team.shell_workers import Workers

pytestmark = pytest.mark.costly


AGENT = {"command": "true"}


def test_a_missing_target_blocks_tasks_and_landings(project: Project, workers: Workers) -> None:
    """A worker that `tessera up` restarts neither exits nor recreates the branch."""
    workers.sections["is_supervised"] = True
    workers.task("a", "touch a.txt")
    for step in (lambda: workers.work({"into": "main"}), lambda: workers.land(into="main")):
        project.git("branch", "--move", "main", "trunk")
        step()
        assert "the target branch main no longer exists" in workers.problem()
        project.git("branch", "--move", "trunk", "main")
        step()
    assert project.files() == ["README", "a.txt"]


def test_up_summarizes_without_its_target(
    project: Project, cli: InProcess, monkeypatch: pytest.MonkeyPatch
) -> None:
    project.write_config(AGENT, landing={"preflight": "skip"})
    monkeypatch.setattr(supervisor, "stop_all", lambda _: project.git("branch", "--move", "main", "trunk"))
    assert cli.run("up", "--drain").endswith("fixes: no tasks\n")


@pytest.fixture
def stops_early(monkeypatch: pytest.MonkeyPatch) -> None:
    """Make `tessera up` stop before it starts a worker, so that its tasks stay unfinished."""
    monkeypatch.setattr(up.ForegroundSupervisor, "_step", lambda _: supervisor.Ending.NO_WORK)


@pytest.mark.usefixtures("stops_early")
@pytest.mark.parametrize("work", ["queued", "landing", "retried landing"])
def test_unfinished_work_keeps_its_target(
    project: Project, cli: InProcess, workers: Workers, work: str
) -> None:
    project.write_config(AGENT, landing={"preflight": "skip"})
    workers.task("a", "touch a.txt")
    if work != "queued":
        workers.work()
    if work == "retried landing":
        project.store.cancel("a", "Later.")
    cli.run("up")
    if work == "retried landing":
        project.store.requeue_tasks(["a"])
    project.git("switch", "--quiet", "--create", "private")
    for _ in range(2):
        assert "git switch main" in cli.run("up", code=1)

    project.write_config(AGENT, landing={"preflight": "skip", "into": "private"})
    assert "branches land in private" in cli.run("up")


@pytest.mark.usefixtures("stops_early")
def test_new_work_and_a_renamed_target_follow_the_checkout(project: Project, cli: InProcess) -> None:
    project.write_config(AGENT, landing={"preflight": "skip"})
    cli.run("up")
    project.git("switch", "--quiet", "--create", "feature")
    project.task("a")
    assert "branches land in feature" in cli.run("up")
    project.git("branch", "--move", "feature", "renamed")
    assert "branches land in renamed" in cli.run("up")


@pytest.mark.usefixtures("stops_early")
def test_the_target_is_remembered_after_a_crash(
    project: Project, cli: InProcess, monkeypatch: pytest.MonkeyPatch
) -> None:
    project.write_config(AGENT, landing={"preflight": "skip"})
    monkeypatch.setattr(supervisor, "stop_all", lambda _: sys.exit(9))
    cli.run("up", code=9)
    project.task("a")
    project.git("switch", "--quiet", "--create", "private")
    assert "git switch main" in cli.run("up", code=1)
