"""Processes are identified and terminated without /proc, and with environments hidden as on macOS."""

from __future__ import annotations

import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

import psutil
import pytest

from tessera.core.runtime import real_runtime
from tessera.repository.processes import strays
from tessera.wake import processes
from tessera.wake.processes import started
from tests.repository.worktree_factory import DAEMON, WorktreeFactory
from tests.support.platforms import simulating
from tests.support.team.project import Project
from tests.support.waiting import until


@pytest.fixture(autouse=True)
def _macos(monkeypatch: pytest.MonkeyPatch) -> None:
    real = psutil.Process.environ
    monkeypatch.setattr(psutil.Process, "environ", lambda p: {} if p.name() in ("sh", "sleep") else real(p))
    for module in (processes, strays):
        monkeypatch.setattr(module, "HAS_PROC", False)
    # On Linux, a process other than 1 may adopt orphans.
    orphan = psutil.Process(int(subprocess.check_output("sleep 600 > /dev/null & echo $!", shell=True)))
    monkeypatch.setattr(strays, "_LAUNCHD", orphan.ppid())
    orphan.kill()


@contextmanager
def sleeping(directory: Path) -> Iterator[subprocess.Popen[bytes]]:
    with subprocess.Popen(["sleep", "600"], cwd=directory) as process, ExitStack() as stack:
        stack.callback(process.kill)
        yield process


def test_an_identity_is_the_same_in_another_time_zone() -> None:
    code = f"from tessera.wake.processes import started; print(started({os.getpid()}), end='')"
    env = os.environ | simulating("darwin") | {"TZ": "NPT-5:45"}

    assert subprocess.check_output([sys.executable, "-c", code], env=env, text=True) == started(os.getpid())


def test_an_identity_ends_with_the_process(tmp_path: Path) -> None:
    with sleeping(tmp_path) as process:
        identity = strays.identity_of(process.pid)
        assert strays.is_alive(identity)
        assert not strays.is_alive(f"{process.pid}:0x1")
        process.kill()
        os.waitid(os.P_PID, process.pid, os.WEXITED | os.WNOWAIT)  # leaves a zombie
        assert not strays.is_alive(identity)


@pytest.mark.costly
def test_each_detached_process_ends_with_what_started_it(project: Project) -> None:
    """A process that the user runs in the worktree is left alone."""
    factory = WorktreeFactory(project)
    factory.configure(setup=f"{DAEMON} > {factory.log}")
    worktree = factory.prepared()
    launcher = factory.workspaces.launcher(worktree)
    with launcher.start(["sh", "-c", f"{DAEMON} >> {factory.log}"]) as agent:
        assert agent.wait()
    of_setup, of_agent = map(int, factory.logged())

    with sleeping(worktree.path) as of_user:
        pids = (int(factory.run(worktree, DAEMON)), of_agent, of_setup, of_user.pid)
        assert tuple(filter(started, pids)) == pids[1:]
        launcher.end_processes()
        assert tuple(filter(started, pids)) == pids[2:]
        factory.remove(worktree)
        assert tuple(filter(started, pids)) == pids[3:]


def test_a_descendant_is_found_outside_the_worktree(tmp_path: Path) -> None:
    code = "import subprocess; subprocess.run(['sleep', '600'], start_new_session=True)"
    with subprocess.Popen([sys.executable, "-c", code], env=os.environ | strays.marks(tmp_path)) as agent:
        children = psutil.Process(agent.pid).children
        until(lambda: [child.name() for child in children()] == ["sleep"])
        (child,) = children()
        strays.end_of_worktree(tmp_path, real_runtime())

    assert started(child.pid) is None


@pytest.mark.external
def test_a_shell_job_is_unfinished_work_and_a_helper_is_not(tmp_path: Path) -> None:
    code = """
import os, pathlib, subprocess
from tessera.core.runtime import real_runtime
from tessera.repository.processes import strays
from tessera.team.agents.turn_ending import Background

def start(script):
    env = os.environ | strays.marks(worktree)
    return subprocess.Popen(["bash", "-c", script], env=env, stdin=subprocess.PIPE, stdout=subprocess.PIPE)

worktree = pathlib.Path.cwd()
with start("echo; read") as agent:
    agent.stdout.readline()
    background = Background(worktree)
    with start("sh -c 'echo; sleep 600; : job' & read") as helper:
        helper.stdout.readline()
        print(*background.commands(), sep="\\n")
        strays.end_of_worktree(worktree, real_runtime())
"""
    env = os.environ | simulating("darwin")
    output = subprocess.check_output([sys.executable, "-c", code], cwd=tmp_path, env=env, text=True)

    assert "sh -c echo; sleep 600; : job" in output.splitlines()
    assert "read" not in output
