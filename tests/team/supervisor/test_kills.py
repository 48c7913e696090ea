"""`kill -9` of any process of a team, at random moments. `make soak-kills` runs sixty teams."""

from __future__ import annotations

import random
import subprocess
import time
from contextlib import suppress

import psutil
import pytest

from tests.support.long_runs import LONG
from tests.support.team.project import AGENT, Project
from tests.system.agents.waiting import until

SEEDS = range(60 if LONG else 1)
TASKS = 10 if LONG else 6
# Text in a process's command line. The empty string matches all processes, which are then killed together.
VICTIMS = (
    "main up",
    "worker_process work",
    "worker_process land",
    "main serve",
    "scripted_agent.py",
    "git ",
    "git ",
    "sleep",
    "",
)


@pytest.mark.costly
@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.usefixtures("new_interpreters")
def test_kills(project: Project, seed: int) -> None:
    """Every task lands exactly once, and no process, worktree or git lock is left.

    Two teams in turn each lose two processes, and are then killed themselves. A third one drains the queue.
    """
    rng = random.Random(seed)
    strategy = ("squash", "merge", "rebase")[seed % 3]
    project.write_config(
        {"program": AGENT, "count": 2, "queue": "tasks"},
        landing={"check": "sleep 0.05", "strategy": strategy},
    )
    for queue in ("tasks", "tasks.landing"):
        project.store.define_queue(queue, backoff_base_seconds=0, max_attempts=10)
    names = [f"t{number}" for number in range(TASKS)]

    for some in (names[::2], names[1::2]):
        for name in some:
            project.task(name, f"write {name}.a one", "leave 600", f"write {name}.b two", queue="tasks")
        with project.start("up") as workers:
            until(lambda some=some: project.store.task(some[0]).attempts, "the agents to start")
            for victim in (*rng.sample(VICTIMS, 2), rng.choice(("main up", ""))):
                time.sleep(rng.uniform(0, 1.2))  # the random moment is the test's input
                _kill(workers, victim, rng)
    output = project.run("up", "--drain")

    files = {path.name: path.read_text() for path in project.path.glob("t*.?")}
    assert files == {
        f"{name}.{end}": text for name in names for end, text in (("a", "one\n"), ("b", "two\n"))
    }, output
    if strategy != "rebase":  # which keeps the commits of interrupted attempts
        subjects = project.git("log", "--first-parent", "--format=%s", "main").splitlines()[:-1]
        assert sorted(subjects) == [f"Do {name}" for name in names]
    assert f"tasks: {TASKS} landed;" in output
    assert project.status() == ["?? swarm.toml"]
    assert project.holds("main:README")
    assert project.worktrees() == []
    assert {path.name for path in (project.state / "git" / "worktrees").iterdir()} <= {"landing"}
    locks = [*(project.path / ".git").rglob("*.lock"), *(project.state / "git").rglob("*.lock")]
    assert {lock.parent for lock in locks} == {
        project.path / ".git" / "tessera"
    }  # flocks, which cannot go stale
    assert [one.info["cmdline"] for one in psutil.process_iter(["cmdline"]) if _belongs(one, project)] == []
    assert project.store.verify().findings == []


def _kill(workers: subprocess.Popen[str], victim: str, rng: random.Random) -> None:
    """Kill one matching process of the team. Some are short-lived, so the search is repeated."""
    for _ in range(100):
        if workers.poll() is not None:
            return
        found = []
        top = psutil.Process(workers.pid)
        for one in (top, *top.children(recursive=True)):
            with suppress(psutil.Error):
                found += [one] if victim in " ".join(one.cmdline()[:5]) else []
        for one in [rng.choice(found)] if victim and found else found:
            with suppress(psutil.Error):
                one.kill()
        if found:
            return


def _belongs(process: psutil.Process, project: Project) -> bool:
    with suppress(psutil.Error, OSError):
        return process.environ().get("SCRIPTED_SESSIONS") == project.env["SCRIPTED_SESSIONS"]
    return False
