"""Run workers in the test's own process, which saves loading the Agent Client Protocol SDK for each one."""

from __future__ import annotations

from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import chdir, contextmanager
from typing import Any

from click.testing import CliRunner

from tessera.cli.main import main
from tessera.cli.workers.reporter import TerminalReporter
from tessera.core.runtime import real_runtime
from tessera.repository.config import Agents, Landing, Sandbox
from tessera.repository.worker_spec import WorkerSpec
from tessera.team.supervisor.workers import agent_worker
from tessera.worker import Worker
from tests.support.team.project import LANDING, NO_SANDBOX, Project
from tests.system.agents.waiting import until


def invoke(project: Project, *args: str, code: int = 0) -> str:
    """Run a `tessera` command in the checkout, assert its exit code, and return its output."""
    with chdir(project.path):
        result = CliRunner().invoke(main, project.unconfined(args), env=project.env, catch_exceptions=False)
    assert result.exit_code == code, result.output
    return result.output


@contextmanager
def worker_for(project: Project, agents: Agents, messages: list[str], **settings: Any) -> Iterator[Worker]:
    """Yield a worker for the queue `fixes` that appends its messages to a list. `settings` go to the spec."""
    settings = {"queues": ("fixes",), "lands": False, "poll_seconds": 0.05, **settings}
    settings = {"sandbox": Sandbox(**NO_SANDBOX), "landing": Landing(**LANDING), **settings}
    breaker = settings.pop("breaker", None)
    spec = WorkerSpec("w", str(project.path), agents=agents, **settings)
    env = {"TESSERA_STORE": project.env["TESSERA_STORE"]}
    reporter = TerminalReporter(quiet=True)
    with agent_worker(
        spec, project.store, env, messages.append, real_runtime(), reporter, breaker=breaker
    ) as worker:
        yield worker


@contextmanager
def draining(project: Project, agents: Agents, **settings: Any) -> Iterator[list[str]]:
    """Run a worker in a thread and yield its messages. At the end, wait until it has drained its queues."""
    messages: list[str] = []
    with worker_for(project, agents, messages, **settings) as worker, ThreadPoolExecutor(1) as pool:
        running = pool.submit(worker.run, drain=True)
        try:
            yield messages
            running.result()
        finally:
            worker.stop(at_once=True)


@contextmanager
def running(project, agents):
    """Run a worker during the block, and then stop it as Ctrl-C does."""
    with worker_for(project, agents, []) as worker, ThreadPoolExecutor(1) as pool:
        pool.submit(worker.run)
        try:
            yield
        finally:
            worker.stop()


def written(project, name):
    """Wait until the first attempt at task `a` has written a file."""
    until(lambda: project.store.handover("a").checkpoint, "the attempt")
    until((project.worktree_path("a+1") / name).exists, name)
