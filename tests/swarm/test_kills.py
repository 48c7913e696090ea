"""`kill -9` of anything in a swarm, at random instants. `make soak` does it in sixty swarms."""

from __future__ import annotations

import os
import random
import subprocess
import time
from contextlib import suppress

import psutil
import pytest

from tests.swarm.project import AGENT, Project
from tests.system.agents.waiting import until

SEEDS = range(60 if os.environ.get("TESSERA_LONG") == "1" else 1)
TASKS = 10
# Words in the command lines of the processes; the empty one is in all of them, which then die together.
VICTIMS = (
    "main up",
    "main work",
    "main land",
    "main serve",
    "scripted_agent.py",
    "git ",
    "git ",
    "sleep",
    "",
)


@pytest.mark.parametrize("seed", SEEDS)
def test_kills(project: Project, seed: int) -> None:
    """Two swarms in turn each lose two processes, and are then killed themselves. After the third `up` every
    task has landed once, and no process, worktree or lock is left.
    """
    chance = random.Random(seed)
    project.run("init", "--agent", AGENT, "--check", "sleep 0.05")
    for queue in ("tasks", "tasks.landing"):
        project.store.define_queue(queue, backoff_base_seconds=0, max_attempts=10)
    names = [f"t{number}" for number in range(TASKS)]

    for some in (names[::2], names[1::2]):
        for name in some:
            project.task(name, f"write {name}.a one", "leave 600", f"write {name}.b two", queue="tasks")
        with project.start("up") as swarm:
            until(lambda some=some: project.store.task(some[0]).attempts, "the agents to be at work")
            for victim in (*chance.sample(VICTIMS, 2), chance.choice(("main up", ""))):
                time.sleep(chance.uniform(0, 1.2))  # the instant is what is tested
                _kill(swarm, victim, chance)
    said = project.run("up", "--drain")

    files = {path.name: path.read_text() for path in project.path.glob("t*.?")}
    assert files == {
        f"{name}.{end}": text for name in names for end, text in (("a", "one\n"), ("b", "two\n"))
    }, said
    landed = project.git("log", "--first-parent", "--merges", "--format=%s", "main").splitlines()
    assert sorted(subject.split("/")[1] for subject in landed) == names
    assert project.git("status", "--porcelain") == "?? swarm.toml"
    assert project.holds("main:README")
    assert project.worktrees() == []
    assert len(project.git("worktree", "list").splitlines()) == 2  # the user's, and the one for checks
    assert list((project.path / ".git").rglob("*.lock")) == []
    assert [one.info["cmdline"] for one in psutil.process_iter(["cmdline"]) if _belongs(one, project)] == []
    assert project.store.verify().findings == []


def _kill(swarm: subprocess.Popen[str], victim: str, chance: random.Random) -> None:
    """Kill one such process of the swarm. Some live for an instant only, so it is looked for many times."""
    for _ in range(100):
        if swarm.poll() is not None:
            return
        found, top = [], psutil.Process(swarm.pid)
        for one in (top, *top.children(recursive=True)):
            with suppress(psutil.Error):
                found += [one] if victim in " ".join(one.cmdline()[:5]) else []
        for one in [chance.choice(found)] if victim and found else found:
            with suppress(psutil.Error):
                one.kill()
        if found:
            return


def _belongs(process: psutil.Process, project: Project) -> bool:
    with suppress(psutil.Error, OSError):
        return process.environ().get("SCRIPTED_SESSIONS") == project.env["SCRIPTED_SESSIONS"]
    return False
