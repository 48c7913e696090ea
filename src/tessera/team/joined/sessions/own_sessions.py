"""Find the agent that started this MCP server, and join its sessions."""

from __future__ import annotations

import os
import threading
from pathlib import Path
from typing import Final

from tessera import opening
from tessera.core.locations.default_catalog import default_catalog
from tessera.core.locations.store_paths import is_file, path_of
from tessera.core.locations.store_urls import is_service
from tessera.core.runtime import Runtime
from tessera.core.system.host_name import host_name
from tessera.library import Tessera
from tessera.messages import Mail
from tessera.team.joined import membership
from tessera.team.joined.joined_session import Team
from tessera.team.joined.joining import Joining
from tessera.team.joined.launch import Launch
from tessera.team.joined.sessions import own_agent
from tessera.team.joined.sessions.conversation import Conversation, Host
from tessera.team.joined.sessions.holder import Holder
from tessera.team.joined.sessions.programs.agent import Agent
from tessera.wake import paths
from tessera.wake.client import Client
from tessera.wake.gita import gita_registry
from tessera.wake.on_demand import ServiceStarter
from tessera.wake.reporting import presence

SEARCHES_MAX: Final = 15  # one per second; Claude Code may register itself after it has started its servers


class OwnSessions:
    """The sessions of this MCP server's client. The methods may block."""

    def __init__(self, launch: Launch, runtime: Runtime) -> None:
        self._launch = launch
        self._runtime = runtime
        self._finding = threading.Lock()
        self._host: Host | None = None
        self._joining: Joining | None = None

    def threads(self) -> list[str]:
        """Return the threads that have joined, even if they have not called a tool yet."""
        return [] if self._joining is None else self._joining.threads()

    def keep_joined(self) -> None:
        """Join the agent's sessions, and wake them until the process exits. Run this in a thread."""
        for _ in range(SEARCHES_MAX):
            if self._find_host(or_unknown=False) is not None:
                break
            self._runtime.sleep(1)
        self._find_host(or_unknown=True)
        assert self._joining is not None
        self._joining.run()

    def identify(self, thread: str) -> tuple[Host, Holder, str | None]:
        """Return the surroundings, the conversation and the API key of a tool call."""
        host = self._find_host(or_unknown=True)
        assert host is not None
        holder = Conversation(host, thread) if self._joining is None else self._joining.session(thread)
        return host, holder, self._key(host.agent, thread)

    def _find_host(self, *, or_unknown: bool) -> Host | None:
        with self._finding:
            if self._host is not None:
                return self._host
            agent = own_agent.find_agent(
                self._launch.name, self._launch.instance, joins=bool(self._launch.queues)
            )
            if agent is None and not or_unknown:
                return None
            host = self._host_of(agent or Agent())
            if self._launch.queues:
                self._joining = Joining(host, self._team(host.agent))
            self._host = host
            return host

    def _host_of(self, agent: Agent) -> Host:
        environ = agent.environ
        return Host(
            agent=agent,
            process=presence.this_process(),
            store_id=presence.store_id(self._launch.url),
            wakes=Client(environ.get("TESSERA_WAKE_SOCKET") or paths.socket_path(environ)),
            presence=presence.Presence(paths.state_directory(environ)),
            runtime=self._runtime,
        )

    def _team(self, agent: Agent) -> Team:
        url = self._launch.url
        here = Path.cwd()
        registry = gita_registry.Registry(gita_registry.registry_path(agent.environ), self._runtime)

        def open_store(thread: str) -> Tessera:
            if not is_service(url):
                opening.existing(url)
            return opening.open(url, key=self._key(agent, thread))

        return Team(
            queues=self._launch.queues,
            source=url if "://" in url else os.path.realpath(url),
            open_store=open_store,
            mail=Mail(default_catalog(agent.environ), runtime=self._runtime),
            stem=membership.name_stem(
                host_name(agent.environ), registry.name_of(here) or here.name, agent.program
            ),
            directory=str(here),
            start_wakes=ServiceStarter(agent.environ, self._runtime),
            store_log=f"{path_of(url)}-wal" if is_file(url) else "",
        )

    def _key(self, agent: Agent, thread: str) -> str | None:
        """Return a conversation's API key: that of the key file, or else that of its own terminal."""
        if self._launch.key or not is_service(self._launch.url):
            return self._launch.key
        return agent.terminal_variable(thread, "TESSERA_KEY") or None  # None uses this process's variable
