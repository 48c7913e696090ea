"""The tools over stdin and stdout, on a store's file or database, or as a bridge to a service.

A client may wait only seconds for a server to start, and many start at once. So the store, and all that is
needed to ask it, is loaded when a tool is first called.
"""

from __future__ import annotations

import asyncio
import logging
import sys
from typing import TYPE_CHECKING, Any, Protocol

from tessera.core.errors import TesseraError
from tessera.core.store_urls import is_service
from tessera.mcp import stdio, tool_server

if TYPE_CHECKING:
    from tessera.mcp.protocol import Result
    from tessera.mcp.tool_catalog import Tool

log = logging.getLogger("tessera.mcp")


class _Store(Protocol):
    """Where the tools' verbs are carried out."""

    async def call(self, tool: Tool, arguments: dict[str, Any]) -> Any:
        """A verb's answer. A claim that is cancelled leaves no lease."""

    async def close(self) -> None:
        """Let go of it."""


def serve(url: str, key: str | None, form: tool_server.Form, without: frozenset[str] = frozenset()) -> None:
    """Serve until stdin ends, but for the tools of those names."""
    logging.basicConfig(stream=sys.stderr, level=logging.WARNING)
    asyncio.run(_serve(url, key, form, without))


async def _serve(url: str, key: str | None, form: tool_server.Form, without: frozenset[str]) -> None:
    store: _Store | None = None

    async def carry(tool: Tool, arguments: dict[str, Any]) -> Any:
        nonlocal store
        try:
            if store is None:
                store = (_Service if is_service(url) else _Local)(url, key)
            return await store.call(tool, arguments)
        except TesseraError:
            raise
        except Exception:
            log.exception("a tool failed")
            raise TesseraError from None

    async def call(name: str, arguments: dict[str, Any]) -> Result:
        return await tool_server.call(form, name, arguments, carry, without)

    try:
        await stdio.serve(tool_server.server(form, without), call)
    finally:
        if store is not None:
            await store.close()


class _Service:
    """A running service. A call that is cancelled hangs up, and the service gives back what it claimed."""

    def __init__(self, url: str, key: str | None) -> None:
        import tessera

        self._client = tessera.AsyncClient(url, key)

    async def call(self, tool: Tool, arguments: dict[str, Any]) -> Any:
        """Ask the service."""
        return await self._client.door.call(tool.row.name, tool.ask(arguments)[1])

    async def close(self) -> None:
        """Close the connections."""
        await self._client.close()


class _Local:
    """A store in this process. A verb runs in a thread and comes to its end; between two looks of one that
    waits it can be cancelled.
    """

    def __init__(self, url: str, key: str | None) -> None:
        import tessera

        self._store = tessera.open(url, key=key)

    async def call(self, tool: Tool, arguments: dict[str, Any]) -> Any:
        """Ask the store, and again while there is time left: nobody tells what other processes do to it."""
        from tessera.app import WAIT_LOOK_SECONDS
        from tessera.queue import waitable

        clock = asyncio.get_running_loop().time
        until = clock() + waitable.seconds(tool.ask(arguments)[0])
        once = tool.ask({name: value for name, value in arguments.items() if name not in waitable.FIELDS})[1]
        while True:
            answer = await self._once(tool.row.name, once)
            if waitable.is_enough(answer) or clock() >= until:
                return answer
            await asyncio.sleep(WAIT_LOOK_SECONDS)

    async def close(self) -> None:
        """Close the store."""
        self._store.close()

    async def _once(self, verb: str, document: bytes) -> Any:
        from tessera.queue.models import Lease

        running = asyncio.ensure_future(asyncio.to_thread(self._store.door.call, verb, document))
        try:
            return await asyncio.shield(running)
        except asyncio.CancelledError:
            answer = await running
            if verb == "claim" and isinstance(answer, Lease):
                await asyncio.to_thread(self._store.release, answer.task_id, answer.fencing_token)
            raise
