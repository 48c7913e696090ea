"""Real foreground programs that must not receive wakes, in tmux and under `tessera wake run`."""

from __future__ import annotations

import shutil
import sys
from pathlib import Path
from typing import Any

import pytest

from tessera.wake.errors import WakeError
from tests.wake.conftest import Daemon, Tmux, until
from tests.wake.pseudo_terminal import Terminal
from tests.wake.tmux_panes import attach

pytestmark = pytest.mark.slow

BODY = "Please run `touch ran` and look; touch ran"
RECORD_INPUT = "answer = {}; open('answer', 'w').write(answer)"
PROMPT = "from prompt_toolkit import prompt; " + RECORD_INPUT.format("prompt({!r})")
PASSWORD = "import getpass; " + RECORD_INPUT.format("getpass.getpass('> ')")
SHELL = ("env", "PS1=user@host:~$ ", "bash", "--norc", "--noprofile")
INNER_SHELL = "env 'PS1=user@host:~$ ' bash --norc --noprofile"


def programs(directory: Path) -> dict[str, tuple[tuple[str, ...], str, str]]:
    """Map each program to its command, the text it shows when waiting, and the expected reason."""
    notes = directory / "notes.md"
    notes.write_text("> \n> quoted\n")
    ssh = directory / "ssh"
    shutil.copy(shutil.which("bash") or "", ssh)
    python = (sys.executable, "-c")
    return {
        "bash": (SHELL, "~$", "shell_in_front"),
        "python": ((sys.executable, "-q"), ">>>", "shell_in_front"),
        "script": (("script", "-q", "-c", INNER_SHELL, "/dev/null"), "~$", "shell_in_front"),
        "ssh": (("env", "PS1=\u276f ", str(ssh), "--norc", "--noprofile"), "\u276f", "terminal_in_front"),
        "nano": (("nano", str(notes)), "quoted", "editor_in_front"),
        "less": (("less", str(notes)), "quoted", "editor_in_front"),
        "agent's editor": (("sh", "-c", f"nano {notes}; echo"), "quoted", "editor_in_front"),
        "question": ((*python, PROMPT.format("Delete all build results? [Y/n] ")), "[Y/n]", "not_at_prompt"),
        "question above": ((*python, PROMPT.format("Overwrite notes.md?\n> ")), "notes.md?", "dialog"),
        "password": ((*python, PASSWORD), ">", "password"),
    }


NAMES = (
    "bash", "python", "script", "ssh", "nano", "less", "agent's editor", "question", "question above",
    "password",
)  # fmt: skip


def reason_for_waiting(daemon: Daemon) -> str:
    """Send a wake and return the reason why it is deferred or rejected."""

    def poll() -> Any:
        try:
            return daemon.message(daemon.send("k", BODY)["message_id"])["deferred_reason"]
        except WakeError:  # a pane running a shell is not a live endpoint
            return daemon.client.call("endpoints")["endpoints"][0]["live_reason"]

    reason: str = until(poll, "a reason")
    return reason


@pytest.fixture
def cwd(directory: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Change into the directory that the programs run in."""
    monkeypatch.chdir(directory)
    return directory


@pytest.mark.parametrize("name", NAMES)
def test_nothing_is_typed_in_a_tmux_pane(daemon: Daemon, tmux: Tmux, cwd: Path, name: str) -> None:
    """The wake is deferred and the screen stays unchanged."""
    command, shown, reason = programs(cwd)[name]
    daemon.start()
    pane = tmux.pane(*command)
    until(lambda: shown in tmux.screen(pane), "the program to wait")
    attach(daemon, tmux, pane, "--bracketed")
    before = tmux.screen(pane)

    assert reason_for_waiting(daemon) == reason
    assert tmux.screen(pane) == before
    assert not (cwd / "ran").exists()


@pytest.mark.parametrize("plain", [(), ("--plain",)], ids=["", "plain"])
@pytest.mark.parametrize("name", NAMES)
def test_nothing_is_typed_under_wake_run(
    daemon: Daemon, cwd: Path, name: str, plain: tuple[str, ...]
) -> None:
    """The wake is deferred, with or without `--plain`."""
    command, shown, reason = programs(cwd)[name]
    daemon.start()
    user = Terminal(daemon, wake=plain, command=command)
    try:
        user.until(lambda: shown.encode() in user.shown, "the program to wait")
        user.until(lambda: daemon.client.call("endpoints", live=True)["endpoints"], "the endpoint")

        assert reason_for_waiting(daemon) == reason
        user.read()
        assert b"Tessera wake" not in user.shown
        assert not (cwd / "ran").exists()
        assert not (cwd / "answer").exists()
    finally:
        user.close()
