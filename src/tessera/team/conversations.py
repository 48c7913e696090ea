"""Give each conversation of an MCP client its own leases, API key and name.

Codex runs the conversations of all terminals in one background server, with the first terminal's environment.
"""

from __future__ import annotations

import asyncio
import os
import platform
import threading
from collections.abc import Callable
from pathlib import Path
from typing import Any, Final, NamedTuple

from tessera import app
from tessera.core.errors import TesseraError, Unavailable
from tessera.core.locations.store_urls import is_service
from tessera.core.runtime import real_runtime
from tessera.library import Tessera
from tessera.mcp.protocol import Result
from tessera.mcp.short_tools import error_result
from tessera.mcp.tool_catalog import Execute
from tessera.messages import Mail
from tessera.messages.default_catalog import default_catalog
from tessera.team.launch import Launch
from tessera.team.leases.agent_session import AgentSession
from tessera.team.leases.lease_tokens import LeaseTokens
from tessera.team.sessions import names, own_agent
from tessera.team.sessions.conversation import Conversation, Host
from tessera.team.sessions.holder import Holder
from tessera.team.sessions.joined_session import JoinedSession, Team
from tessera.team.sessions.joining import Joining
from tessera.team.tools import joined_tools, peer_tools, tool_sets
from tessera.wake import paths
from tessera.wake.client import Client
from tessera.wake.gita import gita_registry
from tessera.wake.on_demand import ServiceStarter
from tessera.wake.reporting import presence

SEARCHES_MAX: Final = 60  # one per second; Claude Code may register itself after it has started its servers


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
        self._finding = threading.Lock()
        self._host: Host | None = None
        self._joining: Joining | None = None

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
        for _ in range(SEARCHES_MAX):
            if self._find_host(or_unknown=False) is not None:
                assert self._joining is not None
                self._joining.run()
            self._runtime.sleep(1)

    async def close(self) -> None:
        """Stop all heartbeats."""
        for tools in self._tools.values():
            await tools.session.close()

    async def _open(self, thread: str) -> _Tools:
        host, holder, key = await asyncio.to_thread(self._identify, thread)
        tokens = LeaseTokens(paths.state_home(host.agent.environ) / "tessera" / "leases" / host.store_id)
        return _Tools(
            holder, AgentSession(self._backend(key), holder, tokens, self._runtime, self._launch.form)
        )

    def _identify(self, thread: str) -> tuple[Host, Holder, str | None]:
        host = self._find_host(or_unknown=True)
        assert host is not None
        holder = Conversation(host, thread) if self._joining is None else self._joining.session(thread)
        return host, holder, self._key(host.agent, thread)

    def _find_host(self, *, or_unknown: bool) -> Host | None:
        with self._finding:
            if self._host is not None:
                return self._host
            agent = own_agent.find(self._launch.name, self._launch.instance)
            if agent is None and not or_unknown:
                return None
            host = self._host_of(agent or own_agent.Agent())
            if self._launch.queues:
                self._joining = Joining(host, self._team(host.agent))
            self._host = host
            return host

    def _host_of(self, agent: own_agent.Agent) -> Host:
        environ = agent.environ
        return Host(
            agent=agent,
            process=presence.this_process(),
            store_id=presence.store_id(self._launch.url),
            wakes=Client(environ.get("TESSERA_WAKE_SOCKET") or paths.socket_path(environ)),
            presence=presence.Presence(paths.state_directory(environ)),
            runtime=self._runtime,
        )

    def _team(self, agent: own_agent.Agent) -> Team:
        url = self._launch.url
        here = Path.cwd()
        registry = gita_registry.Registry(gita_registry.registry_path(agent.environ), self._runtime)

        def open_store(thread: str) -> Tessera:
            if not is_service(url):
                app.existing(url)
            return app.open(url, key=self._key(agent, thread))

        return Team(
            queues=self._launch.queues,
            source=url if "://" in url else os.path.realpath(url),
            open_store=open_store,
            mail=Mail(default_catalog(agent.environ), runtime=self._runtime),
            stem=names.stem(platform.node(), registry.name_of(here) or here.name, agent.program),
            directory=str(here),
            start_wakes=ServiceStarter(agent.environ, self._runtime),
        )

    def _key(self, agent: own_agent.Agent, thread: str) -> str | None:
        """Return a conversation's API key: that of the key file, or else that of its own terminal."""
        if self._launch.key or not is_service(self._launch.url):
            return self._launch.key
        return agent.terminal_variable(thread, "TESSERA_KEY") or None  # None uses this process's variable
