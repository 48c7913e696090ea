"""Session endpoints, which deliver through an agent program's own message channel instead of typing.

A wake is handed over only while the session is idle. It therefore starts its own turn, and waits in the
durable store instead of in a program that may exit. A wake that the session may already have is never sent
again.

Why: docs/decisions/wakes.md#native-channels-first
"""

from __future__ import annotations

from tessera.wake import states
from tessera.wake.deliveries import Delivery
from tessera.wake.endpoints.hook import owner_liveness
from tessera.wake.endpoints.protocol import ALIVE, Gate, Liveness
from tessera.wake.message_text import frame
from tessera.wake.rows import EndpointRow, MessageRow
from tessera.wake.sessions.live_sessions import LiveSessions
from tessera.wake.sessions.session import Session
from tessera.wake.states import Result


class SessionEndpoint:
    """An endpoint for a live session, either discovered or running inside an attached terminal."""

    def __init__(self, row: EndpointRow, session: Session | None, sessions: LiveSessions) -> None:
        self._row, self._session, self._sessions = row, session, sessions

    async def identify(self) -> Liveness:
        """Report the endpoint as live while its session is found, or stale while only its process remains."""
        if self._session is not None:
            return ALIVE
        liveness = await owner_liveness(self._row)
        return liveness if liveness.state in states.ENDED else Liveness(states.STALE, "session_not_found")

    async def ready(self, message: MessageRow) -> str | None:
        """Return why the session cannot receive a wake, or None if it is idle or its status is unknown."""
        session = await self._current()
        if session is None:
            return "session_not_found"
        if session.trouble:
            return session.trouble
        return {"busy": states.BUSY, "blocked": states.BLOCKED}.get(session.status)

    async def write(self, delivery: Delivery, gate: Gate) -> Result:
        """Hand the wake to the session, unless the session may already have it."""
        message = delivery.message
        session = await self._current()
        if session is None:
            return Result(states.NOT_READY, "session_not_found")
        program = self._sessions.programs[session.program]
        if delivery.handed_before:
            return Result(states.WRITTEN, "already_queued")
        if message.total_attempts > 1 and await program.taken(session, [message.message_id]):
            return Result(states.WRITTEN, "already_queued")
        if not await gate.typing() or gate.late():
            return Result(states.NOT_READY, "lease_lost")
        text = frame(message.message_id, message.sender_repo, message.body)
        result = await program.deliver(session, message.message_id, text)
        if result.outcome == states.WRITTEN:
            await gate.typed()
        return result

    async def _current(self) -> Session | None:
        return None if self._session is None else await self._sessions.refreshed(self._session)
