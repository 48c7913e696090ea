"""Serve the MCP tools over stdio, backed by a local store or a remote service.

MCP clients allow a server only a few seconds to start, and many servers may be starting at the same time. To
start quickly, the server does not import or open the store until the first tool call.

One server can serve several conversations of an agent program. If it is started with queues, the agent joins
them, and is woken for their tasks.
"""

from __future__ import annotations

import asyncio
import logging
import os
import sys
from functools import cache, partial
from typing import TYPE_CHECKING, Any, Final

import tessera
from tessera.core import running_labels
from tessera.core.errors import TesseraError
from tessera.core.locations.git_layout import is_agents_process
from tessera.core.locations.store_urls import is_service
from tessera.core.loggers import get_logger
from tessera.mcp import stdio, tool_server
from tessera.mcp.declarations import Caller, Offer, Result

if TYPE_CHECKING:
    from tessera.mcp.tool_catalog import Tool
    from tessera.team.joined.launch import Launch
    from tessera.team.joined.routing import Conversations

log = get_logger("tessera.mcp")
JOIN_SECONDS: Final = 0.5  # after the start, so that the imports for joining do not delay the handshake


def serve(launch: Launch, *, held: bool = False) -> None:
    """Serve Tessera's MCP tools over stdin and stdout, until stdin is closed.

    Set `held` if the agent is run by a worker process that claims and submits tasks on its behalf. The tools
    for those operations are then hidden. See `tool_server` for the other restrictions.
    """
    logging.basicConfig(stream=sys.stderr, level=logging.WARNING)
    asyncio.run(_serve(launch, held))


async def _serve(launch: Launch, held: bool) -> None:
    stores: dict[str | None, _Service | _Local] = {}  # by API key

    async def execute(key: str | None, tool: Tool, arguments: dict[str, Any]) -> Any:
        try:
            if not stores and not launch.queues:  # a joined session knows its terminal's environment
                from tessera.team.started import autostart

                autostart.serve_agent(lambda: os.environ)
            if key not in stores:
                stores[key] = (_Service if is_service(launch.url) else _Local)(launch.url, key)
            return await stores[key].call(tool, arguments)
        except TesseraError:
            raise
        except Exception:
            log.exception("a tool failed")
            raise TesseraError from None

    @cache
    def conversations() -> Conversations:
        from tessera.core.runtime import real_runtime
        from tessera.team.joined.routing import Conversations

        return Conversations(launch, lambda key: partial(execute, key), real_runtime())

    async def call(caller: Caller, name: str, arguments: dict[str, Any]) -> Result:
        if held:
            return await tool_server.call(
                launch.form, name, arguments, partial(execute, launch.key), held=True
            )
        return await conversations().call(caller, name, arguments)

    async def join() -> None:
        await asyncio.sleep(JOIN_SECONDS)
        await conversations().keep_joined()

    joining = None
    offer = Offer(
        tool_server.instructions(launch.form, held=held),
        partial(tool_server.listed, launch.form, held=held),
        call,
        instance=launch.instance if launch.queues else None,
    )
    lacks_key = is_service(launch.url) and not (launch.key or os.environ.get("TESSERA_KEY"))
    if (lacks_key or launch.queues) and is_agents_process():
        # An agent that Tessera started has inherited the user's MCP settings. Offer it no tools, because it
        # would confuse them with those for its own task.
        offer = Offer("", list, call)
    elif launch.queues:
        joining = asyncio.create_task(join())
    try:
        await stdio.serve(offer)
    finally:
        if joining is not None:
            joining.cancel()
        if conversations.cache_info().currsize:  # only if it was created
            await conversations().close()
        for store in stores.values():
            await store.close()


def _with_labels(tool: Tool, arguments: dict[str, Any]) -> Any:
    """Let a task that an agent enqueues inherit the labels of the task for which the agent was started."""
    is_enqueue = tool.row.name == "enqueue"
    return running_labels.added_to(arguments, running_labels.current()) if is_enqueue else arguments


class _Service:
    """A backend that sends tool calls to a Tessera service.

    Cancelling a call closes its connection. The service then releases any task that the call had claimed.
    """

    def __init__(self, url: str, key: str | None) -> None:
        from tessera.core.runtime import real_runtime
        from tessera.opening import auto_start_for

        self._client = tessera.AsyncClient(url, key)
        self._auto_start = auto_start_for(url, real_runtime())
        self._connect = partial(tessera.Client, url, key)

    async def call(self, tool: Tool, arguments: dict[str, Any]) -> Any:
        """Send the tool's operation to the service."""
        _, document = tool.ask(_with_labels(tool, arguments))
        response = await self._client.door.call(tool.row.name, document)
        if self._auto_start and not tool.row.reads:
            with self._connect() as store:  # it connects only for a decision
                await asyncio.to_thread(self._auto_start.after_request, store, tool.row.name, document)
        return response

    async def close(self) -> None:
        """Close the connections."""
        await self._client.close()


class _Local:
    """A backend that runs tool calls on a store opened in this process.

    Each operation runs in a thread and cannot be interrupted. A call that waits, such as a claim, polls the
    store repeatedly. It can be cancelled between polls.
    """

    def __init__(self, url: str, key: str | None) -> None:
        from tessera.opening import LocalTransport

        self._store = tessera.open(url, key=key)
        if isinstance(self._store.door, LocalTransport):
            self._store.door.name_owner("MCP")

    async def call(self, tool: Tool, arguments: dict[str, Any]) -> Any:
        """Run the tool's operation. If the call asks to wait, poll until there is a result or the time is up.

        Polling is needed because this process is not notified when another process changes the store.
        """
        from tessera.opening import POLL_SECONDS
        from tessera.queue import long_polling

        clock = asyncio.get_running_loop().time
        until = clock() + long_polling.seconds(tool.ask(arguments)[0])
        without_wait = {name: value for name, value in arguments.items() if name not in long_polling.FIELDS}
        _, document = tool.ask(_with_labels(tool, without_wait))
        while True:
            response = await self._call_once(tool.row.name, document)
            if long_polling.ends_wait(response) or clock() >= until:
                return response
            await asyncio.sleep(POLL_SECONDS)

    async def close(self) -> None:
        """Close the store."""
        self._store.close()

    async def _call_once(self, operation: str, document: bytes) -> Any:
        """Run one operation in a thread. If the call is cancelled, release any task that it has claimed."""
        from tessera.models import Claimed, Lease

        running = asyncio.ensure_future(asyncio.to_thread(self._store.door.call, operation, document))
        try:
            return await asyncio.shield(running)
        except asyncio.CancelledError:
            response = await running
            if operation in ("claim", "claim_next") and isinstance(response, Lease | Claimed):
                await asyncio.to_thread(self._store.release, response.task_id, response.fencing_token)
            raise
