"""An open session of opencode is found, and takes a wake while nobody touches a key."""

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


def test_opencode_that_nobody_has_touched(terminal: Terminals, home: Home, model: Model) -> None:
    """The wake begins a conversation, which the terminal shows with the draft under it."""
    screen = terminal()
    screen.enter("opencode --port 0")
    screen.until(READY["opencode"])
    screen.type("half a thought")
    screen.until("half a thought")
    homes = [opencode.home_of(home.env)]
    [session] = until(
        lambda: [one for one in opencode.find(homes) if one.status != "unknown"], "its server to answer"
    )
    assert (session.folder, session.status, session.trouble) == (str(home.project), "idle", "")
    text = frame(MESSAGE_ID, "web", "The task pr-7 is ready.")
    assert asyncio.run(opencode.deliver(session, MESSAGE_ID, text)) == Result(states.WRITTEN)
    until(lambda: asyncio.run(opencode.taken(session, [MESSAGE_ID])), "the wake to be taken")
    screen.until("(?s)Understood.*half a thought")
    assert model.times_seen(MESSAGE_ID) == 1
