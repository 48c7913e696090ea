"""Keep the text of tasks out of the wake service's files, where erasing a task could not reach it.

The wakes (prompts for running agents) that Tessera's MCP server sends quote titles, questions and results.
Their text is held only in memory, until it is delivered. The database and the log of accepted wakes get a
fixed placeholder, `STAND_IN`, with a hash that detects a reused idempotency key. If the text is gone, as
after a restart, the agent gets the placeholder, which names the tools to call instead.
"""

from __future__ import annotations

import hashlib
from typing import Final

from msgspec.structs import replace

from tessera.wake.protocol import MCP_CLIENT_ID
from tessera.wake.storage.rows import MessageRow

STAND_IN: Final = "Tessera has news for you. Call status and read_mail, and heartbeat if you hold a task."


def stored_body(client_id: str, body: str) -> str:
    """Return what to write to disk for a wake's body."""
    if client_id != MCP_CLIENT_ID or body.startswith(STAND_IN):
        return body
    return f"{STAND_IN}\nsha256:{hashlib.sha256(body.encode()).hexdigest()}"


class TaskTexts:
    """The bodies that are not stored, by message id."""

    def __init__(self) -> None:
        # A released body becomes "", so that `is_lost` can distinguish it from a missing one.
        self._bodies: dict[str, str] = {}

    def hold(self, client_id: str, message_id: str, body: str) -> str:
        """Return a new wake's `stored_body`, and hold the original if that differs."""
        if client_id == MCP_CLIENT_ID:
            self._bodies[message_id] = body
        return stored_body(client_id, body)

    def release(self, message_id: str) -> None:
        """Drop a wake's text. Any further delivery has the stand-in."""
        if message_id in self._bodies:
            self._bodies[message_id] = ""

    def for_delivery(self, row: MessageRow) -> MessageRow:
        """Return a wake with the body to deliver: its original text if still held, or the stand-in."""
        if row.client_id != MCP_CLIENT_ID:
            return row
        if body := self._bodies.get(row.message_id):
            return replace(row, body=body)
        self._bodies.pop(row.message_id, None)
        return replace(row, body=STAND_IN)

    def is_lost(self, row: MessageRow) -> bool:
        """Return True if the agent may have got the stand-in instead of the text."""
        return row.client_id == MCP_CLIENT_ID and row.message_id not in self._bodies
