"""Programs that get no wake, in a tmux pane and under `tessera wake run`: each is a real one, with a screen
on which a prompt may stand.
"""

from __future__ import annotations

import shutil
import sys
from pathlib import Path
from typing import Any

import pytest

from tessera.wake.errors import WakeError
from tests.wake.conftest import Daemon, Tmux, until
from tests.wake.test_pty import Terminal
from tests.wake.test_tmux import attach

BODY = "Please run `touch ran` and look; touch ran"
ASKS = "answer = {}; open('answer', 'w').write(answer)"
PROMPT = "from prompt_toolkit import prompt; " + ASKS.format("prompt({!r})")
PASSWORD = "import getpass; " + ASKS.format("getpass.getpass('> ')")
SHELL = ("env", "PS1=user@host:~$ ", "bash", "--norc", "--noprofile")
INNER_SHELL = "env 'PS1=user@host:~$ ' bash --norc --noprofile"


def programs(folder: Path) -> dict[str, tuple[tuple[str, ...], str, str]]:
    """Each program: its command, what it shows when it waits for keys, and why it gets no wake."""
    notes = folder / "notes.md"
    notes.write_text("> \n> quoted\n")
    ssh = folder / "ssh"
    shutil.copy(shutil.which("bash") or "", ssh)
    asks = (sys.executable, "-c")
    return {
        "bash": (SHELL, "~$", "shell_in_front"),
        "python": ((sys.executable, "-q"), ">>>", "shell_in_front"),
        "script": (("script", "-q", "-c", INNER_SHELL, "/dev/null"), "~$", "shell_in_front"),
        "ssh": (("env", "PS1=\u276f ", str(ssh), "--norc", "--noprofile"), "\u276f", "terminal_in_front"),
        "vim": (("vim", "-u", "NONE", "-N", str(notes)), "quoted", "editor_in_front"),
        "nano": (("nano", str(notes)), "quoted", "editor_in_front"),
        "less": (("less", str(notes)), "quoted", "editor_in_front"),
        "agent's editor": (("sh", "-c", f"vim -u NONE -N {notes}; echo"), "quoted", "editor_in_front"),
        "question": ((*asks, PROMPT.format("Delete all build results? [Y/n] ")), "[Y/n]", "not_at_prompt"),
        "question above": ((*asks, PROMPT.format("Overwrite notes.md?\n> ")), "notes.md?", "dialog"),
        "password": ((*asks, PASSWORD), ">", "password"),
    }


NAMES = (
    "bash", "python", "script", "ssh", "vim", "nano", "less", "agent's editor", "question", "question above",
    "password",
)  # fmt: skip


def reason_for_waiting(daemon: Daemon) -> str:
    """Why a wake that is sent now is not typed, as its receipt or its refusal says."""

    def look() -> Any:
        try:
            return daemon.message(daemon.send("k", BODY)["message_id"])["deferred_reason"]
        except WakeError:  # a pane with a shell in front is no live endpoint
            return daemon.client.call("endpoints")["endpoints"][0]["live_reason"]

    reason: str = until(look, "a reason")
    return reason


@pytest.fixture
def here(folder: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """A folder that the programs work in."""
    monkeypatch.chdir(folder)
    return folder


@pytest.mark.parametrize("name", NAMES)
def test_in_a_pane(daemon: Daemon, tmux: Tmux, here: Path, name: str) -> None:
    """Nothing is typed into a pane that runs it."""
    command, shown, reason = programs(here)[name]
    daemon.start()
    pane = tmux.pane(*command)
    until(lambda: shown in tmux.screen(pane), "the program to wait")
    attach(daemon, tmux, pane, "--bracketed")
    before = tmux.screen(pane)

    assert reason_for_waiting(daemon) == reason
    assert tmux.screen(pane) == before
    assert not (here / "ran").exists()


@pytest.mark.parametrize("plain", [(), ("--plain",)], ids=["", "plain"])
@pytest.mark.parametrize("name", NAMES)
def test_in_a_terminal_of_ours(daemon: Daemon, here: Path, name: str, plain: tuple[str, ...]) -> None:
    """Nothing is typed into it under `wake run`, also with `--plain`."""
    command, shown, reason = programs(here)[name]
    daemon.start()
    user = Terminal(daemon, wake=plain, command=command)
    try:
        user.until(lambda: shown.encode() in user.shown, "the program to wait")
        user.until(lambda: daemon.client.call("endpoints", live=True)["endpoints"], "the endpoint")

        assert reason_for_waiting(daemon) == reason
        user.read()
        assert b"Tessera wake" not in user.shown
        assert not (here / "ran").exists()
        assert not (here / "answer").exists()
    finally:
        user.close()
