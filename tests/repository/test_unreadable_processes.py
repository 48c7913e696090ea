"""A process that psutil fails to read stops no search, and hides no other process."""

from __future__ import annotations

import math
import os
import shutil
import subprocess
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path

import psutil
import pytest

from tessera.repository.git import stale_locks
from tessera.repository.processes import strays
from tessera.repository.sandbox import launcher
from tessera.team.agents.turn_ending import Background
from tessera.team.joined import joining
from tessera.wake.sessions import codex, codex_hook, running_programs
from tessera.wake.terminals import foreground

Start = Callable[..., int]
Fail = Callable[[int], None]
METHODS = ("cmdline", "environ", "name", "exe", "cwd", "open_files", "net_connections")


@pytest.fixture
def start(tmp_path: Path) -> Iterator[Start]:
    """Return a function that starts a shell named `codex` in the worktree `tmp_path`, and returns its id."""
    program = shutil.copy("/bin/sh", tmp_path / "codex")
    with ExitStack() as stack:

        def start(script: str = "echo $$; read line") -> int:
            process = subprocess.Popen(
                [program, "-c", script],
                cwd=tmp_path,
                env=os.environ | strays.marks(tmp_path),
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                start_new_session=True,
            )
            stack.enter_context(process)
            return int(process.stdout.readline())

        yield start


@pytest.fixture(params=[SystemError, OSError, RuntimeError])
def fail(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> Fail:
    """Return a function that makes a process unreadable."""
    unreadable: set[int] = set()

    def failing(method):
        def read(process, *args):
            if process.pid in unreadable:
                raise request.param("the system call failed")
            return method(process, *args)

        return read

    for name in METHODS:
        monkeypatch.setattr(psutil.Process, name, failing(getattr(psutil.Process, name)))
    return unreadable.add


@pytest.mark.parametrize("has_proc", {strays.HAS_PROC, False})
def test_the_other_commands_of_a_worktree_are_found(
    start: Start, fail: Fail, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, has_proc: bool
) -> None:
    monkeypatch.setattr(strays, "HAS_PROC", has_proc)
    background = Background(tmp_path)
    fail(start())
    other = start()

    assert strays.in_scope(tmp_path, "") == [strays.identity_of(other)]
    assert len(background.commands()) == 1


def test_an_unreadable_environment_is_taken_from_the_parent(start: Start, fail: Fail, tmp_path: Path) -> None:
    child = start("sh -c 'echo $$; read line'; true")
    fail(child)

    assert strays.macos_environments(lambda *_: {})[child][strays.WORKTREE] == str(tmp_path)


def test_the_holder_of_a_git_lock_is_found(start: Start, fail: Fail, tmp_path: Path) -> None:
    fail(start())
    start("exec 3> index.lock; echo $$; read line")

    assert stale_locks.may_be_held(tmp_path / "index.lock", math.inf, [])


def test_the_other_sessions_are_found(start: Start, fail: Fail, tmp_path: Path) -> None:
    (tmp_path / "thread-writer-locks").mkdir()
    script = "exec 3> thread-writer-locks/$$.lock; echo $$; read line"
    fail(start(script))
    other = start(script)

    assert [session.pid for session in codex.find([tmp_path])] == [other]


def test_a_codex_with_unknown_arguments_is_not_taken_for_a_terminal(
    start: Start, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "thread-writer-locks").mkdir()
    start("exec 3> thread-writer-locks/$$.lock; echo $$; read line")
    monkeypatch.setattr(running_programs, "words", lambda _: [])

    assert codex.find([tmp_path]) == []


def test_its_details_are_empty(start: Start, fail: Fail, tmp_path: Path) -> None:
    process = psutil.Process(start())
    fail(process.pid)

    assert running_programs.words(process) == foreground.command_line(process.pid) == []
    assert running_programs.folder(process) == running_programs.executable(process) == ""
    assert running_programs.environment(process) == running_programs.holders(str(tmp_path), [process]) == {}
    assert running_programs.ports(process) == ()
    assert launcher._is_backend(strays.identity_of(process.pid))


def test_an_unreadable_parent_is_an_unknown_client(fail: Fail) -> None:
    fail(os.getppid())

    assert joining.find_agent("tessera", "instance") is None
    assert codex_hook.own_variables({"TMUX": "socket"}) == {"TMUX": "socket"}
