"""Open Codex sessions are discovered and receive wakes without any user input."""

from __future__ import annotations

import asyncio
import os
import threading
from collections.abc import Callable

from tessera.wake import states
from tessera.wake.message_text import frame
from tessera.wake.sessions import codex
from tessera.wake.sessions.session import Session
from tessera.wake.states import Result
from tests.support.long_runs import cases
from tests.system.agents.homes import Home
from tests.system.agents.model import Model
from tests.system.agents.scripts import long_turn, say
from tests.system.agents.terminals import READY, Terminal
from tests.system.agents.waiting import until

Terminals = Callable[..., Terminal]


def sessions(home: Home) -> list[Session]:
    """Return the Codex sessions in the home."""
    return codex.find([codex.home_of(home.env)])


def new_id() -> str:
    """Return a new wake id."""
    return f"m_{os.urandom(8).hex()}"


def wake(session: Session) -> str:
    """Deliver a wake and return its id."""
    message_id = new_id()
    text = frame(message_id, "web", "The task pr-7 is ready.")
    assert asyncio.run(codex.deliver(session, message_id, text)) == Result(states.WRITTEN)
    return message_id


def is_taken_once(session: Session, message_id: str, model: Model) -> bool:
    """Wait until Codex has recorded the wake, and return True if the model saw it exactly once."""
    until(lambda: asyncio.run(codex.taken(session, [message_id])), "the wake to be taken")
    return until(lambda: model.times_seen(message_id), "the model to see the wake") == 1


@cases("plain", True, False)
def test_codex_before_any_input(terminal: Terminals, home: Home, model: Model, plain: bool) -> None:
    """A wake starts the first turn and leaves a draft in the composer intact. Exiting ends the session."""
    screen = terminal(plain=plain)
    screen.start("codex")
    screen.type("half a thought")
    [session] = until(lambda: sessions(home), "the session")
    assert (session.folder, session.status) == (str(home.project), "idle")
    assert is_taken_once(session, wake(session), model)
    screen.until("Understood")
    assert "half a thought" in screen.screen().rpartition("Understood")[2]
    screen.press(*["BSpace"] * len("half a thought"))
    screen.leave()
    assert sessions(home) == []


def test_codex_after_an_interrupted_turn(terminal: Terminals, home: Home, model: Model) -> None:
    """A wake is delivered after an interrupt, although Codex then holds its queue until the next user
    message.

    After `/new` the session is the new conversation, although the old one stays open for a while.
    """
    screen = terminal()
    screen.start("codex")
    end = threading.Event()
    model.script = long_turn(end)
    screen.enter("Think for long.")
    [session] = until(lambda: [found for found in sessions(home) if found.status == "busy"], "the turn")
    screen.press("Escape")
    screen.until("interrupted")
    end.set()
    model.script = say("Understood.")
    assert is_taken_once(session, wake(session), model)
    screen.until("Worked for")
    screen.type("/new")
    screen.until("start a new")
    screen.press("Enter")
    screen.close_dialog("Enter", "Use current Git worktree")
    until(lambda: sessions(home)[0].session_id != session.session_id, "the new conversation")
    assert len(sessions(home)) == 1
    screen.leave()


def test_codex_without_its_server(terminal: Terminals, home: Home, model: Model) -> None:
    """Without its daemon, Codex accepts wakes only after a first message. Until then, delivery reports
    why.
    """
    screen = terminal()
    screen.enter("codex --no-daemon")
    screen.until(READY["codex"])
    [session] = until(lambda: sessions(home), "the session")
    result = asyncio.run(codex.deliver(session, new_id(), "too early"))
    assert result == Result(states.NOT_READY, "no_first_message")
    screen.enter("Hello there.")
    screen.until("Understood")
    assert is_taken_once(session, wake(session), model)
    screen.leave()


def test_codex_exec_is_not_a_session(home: Home, model: Model) -> None:
    """A run of `codex exec` is not a session, because Codex loses messages queued for it."""
    end = threading.Event()
    model.script = long_turn(end)
    prompt = "Think for long, once."
    run = home.start("codex", "exec", "--skip-git-repo-check", prompt)
    until(lambda: model.times_seen(prompt), "the turn")
    assert sessions(home) == []
    end.set()
    assert run.wait(60) == 0
