"""Route each MCP tool call to its conversation, which has its own leases, API key and name.

One MCP server may serve several conversations: Codex runs those of all terminals in one background server,
with the first terminal's environment.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from threading import Thread
from typing import Any

from tessera.core.errors import TesseraError, Unavailable
from tessera.core.runtime import Runtime
from tessera.mcp.declarations import Caller, Result
from tessera.mcp.short_tools import error_result
from tessera.mcp.tool_catalog import Execute
from tessera.team.joined import joining
from tessera.team.joined.joined_session import JoinedSession
from tessera.team.joined.joining import OwnSessions
from tessera.team.joined.launch import Launch
from tessera.team.joined.leases.agent_session import AgentSession
from tessera.team.joined.leases.lease_files import LeaseTokens
from tessera.team.joined.teammate import Teammate
from tessera.team.joined.tools import decisions, tool_sets
from tessera.wake import paths


class Conversations:
    """The conversations of this MCP server's client. `backend` returns what runs operations with a key."""

    def __init__(self, launch: Launch, backend: Callable[[str | None], Execute], runtime: Runtime) -> None:
        self._launch = launch
        self._backend = backend
        self._runtime = runtime
        self._tools: dict[str, Teammate | AgentSession] = {}  # by thread
        self._opening = asyncio.Lock()
        self._sessions = OwnSessions(launch, self._runtime)

    async def call(self, caller: Caller, name: str, arguments: dict[str, Any]) -> Result:
        """Call a tool for a conversation."""
        try:
            tools = await self._tools_of(caller.thread)
        except TesseraError as error:
            return error_result(error)
        except OSError as error:
            return error_result(Unavailable(f"cannot set up this session: {error}", definite=True))
        if isinstance(tools, Teammate):
            return await tools.call(name, arguments, caller)
        execute = partial(decisions.execute_unjoined, tools)
        return await tool_sets.call(self._launch.form, name, arguments, execute)

    async def keep_joined(self) -> None:
        """Join the agent's sessions, and look after each from then on, even before it calls a tool."""
        Thread(target=self._sessions.keep_joined, name="tessera-joined", daemon=True).start()
        while True:
            await asyncio.sleep(joining.QUIET_SECONDS if self._tools else joining.POLL_SECONDS)
            for thread in await asyncio.to_thread(self._sessions.threads):
                with suppress(TesseraError, OSError):  # a tool call reports it
                    await self._tools_of(thread)

    async def close(self) -> None:
        """Stop all heartbeats."""
        for tools in self._tools.values():
            await tools.close()

    async def _tools_of(self, thread: str) -> Teammate | AgentSession:
        async with self._opening:
            if thread not in self._tools:
                self._tools[thread] = await self._open(thread)
        return self._tools[thread]

    async def _open(self, thread: str) -> Teammate | AgentSession:
        host, holder, key = await asyncio.to_thread(self._sessions.identify, thread)
        directory = paths.state_home(host.agent.environ) / "tessera" / "leases" / host.store_id
        execute = self._backend(key)
        if isinstance(holder, JoinedSession):
            return Teammate(holder, execute, directory, self._runtime, self._launch.form)
        return AgentSession(execute, holder, LeaseTokens(directory), self._runtime, self._launch.form)
