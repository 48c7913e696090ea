"""Tests of a live session that is interrupted mid-task by `kill -9` or by its token budget."""

from __future__ import annotations

import threading
from collections.abc import Iterator
from functools import partial

import psutil
import pytest

import tessera
from tests.system.agents.homes import Home
from tests.system.agents.live_scenes import Workers
from tests.system.agents.model import Model
from tests.system.agents.scripts import Say, Steps, long_turn, say


@pytest.fixture(params=["claude", "codex", "opencode"])
def workers(request: pytest.FixtureRequest) -> Iterator[Workers]:
    """Yield a team that is not started yet. Afterwards, check that no process or worktree remains."""
    model = Model(say("Understood."))
    home = Home(model)
    home.env["TESSERA_PORT"] = "0"
    try:
        home.run("tessera", "init", "--agent", request.param, "--count", "1", "--live", "--check", "true")
        with tessera.open(str(home.project / "tessera.db")) as store:
            store.define_queue("tasks", heartbeat_seconds=4, miss_limit=10, backoff_base_seconds=0)
            yield Workers(home, store, request.param)
        home.run("tessera", "down")
        assert [
            process.cmdline() for process in home.processes() if "TESSERA_WORKTREE" in process.environ()
        ] == []
        assert home.worktrees() == []
    finally:
        home.close()
        model.close()


def test_kills(workers: Workers) -> None:
    """After a kill, written files survive on a branch and the task lands once.

    The next attempt continues with those files, unless the session itself crashed.
    """
    home = workers.home
    end = threading.Event()
    # task -> interrupted attempt; a busy agent may miss the first attempt's wake
    cut_off: dict[str, int] = {}

    def script(name: str) -> Steps:
        attempt = workers.store.task(name).attempts
        if cut_off.setdefault(name, attempt) == attempt:
            yield workers.write(f"{name}.before")
            yield from long_turn(end)()
        else:
            yield workers.write(f"{name}.after")
            yield Say("DONE")

    up = home.start("tessera", "up")
    for name, victim in (("terminal", "tmux -u -D"), ("worker", "worker_process work"), ("up", "tessera up")):
        workers.task(name, partial(script, name))
        workers.until((workers.worktree / f"{name}.before").exists, "the session to be at work")
        top = psutil.Process(up.pid)
        next(
            process for process in (top, *top.children(True)) if victim in " ".join(process.cmdline()[:5])
        ).kill()
        if name == "up":
            up.wait()
            up = home.start("tessera", "up")
        workers.until(partial(workers.has_landed, f"{name}.after"), "the branch to land")

        branch = f"tessera/terminal/{cut_off[name]}" if name == "terminal" else "HEAD"
        assert home.run("git", "show", f"{branch}:{name}.before").strip() == "fine"
        assert home.run("git", "log", "--first-parent", "--format=%s").splitlines().count(f"Do {name}") == 1
    end.set()


def test_endless_turn_is_parked_at_its_budget(workers: Workers) -> None:
    """A task that exceeds its budget is parked. Once approved, it continues with the files it wrote."""
    settings = workers.home.project / "swarm.toml"
    settings.write_text(settings.read_text().replace("live = true", "task_tokens = 100\nlive = true", 1))

    def endless() -> Steps:
        for number in range(1_000):
            yield workers.write(f"{number}.txt")

    workers.task("one", endless)
    workers.home.start("tessera", "up")
    question = workers.until(lambda: workers.store.task("one").park_reason, "the task to be parked")
    assert question == "May the agent spend more than 100 tokens on this task?"
    assert workers.store.costs("tasks").tokens >= 100

    workers.home.model.script_for = lambda _: say("DONE")

    def landed() -> bool:
        """Approve each park until the task lands, since the fast mock model may exceed several budgets."""
        if workers.store.task("one").park_reason:
            workers.store.resume("one", "allow")
        return (workers.home.project / "0.txt").exists()

    workers.until(landed, "the branch to land")
    assert workers.store.task("one").failures == 0
