"""The session information from Claude Code that wakes rely on. A release that changes it fails here first."""

from __future__ import annotations

import threading
from collections.abc import Callable
from typing import Any

import pytest

from tessera.agent_programs.claude import CLAUDE
from tessera.wake.client import Client
from tessera.wake.sessions import claude
from tessera.wake.sessions.session import Session
from tests.system.agents.homes import Home
from tests.system.agents.model import Model
from tests.system.agents.scripts import call, long_turn, say
from tests.system.agents.terminals import READY, Terminal
from tests.system.agents.waiting import until

pytestmark = pytest.mark.slow

Terminals = Callable[..., Terminal]


def sessions(home: Home) -> list[Session]:
    """Return the Claude Code sessions in the home."""
    return claude.find([claude.home_of(home.env)])


def status(home: Home) -> str:
    """Return the status of the only session."""
    (session,) = sessions(home)
    return session.status


def is_saved(session: Session, prompt: str) -> bool:
    """Return True if the session's transcript has `prompt` as a user message."""
    lines = (line for path in claude.transcripts(session) for line in path.read_bytes().splitlines())
    return any(b'"type":"user"' in line and prompt.encode() in line for line in lines)


def test_a_session_reports_its_status(terminal: Terminals, home: Home, model: Model) -> None:
    """A session reports its directory, version, socket and status (idle, busy or blocked).

    Dismissing a prompt with Esc makes it idle again. A run of `claude -p` is not a session.
    """
    home.ask_before_commands()
    screen = terminal()
    screen.start("claude")
    (session,) = until(lambda: sessions(home), "the session")
    assert (session.folder, session.version) == (str(home.project), CLAUDE.tested_version)
    assert session.trouble == ""
    until(lambda: status(home) == "idle", "the prompt")
    end = threading.Event()
    model.script = long_turn(end)
    screen.enter("Think for long, please.")
    until(lambda: status(home) == "busy", "the turn")
    one_shot = home.start("claude", "-p", "Think for long, once.")
    until(lambda: model.times_seen("Think for long, once."), "the other turn")
    assert len(sessions(home)) == 1
    end.set()
    assert one_shot.wait(60) == 0
    until(lambda: status(home) == "idle", "the turn's end")
    model.script = call("Bash", command="touch asked", description="Touch a file")
    screen.enter("Run the command, please.")
    until(lambda: status(home) == "blocked", "the question")
    screen.close_dialog("Escape", "Do you want to proceed")
    until(lambda: status(home) == "idle", "the question to be over")
    screen.leave()
    assert sessions(home) == []


def test_a_wake_follows_a_resumed_conversation(terminal: Terminals, home: Home, model: Model) -> None:
    """A wake sent during a turn is delivered once after the agent is killed and its conversation resumed.

    `tessera wake doctor` lists the resumed session.
    """
    home.start("tessera", "wake", "serve")
    client = Client(home.path / "run" / "tessera-wake" / "wake.sock")
    until(lambda: client.path.exists(), "the service")
    screen = terminal()
    screen.start("claude")
    end = threading.Event()
    model.script = long_turn(end)
    prompt = "Think until you are killed."
    screen.enter(prompt)
    until(lambda: status(home) == "busy", "the turn")
    (before,) = sessions(home)
    # Until the prompt is in the transcript, `--continue` would resume an earlier conversation.
    screen.wait(lambda: is_saved(before, prompt), "the transcript")
    wake = home.run("tessera", "wake", "send", "api", "-m", "Still wanted.").split()[0]
    home.run("kill", "-9", str(before.pid))
    end.set()
    model.script = say("Understood.")
    screen.until("Killed")
    screen.enter("claude --continue")
    screen.until(READY["claude"])

    def message() -> dict[str, Any]:
        found: dict[str, Any] = client.call("message", message_id=wake)["message"]
        return found

    try:
        screen.wait(lambda: message()["state"] == "acknowledged", "the wake to be acknowledged")
    except AssertionError as error:
        error.add_note(f"the wake: {message()}\nthe endpoints: {client.call('endpoints')['endpoints']}")
        error.add_note(f"the killed session: {before}\nthe live sessions: {sessions(home)}")
        raise
    (after,) = sessions(home)
    assert (after.session_id, after.pid != before.pid) == (before.session_id, True)
    assert model.times_seen(wake) == 1
    assert f"ok  sessions: claude {CLAUDE.tested_version} in {home.project} can receive wakes" in home.run(
        "tessera", "wake", "doctor"
    )
    screen.leave()
