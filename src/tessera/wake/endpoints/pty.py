"""Deliver wake-up prompts to agents that `tessera wake run` started in a pseudo-terminal (pty).

The `wake run` process, called the wrapper, sees all of the terminal's input and output. The service sends
each prompt to the wrapper, which types it into the terminal if that is safe.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from typing import Any

from tessera.wake import states
from tessera.wake.endpoints.protocol import ALIVE, Gate, Liveness
from tessera.wake.limits import LEASE_MS, WRITE_US
from tessera.wake.storage.deliveries import Delivery
from tessera.wake.storage.rows import EndpointRow, MessageRow

READY_SECONDS = 3.0
WRITE_SECONDS = WRITE_US / 1e6
Send = Callable[[dict[str, Any]], Awaitable[None]]


class WrapperConnection:
    """The service's connection to one `wake run` process (a wrapper).

    Responses are matched to requests by key.
    """

    def __init__(self, send: Send) -> None:
        self._send = send
        self._waiting: dict[str, asyncio.Future[dict[str, Any]]] = {}

    async def request(self, key: str, payload: dict[str, Any], seconds: float) -> dict[str, Any]:
        """Call the `wake run` process and await its reply. Raises `TimeoutError` or `ConnectionError`."""
        response: asyncio.Future[dict[str, Any]] = asyncio.get_running_loop().create_future()
        self._waiting[key] = response
        try:
            await self._send(payload)
            async with asyncio.timeout(seconds):
                return await response
        finally:
            self._waiting.pop(key, None)

    def resolve(self, key: str, response: dict[str, Any]) -> None:
        """Complete the request with this key. A response that matches no request is dropped."""
        waiting = self._waiting.get(key)
        if waiting is not None and not waiting.done():
            waiting.set_result(response)

    def close(self) -> None:
        """Fail all pending requests, because the connection has closed."""
        for waiting in self._waiting.values():
            if not waiting.done():
                waiting.set_exception(ConnectionError("the wrapper disconnected"))


class PtyEndpoint:
    """Delivers wake-up prompts through the `tessera wake run` process that started the agent."""

    def __init__(self, row: EndpointRow, wrappers: dict[str, WrapperConnection]) -> None:
        self._endpoint_id = row.endpoint_id
        self._wrappers = wrappers

    async def identify(self) -> Liveness:
        """Check that the agent's session is alive, meaning that its `wake run` process is connected."""
        return ALIVE if self._endpoint_id in self._wrappers else Liveness(states.STALE, "not_connected")

    async def ready(self, message: MessageRow) -> str | None:
        """Ask the `wake run` process whether it can type a wake-up prompt into its terminal now.

        Return None if so, or else the reason why not.
        """
        wrapper = self._wrappers.get(self._endpoint_id)
        if wrapper is None:
            return "not_connected"
        payload = {"event": "look", "message_id": message.message_id}
        try:
            response = await wrapper.request(message.message_id, payload, READY_SECONDS)
        except (TimeoutError, ConnectionError) as error:
            return f"wrapper_silent: {type(error).__name__}"
        reason = response.get("reason")
        return None if reason is None else str(reason)

    async def write(self, delivery: Delivery, gate: Gate) -> states.Result:
        """Ask `tessera wake run` to type a prompt into the agent's terminal, and return the outcome."""
        wrapper = self._wrappers.get(self._endpoint_id)
        message = delivery.message
        if wrapper is None:
            return states.Result(states.LOST, "not_connected")
        if not await gate.typing() or gate.late():
            return states.Result(states.NOT_READY, "lease_lost")
        payload = {
            "event": "inject",
            "message_id": message.message_id,
            "lease_id": delivery.lease_id,
            "attempt": message.total_attempts,
            "text": delivery.framed(),
            "within_ms": min(LEASE_MS, WRITE_US // 1_000),
        }
        try:
            response = await wrapper.request(delivery.lease_id, payload, WRITE_SECONDS)
        except (TimeoutError, ConnectionError) as error:
            return states.Result(states.STAGED, f"wrapper_silent: {type(error).__name__}")
        outcome = response.get("outcome")
        if outcome not in states.OUTCOMES:
            return states.Result(states.STAGED, "wrapper_unclear")
        await gate.typed()
        return states.Result(outcome, None if response.get("reason") is None else str(response["reason"]))
