"""The merge queue repeats no check needlessly, abandons outdated ones, and runs one at a time."""

from __future__ import annotations

from pathlib import Path

import pytest

from tessera.landing.gates.findings import Rule
from tessera.landing.merging import destinations
from tessera.repository.config import Workspace
from tests.landing.gate_questions import MATCHES
from tests.support.team.landings import (
    RecordedCheck,
    SharedRemote,
    files,
    finish,
    independent,
    land,
    lander,
    outcome,
    problem,
)
from tests.support.team.project import Project
from tests.system.agents.waiting import until

pytestmark = pytest.mark.costly


@pytest.fixture(autouse=True)
def short_waits(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("LOCAL_POLL_SECONDS", "REMOTE_POLL_SECONDS", "QUIET_SECONDS_MAX"):
        monkeypatch.setattr(destinations, name, 0.1)


def wait_for(file: Path) -> str:
    """Return a shell command that waits until `file` exists."""
    return f"until test -e {file}; do sleep 0.05; done"


@pytest.mark.parametrize(("names", "runs"), [(("good", "broken"), 3), (("broken", "good"), 4)])
def test_a_good_branch_shows_that_the_target_works(
    project: Project, tmp_path: Path, names: tuple[str, ...], runs: int
) -> None:
    check = RecordedCheck(tmp_path, "test ! -e broken")
    finish(project, {name: {name: "text"} for name in names})

    land(project, check=check.command)

    assert (files(project), check.runs) == ({"good"}, runs)
    assert outcome(project, "broken")["sent_back"]


def test_an_earlier_pass_of_the_target_hides_no_outage(project: Project, tmp_path: Path) -> None:
    finish(project, independent(2))

    land(project, check=f"mkdir {tmp_path}/once", batch=1)

    assert "even without this branch" in problem(project, "t001")


def test_a_reworded_target_needs_no_second_check(project: Project, tmp_path: Path) -> None:
    check = RecordedCheck(tmp_path, wait_for(tmp_path / "continue"))
    finish(project, independent(1))
    project.commit("mine", "text")

    with lander(project, check=check.command):
        until(lambda: check.runs, "the check to start")
        project.git("commit", "--amend", "--only", "-m", "Reworded")
        (tmp_path / "continue").touch()
        until(lambda: project.outputs("t000"), "the branch to land")

    assert (files(project), check.runs) == ({"mine", "t000.txt"}, 1)
    assert "Reworded" in project.git("log", "main")


def test_files_that_have_landed_need_no_preflight(project: Project, tmp_path: Path) -> None:
    check = RecordedCheck(tmp_path)
    finish(project, independent(1))
    land(project, check=check.command)
    project.git("commit", "--amend", "--only", "-m", "Reworded")
    project.task("b")
    project.write_config({"command": "touch b"}, landing={"check": check.command})

    assert "preflight: skipped" in project.run("up", "--drain")
    assert check.runs == 2


@pytest.mark.parametrize("push", [None, "origin"])
def test_an_outdated_check_is_abandoned(project: Project, tmp_path: Path, push: str | None) -> None:
    commit = SharedRemote(project, tmp_path).push if push else project.commit
    check = RecordedCheck(tmp_path, wait_for(Path("last")))
    finish(project, independent(1))

    with lander(
        project, check=f"{check.command} && {wait_for(tmp_path / 'continue')}", push=push
    ) as messages:
        until(lambda: check.runs == 1, "the first check")
        commit("first", "text")
        until(lambda: check.runs == 2, "the second check")
        commit("last", "text")
        (tmp_path / "continue").touch()
        until(lambda: project.outputs("t000"), "the branch to land")

    assert (files(project), check.runs) == ({"first", "last", "t000.txt"}, 3)
    assert "nothing can land while main changes faster than the check runs" in "".join(messages)


def test_a_comparison_of_tests_shares_no_installation_with_another_check(
    project: Project, tmp_path: Path
) -> None:
    """Setup installs into a shared directory. The first check leaves time for another setup to interfere."""
    project.commit("value", "1")
    project.commit("value.expected", "1")
    log = tmp_path / "phases"
    workspace = Workspace(
        setup=f"cp value value.expected {tmp_path}; echo setup >> {log}", teardown=f"echo teardown >> {log}"
    )
    pause = f"for _ in $(seq 30); do test $(grep -c setup {log}) = 1 || break; sleep 0.1; done"
    check = f"{pause}; echo check >> {log}; cd {tmp_path}; {MATCHES}"
    finish(project, {"loose": {"value": "2", "value.expected": "."}, "broken": {"value": "3"}})

    land(project, workspace=workspace, check=check, gates=True)

    phases = log.read_text().split()
    assert phases == ["setup", "check", "teardown"] * phases.count("setup")
    assert project.git("show", "main:value") == "1"
    assert outcome(project, "broken")["sent_back"]
    assert Rule.WEAKENED in outcome(project, "loose")["why"]
    assert project.worktrees() == []
