"""What Claude Code tells of its open sessions, on which wakes rely. A release that tells something else
fails here first.
"""

from __future__ import annotations

import threading
from collections.abc import Callable

from tessera.wake.client import Client
from tessera.wake.sessions import claude
from tessera.wake.sessions.programs import TRIED
from tessera.wake.sessions.session import Session
from tests.system.agents.homes import Home
from tests.system.agents.model import Model
from tests.system.agents.scripts import call, long_turn, say
from tests.system.agents.terminals import READY, Terminal
from tests.system.agents.waiting import until

Terminals = Callable[..., Terminal]


def sessions(home: Home) -> list[Session]:
    """Claude Code's sessions in the home."""
    return claude.find([claude.home_of(home.env)])


def status(home: Home) -> str:
    """What the only session is doing."""
    (session,) = sessions(home)
    return session.status


def test_a_session_tells_what_it_is_doing(terminal: Terminals, home: Home, model: Model) -> None:
    """Its folder, its version, its socket, and whether it is idle, busy or asks something. A question that
    was closed with Esc is over. A run of `claude -p` is no session.
    """
    screen = terminal()
    screen.start("claude")
    (session,) = until(lambda: sessions(home), "the session")
    assert (session.folder, session.version) == (str(home.project), TRIED["claude"])
    assert session.trouble == ""
    until(lambda: status(home) == "idle", "the prompt")
    end = threading.Event()
    model.script = long_turn(end)
    screen.enter("Think for long, please.")
    until(lambda: status(home) == "busy", "the turn")
    once = home.start("claude", "-p", "Think for long, once.")
    until(lambda: model.times_seen("Think for long, once."), "the other turn")
    assert len(sessions(home)) == 1
    end.set()
    assert once.wait(60) == 0
    until(lambda: status(home) == "idle", "the turn's end")
    model.script = call("Bash", command="touch asked", description="Touch a file")
    screen.enter("Run the command, please.")
    until(lambda: status(home) == "blocked", "the question")
    screen.press("Escape")
    until(lambda: status(home) == "idle", "the question to be over")
    screen.leave()
    assert sessions(home) == []


def test_a_conversation_that_goes_on(terminal: Terminals, home: Home, model: Model) -> None:
    """A wake waits while the agent thinks. The agent is killed, and its conversation goes on in another
    process: there the wake is taken up, once. `doctor` knows the session.
    """
    home.start("tessera", "wake", "serve")
    client = Client(home.path / "run" / "tessera-wake" / "wake.sock")
    until(lambda: client.path.exists(), "the service")
    screen = terminal()
    screen.start("claude")
    end = threading.Event()
    model.script = long_turn(end)
    screen.enter("Think until you are killed.")
    until(lambda: status(home) == "busy", "the turn")
    wake = home.run("tessera", "wake", "send", "api", "-m", "Still wanted.").split()[0]
    (before,) = sessions(home)
    home.run("kill", "-9", str(before.pid))
    end.set()
    model.script = say("Understood.")
    screen.until("Killed")
    screen.enter("claude --continue")
    screen.until(READY["claude"])

    def state() -> str:
        found: str = client.call("message", message_id=wake)["message"]["state"]
        return found

    until(lambda: state() == "acknowledged", "the wake to be taken up")
    (after,) = sessions(home)
    assert (after.session_id, after.pid != before.pid) == (before.session_id, True)
    assert model.times_seen(wake) == 1
    assert f"ok  sessions: claude {TRIED['claude']} in {home.project} can receive wakes" in home.run(
        "tessera", "wake", "doctor"
    )
    screen.leave()
