"""Agents, reviews and landings continue after a pause. See also `tests/system/simulation/test_pauses.py`."""

from __future__ import annotations

import signal
from contextlib import closing
from dataclasses import replace
from pathlib import Path

import apsw
import psutil
import pytest

import tessera
from tessera.core.limits import SECOND_US
from tessera.core.runtime import real_runtime
from tessera.core.timestamps import instant_us
from tessera.repository.config import Agents
from tessera.team.agents import attempts
from tessera.team.supervisor.supervisor import define_queues
from tests.support.team.in_process import draining
from tests.support.team.project import AGENT, Project
from tests.support.team.terminal_job import shell_in
from tests.support.waiting import until

pytestmark = pytest.mark.costly


@pytest.fixture
def flags(project: Project) -> Path:
    """The directory of the files for which the scripted agent waits."""
    return Path(project.env["SCRIPTED_SESSIONS"])


def later(project: Project, task_id: str) -> tessera.Tessera:
    """Open the store at a time after a task's lease. The store's clock then stays ahead for all processes."""
    now_us = instant_us(project.store.task(task_id).expires_at) + 8 * 3_600 * SECOND_US
    return tessera.open(project.env["TESSERA_STORE"], runtime=replace(real_runtime(), now_us=lambda: now_us))


def test_each_stage_continues_after_a_night(project: Project, flags: Path) -> None:
    def stage(name: str) -> str:
        return f"echo run >> {flags}/{name}; until test -e {flags}/{name}.go; do sleep 0.05; done"

    project.env["SCRIPTED_STEPS"] = "\n".join(
        [
            "with scripted write a.txt one",
            f"with scripted sh {stage('agent')}",
            "with scripted say after the night",
            f"with large sh {stage('review')}",
            "with large verdict approve",
        ]
    )
    project.write_config(
        {"program": AGENT},
        landing={"check": f"test -e a.txt || exit 0; {stage('check')}", "batch": 1},
        review={"program": AGENT, "model": "large"},
    )
    project.task("t")
    with project.start("up", "--drain") as team_workers:
        for name in ("agent", "review", "check"):
            until((flags / name).exists)
            # The check began during the review, so its lease may not have been regained yet.
            until(lambda: project.store.task("t").state == "leased")
            with later(project, "t") as store:
                store.reap()
            (flags / f"{name}.go").touch()
        output = team_workers.communicate()[1]

    assert team_workers.returncode == 0, output
    assert project.files() == ["README", "a.txt"]
    assert [(flags / name).read_text() for name in ("agent", "review", "check")] == ["run\n"] * 3
    task = project.store.task("t")
    assert (task.attempts, task.failures) == (5, 0)  # two claims, and three that regain a lease
    entries = project.store.transcript("t").entries
    assert "after the night" in [entry.text for entry in entries]


@pytest.mark.parametrize("stays_stopped", [False, True])
def test_another_worker_takes_over(
    project: Project, flags: Path, monkeypatch: pytest.MonkeyPatch, stays_stopped: bool
) -> None:
    """It gets the edits, and also the conversation if the stale worker leaves the worktree."""
    monkeypatch.setattr(attempts, "VACATE_SECONDS_MAX", 0.2 if stays_stopped else 300)
    define_queues(project.store, ["fixes"])
    log = f"log {flags}/log"
    edit = "sh touch edit-$TESSERA_WORKER"
    project.task("t", log, edit, "await go", log)
    with project.start("work", "fixes", "--worker", "stale", "--once", "--agent", AGENT) as stale:
        until(lambda: project.worktrees() and (project.worktree_path("t+1") / "edit-stale").exists())
        stop_between_writes(project, stale.pid)
        with later(project, "t") as store:
            store.reap()
        with draining(project, Agents(program=AGENT)):
            until(lambda: project.store.task("t").worker == "w")
            if stays_stopped:
                until((project.worktree_path("t+2") / "edit-w").exists)
            stale.send_signal(signal.SIGCONT)
            stale.communicate()
            (flags / "go").touch()

    (output,) = project.outputs("t")
    assert "edit-stale" in output["files"]
    assert project.store.task("t").failures == 0
    assert len({*(flags / "log").read_text().splitlines()}) == (2 if stays_stopped else 1)


def stop_between_writes(project: Project, pid: int) -> None:
    process = psutil.Process(pid)
    with closing(apsw.Connection(project.env["TESSERA_STORE"])) as connection:
        connection.set_busy_timeout(300_000)
        connection.execute("begin immediate")
        process.suspend()
        until(lambda: process.status() == psutil.STATUS_STOPPED)


def test_ctrl_z_pauses_the_whole_team(project: Project, flags: Path) -> None:
    """`fg` continues it, and `tessera down` ends it even while it is paused."""

    def are_stopped() -> set[bool]:
        return {process.status() == psutil.STATUS_STOPPED for process in processes}

    project.write_config()
    project.task("t", "write a.txt one", "leave 600", f"log {flags}/log", "await go")
    with shell_in(project) as shell:
        shell.start("up")
        until((flags / "log").exists)
        (up,) = shell.process.children()
        workers = [child for child in up.children() if child.name().startswith("python")]
        agents = [each for each in project.running() if each.name().startswith(("python", "sleep"))]
        processes = [up, *workers, *agents]
        assert len(processes) == 6
        shell.type("\x1a")
        assert "the team is paused" in shell.read_until()
        until(lambda: are_stopped() == {True})
        shell.type("fg\n")
        until(lambda: are_stopped() == {False})
        (flags / "go").touch()
        until(lambda: project.store.task("t").state == "done")
        shell.type("\x1a")
        shell.read_until()
        with project.start("down") as down:
            assert "the agents have stopped" in down.communicate()[0]
