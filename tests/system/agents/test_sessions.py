"""The open sessions of agent programs are found, and take wakes while nobody touches a key."""

from __future__ import annotations

import asyncio
import os
import threading
from collections.abc import Callable

import pytest

from tessera.wake import states
from tessera.wake.message_text import frame
from tessera.wake.sessions import codex
from tessera.wake.sessions.session import Session
from tessera.wake.states import Result
from tests.system.agents.homes import Home
from tests.system.agents.model import Model
from tests.system.agents.scripts import long_turn, say
from tests.system.agents.terminals import READY, Terminal
from tests.system.agents.waiting import until

Terminals = Callable[..., Terminal]


def sessions(home: Home) -> list[Session]:
    """Codex's sessions in the home."""
    return codex.find([codex.home_of(home.env)])


def new_id() -> str:
    """The id of a wake."""
    return f"m_{os.urandom(8).hex()}"


def wake(session: Session) -> str:
    """Deliver a wake; its id."""
    message_id = new_id()
    text = frame(message_id, "web", "The task pr-7 is ready.")
    assert asyncio.run(codex.deliver(session, message_id, text)) == Result(states.WRITTEN)
    return message_id


def is_taken_once(session: Session, message_id: str, model: Model) -> bool:
    """Whether the wake gets into the program's own record, and one time to the model."""
    until(lambda: asyncio.run(codex.taken(session, [message_id])), "the wake to be taken")
    return until(lambda: model.times_seen(message_id), "the model to see the wake") == 1


@pytest.mark.parametrize("plain", [True, False], ids=["plain", "tmux"])
def test_codex_that_nobody_has_touched(terminal: Terminals, home: Home, model: Model, plain: bool) -> None:
    """The wake begins the first turn, once, and a draft stays in the composer. A terminal that was closed is
    no session any more.
    """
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
    """Codex holds its queue back then, until the person sends something. A wake does not wait for that. After
    `/new` the session is the new conversation, though the old one stays open for a while.
    """
    screen = terminal()
    screen.start("codex")
    end = threading.Event()
    model.script = long_turn(end)
    screen.enter("Think for long.")
    [session] = until(lambda: [one for one in sessions(home) if one.status == "busy"], "the turn")
    screen.press("Escape")
    screen.until("interrupted")
    end.set()
    model.script = say("Understood.")
    assert is_taken_once(session, wake(session), model)
    screen.until("Worked for")
    screen.type("/new")
    screen.until("start a new")
    screen.press("Enter")
    screen.until("Use current Git worktree")
    screen.press("Enter")
    until(lambda: sessions(home)[0].session_id != session.session_id, "the new conversation")
    assert len(sessions(home)) == 1
    screen.leave()


def test_codex_without_its_server(terminal: Terminals, home: Home, model: Model) -> None:
    """Such a terminal takes wakes once its user has sent a first message, and a wake says so before."""
    screen = terminal()
    screen.enter("codex --no-daemon")
    screen.until(READY["codex"])
    [session] = until(lambda: sessions(home), "the session")
    answer = asyncio.run(codex.deliver(session, new_id(), "too early"))
    assert answer == Result(states.NOT_READY, "no_first_message")
    screen.enter("Hello there.")
    screen.until("Understood")
    assert is_taken_once(session, wake(session), model)
    screen.leave()


def test_codex_asked_once(home: Home, model: Model) -> None:
    """A run of `codex exec` is no session, for Codex loses what is queued for it."""
    end = threading.Event()
    model.script = long_turn(end)
    prompt = "Think for long, once."
    run = home.start("codex", "exec", "--skip-git-repo-check", prompt)
    until(lambda: model.times_seen(prompt), "the turn")
    assert sessions(home) == []
    end.set()
    assert run.wait(60) == 0
