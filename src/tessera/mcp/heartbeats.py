"""Send heartbeats for a connected agent, which cannot call a tool while it runs a long command."""

from __future__ import annotations

import asyncio
from functools import partial
from typing import Any, Final

from tessera.core.errors import RateLimited, TesseraError, Unavailable
from tessera.features.queue.models import Lease
from tessera.mcp import late_calls
from tessera.mcp.tool_catalog import Execute, Tool, internal

RETRY_SECONDS_MAX: Final = 5


class Heartbeats:
    """Runs one agent's operations, and keeps its leases alive until their hard deadlines."""

    def __init__(self, execute: Execute) -> None:
        self._execute = partial(late_calls.run, execute)
        self._held: set[tuple[str, int]] = set()  # task ids and fencing tokens
        self._timers: set[asyncio.Task[None]] = set()
        # A heartbeat's result reveals a reclaimed lease's token, but only the first token can reclaim again.
        self._first_tokens: dict[tuple[str, int], int] = {}

    async def execute(self, tool: Tool, arguments: dict[str, Any]) -> Any:
        """Run a tool's operation. Start or stop heartbeats if it returns or ends a lease."""
        task_id, token = str(arguments.get("task_id")), arguments.get("fencing_token", 0)
        if isinstance(token, int) and (task_id, token) in self._first_tokens:
            token = self._first_tokens[task_id, token]
            arguments = {**arguments, "fencing_token": token}
        response = await self._execute(tool, arguments)
        if tool.row.name in late_calls.ENDS_LEASE or arguments.get("renew"):
            self._held.discard((task_id, token))
        if isinstance(response, Lease):
            if tool.row.name == "claim" or arguments.get("renew"):
                token = response.fencing_token
            elif response.fencing_token != token:
                self._first_tokens[task_id, response.fencing_token] = token
            self._start(response, token)
        return response

    async def close(self) -> None:
        """Stop all heartbeats. The leases are left to expire, so an agent that reconnects can continue."""
        self._held.clear()
        for timer in self._timers:
            timer.cancel()
        await asyncio.gather(*self._timers, return_exceptions=True)

    def _start(self, lease: Lease, token: int) -> None:
        if (lease.task_id, token) not in self._held:
            self._held.add((lease.task_id, token))
            timer = asyncio.create_task(self._keep_alive(lease, token))
            self._timers.add(timer)
            timer.add_done_callback(self._timers.discard)

    async def _keep_alive(self, lease: Lease, token: int) -> None:
        held, request = (lease.task_id, token), {"task_id": lease.task_id, "fencing_token": token}
        seconds = lease.heartbeat_seconds / 2  # a queue may allow no missed heartbeat
        while held in self._held and lease.expires_at != lease.hard_expires_at:
            await asyncio.sleep(seconds)
            try:
                if held in self._held:
                    lease = await self._execute(internal("heartbeat"), request)
                    seconds = lease.heartbeat_seconds / 2
            except TesseraError as error:
                if error.definite and not isinstance(error, Unavailable | RateLimited):
                    break  # the agent's next call gets the same error
                seconds = min(seconds, RETRY_SECONDS_MAX)
        self._held.discard(held)
