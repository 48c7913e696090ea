"""Give each conversation of an MCP client its own leases, API key and name.

Codex runs the conversations of all terminals in one background server, with the first terminal's environment.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Any, NamedTuple

from tessera.core.errors import TesseraError, Unavailable
from tessera.core.runtime import real_runtime
from tessera.mcp.protocol import Result
from tessera.mcp.short_tools import error_result
from tessera.mcp.tool_catalog import Execute
from tessera.team.launch import Launch
from tessera.team.leases.agent_session import AgentSession
from tessera.team.leases.lease_tokens import LeaseTokens
from tessera.team.sessions.holder import Holder
from tessera.team.sessions.joined_session import JoinedSession
from tessera.team.sessions.own_sessions import OwnSessions
from tessera.team.tools import joined_tools, peer_tools, tool_sets
from tessera.wake import paths


class _Tools(NamedTuple):
    """What runs one conversation's tool calls."""

    holder: Holder
    session: AgentSession


class Conversations:
    """The conversations of this MCP server's client. `backend` returns what runs operations with a key."""

    def __init__(self, launch: Launch, backend: Callable[[str | None], Execute]) -> None:
        self._launch = launch
        self._backend = backend
        self._runtime = real_runtime()
        self._tools: dict[str, _Tools] = {}  # by thread
        self._opening = asyncio.Lock()
        self._sessions = OwnSessions(launch, self._runtime)

    async def call(self, thread: str, name: str, arguments: dict[str, Any]) -> Result:
        """Call a tool for a conversation."""
        try:
            async with self._opening:
                if thread not in self._tools:
                    self._tools[thread] = await self._open(thread)
        except TesseraError as error:
            return error_result(error)
        except OSError as error:
            return error_result(Unavailable(f"cannot set up this session: {error}", definite=True))
        holder, session = self._tools[thread]
        if isinstance(holder, JoinedSession):
            if name in peer_tools.TOOLS:
                return await peer_tools.call(holder, name, arguments)
            arguments = joined_tools.with_identity(name, arguments, holder.name, self._launch.queues)
        return await tool_sets.call(self._launch.form, name, arguments, session.execute)

    def keep_joined(self) -> None:
        """Join the agent's sessions, and wake them until the process exits. Run this in a thread."""
        self._sessions.keep_joined()

    async def close(self) -> None:
        """Stop all heartbeats."""
        for tools in self._tools.values():
            await tools.session.close()

    async def _open(self, thread: str) -> _Tools:
        host, holder, key = await asyncio.to_thread(self._sessions.identify, thread)
        tokens = LeaseTokens(paths.state_home(host.agent.environ) / "tessera" / "leases" / host.store_id)
        return _Tools(
            holder, AgentSession(self._backend(key), holder, tokens, self._runtime, self._launch.form)
        )
