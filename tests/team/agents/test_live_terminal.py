"""The terminal and the relay of a sandboxed live session, with shell scripts as the agent program."""

from __future__ import annotations

import json
import shutil
import socket
import subprocess
import sys
from contextlib import closing
from pathlib import Path
from types import SimpleNamespace

import psutil
import pytest

from tessera.core.errors import InvalidRequest
from tessera.core.runtime import real_runtime
from tessera.core.system.temporary_directories import TemporaryDirectory
from tessera.repository.sandbox.policy import Access
from tessera.team.agents.live import launch, relay_client, session
from tessera.team.agents.live.relay import Poll
from tessera.team.agents.live.relay_client import RelayClient, RelayError
from tessera.team.agents.live.terminal import Terminal
from tessera.wake.sessions import running_programs
from tests.support.team.sandbox_worktrees import prepared
from tests.system.agents.waiting import until

# It cannot be stopped politely, and leaves a daemon that looks like Codex and has no environment.
PROGRAM = """\
trap 'stty size' WINCH; trap 'echo interrupted' INT; trap '' HUP TERM
env -i setsid ./codex 600 &
until grep -qx codex /proc/$!/comm; do sleep 0.05; done
echo "ready ${#GIVEN} ${WITHHELD:-alone}"
while :; do sleep 0.05; done
"""
REPORT = {
    **dict.fromkeys(["conversation", "final_message", "error", "error_code", "last_tool", "model"], ""),
    **{"status": "idle", "wakes": [], "tokens": {"output_tokens": 5}, "usd": None},
}


@pytest.fixture
def scratch(monkeypatch):
    """A directory whose path is short enough for sockets. It also holds Tessera's state."""
    with TemporaryDirectory("t.") as path:
        monkeypatch.setenv("XDG_STATE_HOME", str(path))
        yield path


@pytest.mark.external
def test_a_confined_program_has_a_working_terminal_and_dies_with_it(project, scratch, monkeypatch):
    monkeypatch.setenv("WITHHELD", "leaked")
    workspaces, worktree = prepared(project)
    shutil.copy(shutil.which("sleep"), worktree.path / "codex")
    launcher = workspaces.launcher(worktree, launch.MODULE_ACCESS + Access(read=(scratch,)))
    terminal = Terminal(scratch, real_runtime(), is_sandboxed=True)
    tmux = ["tmux", "-S", terminal.socket]
    try:
        with closing(RelayClient(scratch / "inbox", real_runtime())) as relay:
            argv = relay.command("codex", scratch, ["sh", "-c", PROGRAM])
            terminal.start("a", argv, launcher, {"GIVEN": "a dummy 'secret'"}, unset=[])
            until(lambda: "ready 16 alone" in terminal.last_lines(5), "the program to start")
            subprocess.run([*tmux, "resize-window", "-x", "100", "-y", "30"], check=True)
            until(lambda: "30 100" in terminal.last_lines(5), "the new size")
            subprocess.run([*tmux, "send-keys", "C-c"], check=True)
            until(lambda: "interrupted" in terminal.last_lines(5), "the interrupt")
            assert relay.poll(terminal, search=True).status == "unknown"
            assert launcher.run(["test", "-e", str(terminal.socket)], timeout=500).code == 1

            pane = psutil.Process(terminal.pid)
            children = pane.children(recursive=True)  # some are about to exit
            (daemon,) = [
                each
                for each in psutil.process_iter(["name"])
                if each.info["name"] == "codex" and each in children
            ]
            assert daemon not in running_programs.processes("codex")  # the wake service would execute it
            assert not any("dummy" in str(process.cmdline()) for process in (pane, *daemon.parents()[:3]))
            assert not terminal.socket.with_name("start").exists()
            pane.parent().kill()
            until(lambda: not daemon.is_running(), "the sandbox to end")
    finally:
        terminal.remove()
    assert not terminal.socket.parent.exists()


@pytest.mark.parametrize(
    "forged",
    [
        {"tokens": {"output_tokens": -1}},
        {"usd": 1e300},
        {"status": "asleep"},
        {"final_message": "x" * 90_000},
    ],
    ids=lambda forged: next(iter(forged)),
)
def test_a_forged_report_ends_the_connection(scratch, monkeypatch, forged):
    monkeypatch.setattr(relay_client, "RESPONSE_BYTES_MAX", 1_000)
    screen = Poll(False, "", False)
    with (
        closing(RelayClient(scratch / "inbox", real_runtime())) as relay,
        socket.socket(socket.AF_UNIX) as peer,
    ):
        peer.connect(str(scratch / "inbox"))
        peer.sendall(json.dumps(REPORT).encode() + b"\n")
        assert relay.poll(screen, search=False).tokens.total() == 5
        peer.sendall(json.dumps(REPORT | forged).encode() + b"\n")
        with pytest.raises(RelayError, match="lost the connection"):
            relay.poll(screen, search=False)
        assert "lost the connection" in relay.deliver("m_1", "Hello")


@pytest.mark.external
def test_an_opened_conversation_does_not_get_the_users_terminal(tmp_path: Path):
    """Its own terminal follows the size of the user's, and gets the user's keys."""
    program = "trap 'stty size' WINCH; trap 'exit 3' INT; tty; while :; do sleep 0.05; done"
    code = (
        "import os, sys; from tessera.repository.sandbox import inner_terminal as t;"
        " print(os.ttyname(0), flush=True);"
        " print('code', t.run(t.Command(['sh', '-c', sys.argv[1]], dict(os.environ)), '.')); input()"
    )

    def tmux(*args: str) -> list[str]:
        argv = ["tmux", "-f", "/dev/null", "-S", "socket", *args]
        return subprocess.run(argv, cwd=tmp_path, capture_output=True, text=True, check=True).stdout.split()

    tmux("new-session", "-d", sys.executable, "-c", code, program)
    try:
        until(lambda: len(set(tmux("capture-pane", "-p"))) == 2, "two different terminals")
        tmux("resize-window", "-x", "100", "-y", "30")
        until(lambda: tmux("capture-pane", "-p")[2:] == ["30", "100"], "the new size")
        tmux("send-keys", "C-c")
        until(lambda: tmux("capture-pane", "-p")[-1] == "3", "the exit code")
    finally:
        tmux("kill-server")


def test_a_sandbox_that_cannot_hide_tmux_is_refused(monkeypatch):
    monkeypatch.setattr(shutil, "which", lambda name: name)
    sandbox = SimpleNamespace(backend=SimpleNamespace(name="landlock", isolates_sockets=lambda: False))
    with pytest.raises(InvalidRequest, match=r"landlock sandbox .* remove `live = true`"):
        session.check("claude", sandbox)
