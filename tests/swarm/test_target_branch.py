"""Work keeps its target branch when the user renames that branch or checks out another one."""

from __future__ import annotations

import pytest

from tessera.swarm.supervisor import up
from tests.swarm.cli_runner import InProcess
from tests.swarm.project import Project
from tests.swarm.shell_swarm import Swarm

AGENT = {"command": "true"}


def test_a_missing_target_blocks_tasks_and_landings(project: Project, swarm: Swarm) -> None:
    """A worker that `tessera up` restarts neither exits nor recreates the branch."""
    swarm.sections["is_supervised"] = True
    swarm.task("a", "touch a.txt")
    for step in (lambda: swarm.work({"into": "main"}), lambda: swarm.land(into="main")):
        project.git("branch", "--move", "main", "trunk")
        step()
        assert "the target branch main no longer exists" in swarm.problem()
        project.git("branch", "--move", "trunk", "main")
        step()
    assert project.files() == ["README", "a.txt"]


def test_up_summarizes_without_its_target(
    project: Project, cli: InProcess, monkeypatch: pytest.MonkeyPatch
) -> None:
    project.write_config(AGENT, landing={"preflight": "skip"})
    monkeypatch.setattr(up, "stop_all", lambda _: project.git("branch", "--move", "main", "trunk"))
    assert cli.run("up", "--drain").endswith("fixes: no tasks\n")
