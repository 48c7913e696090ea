"""Deliver wake-up prompts through an agent program's own socket, queue or server.

A prompt is sent only while the session is idle, so that it starts a new agent turn. Until then the prompt
stays in the durable store, where it cannot be lost if the agent program exits. A prompt that the session may
already have received is never sent again. Only an interrupt is also sent during a turn.

Why: docs/decisions/messages.md#native-channels-first
"""

from __future__ import annotations

from typing import Final

from tessera.core.canonical_json import json_text
from tessera.wake import states
from tessera.wake.endpoints.hook import owner_liveness
from tessera.wake.endpoints.protocol import ALIVE, Gate, Liveness
from tessera.wake.message_text import frame
from tessera.wake.protocol import INTERRUPT_METADATA
from tessera.wake.sessions.live_sessions import LiveSessions
from tessera.wake.sessions.session import Session
from tessera.wake.storage.deliveries import Delivery
from tessera.wake.storage.rows import EndpointRow, MessageRow

INTERRUPTING: Final = json_text(INTERRUPT_METADATA)  # as it is stored


class SessionEndpoint:
    """Delivers wake-up prompts through an agent program's own API instead of its terminal.

    When such an API is available, it is used even if the user registered the agent's terminal for typing.
    """

    def __init__(self, row: EndpointRow, session: Session | None, sessions: LiveSessions) -> None:
        self._row = row
        self._session = session
        self._sessions = sessions

    async def identify(self) -> Liveness:
        """Check whether the agent's session still exists.

        The result is one of:

        - `live`: the session is among the running sessions that were last discovered.
        - `gone`: the agent's process has exited.
        - `stale`: the session cannot be found for now, but may return.
        """
        if self._session is not None:
            return ALIVE
        liveness = await owner_liveness(self._row)
        return liveness if liveness.state in states.ENDED else Liveness(states.STALE, "session_not_found")

    async def ready(self, message: MessageRow) -> str | None:
        """Return None if the session can receive a wake-up prompt now, or else the reason why it cannot.

        A session whose status is unknown counts as idle.
        """
        session = await self._current()
        if session is None:
            return "session_not_found"
        if session.trouble:
            return session.trouble
        if session.status == "busy" and message.metadata == INTERRUPTING:
            return None
        return {"busy": states.BUSY, "blocked": states.BLOCKED}.get(session.status)

    async def write(self, delivery: Delivery, gate: Gate) -> states.Result:
        """Send a wake-up prompt to the session, unless an earlier attempt may have delivered it."""
        message = delivery.message
        session = await self._current()
        if session is None:
            return states.Result(states.NOT_READY, "session_not_found")
        program = self._sessions.programs[session.program]
        if delivery.handed_before:
            return states.Result(states.WRITTEN, "already_queued")
        if message.total_attempts > 1 and await program.taken(session, [message.message_id]):
            return states.Result(states.WRITTEN, "already_queued")
        if not await gate.typing() or gate.late():
            return states.Result(states.NOT_READY, "lease_lost")
        # The transcript acknowledges the wake. A shell command would stop the agent at a permission prompt.
        text = frame(message.message_id, message.sender_repo, message.body, asks=False)
        send = program.interrupt if message.metadata == INTERRUPTING else program.deliver
        result = await send(session, message.message_id, text)
        if result.outcome == states.WRITTEN:
            await gate.typed()
        return result

    async def _current(self) -> Session | None:
        return None if self._session is None else await self._sessions.refreshed(self._session)
