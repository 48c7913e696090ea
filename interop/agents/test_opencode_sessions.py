"""An open opencode session is discovered and receives a wake without any keyboard input."""

from __future__ import annotations

import asyncio
from collections.abc import Callable

from tessera.wake import states
from tessera.wake.message_text import frame
from tessera.wake.sessions import opencode
from tessera.wake.states import Result
from tests.system.agents.homes import Home
from tests.system.agents.model import Model
from tests.system.agents.terminals import READY, Terminal
from tests.system.agents.waiting import until

Terminals = Callable[..., Terminal]
MESSAGE_ID = "m_0123456789abcdef"


def test_wake_reaches_an_unused_opencode_session(terminal: Terminals, home: Home, model: Model) -> None:
    """The wake starts a conversation, and the user's draft stays in the input box below it."""
    screen = terminal()
    screen.enter("opencode --port 0")
    screen.until(READY["opencode"])
    screen.type("half a thought")
    screen.until("half a thought")
    homes = [opencode.home_of(home.env)]
    [session] = until(
        lambda: [found for found in opencode.find(homes) if found.status != "unknown"], "its server to answer"
    )
    assert (session.folder, session.status, session.trouble) == (str(home.project), "idle", "")
    text = frame(MESSAGE_ID, "web", "The task pr-7 is ready.")
    assert asyncio.run(opencode.deliver(session, MESSAGE_ID, text)) == Result(states.WRITTEN)
    until(lambda: asyncio.run(opencode.taken(session, [MESSAGE_ID])), "the wake to be taken")
    screen.until("(?s)Understood.*half a thought")
    assert model.times_seen(MESSAGE_ID) == 1
