"""Explain why no agent is working on a queue's tasks, for `status`, `logs`, `enqueue` and the doctors.

An idle agent session gets tasks in one of two ways: it has joined the queue through Tessera's MCP server, or
a bridge process (`tessera wake bridge`) wakes it. A bridge finds repositories in the registry of the tool
gita.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Iterator
from contextlib import suppress
from functools import cached_property
from pathlib import Path
from typing import TYPE_CHECKING

from tessera.core.errors import TesseraError
from tessera.core.locations import repository_store
from tessera.core.runtime import real_runtime
from tessera.monitoring.agent_reasons import AgentReasons, Reason
from tessera.team.joined import known_agents
from tessera.team.setup import set_up_record
from tessera.team.setup.set_up_record import Installed
from tessera.wake.paths import state_directory
from tessera.wake.presence import Member, Presence, RunningBridge, store_id

if TYPE_CHECKING:
    from tessera.library import Tessera
    from tessera.models import AgentView


class Agents(AgentReasons):
    """A snapshot of the agents that serve the store at `url`, and of its bridges on this machine."""

    def __init__(self, url: str, store: Callable[[], Tessera] | None = None) -> None:
        """Without `store`, only this machine's agents are listed."""
        self._store = store_id(url)
        presence = Presence(state_directory())
        super().__init__(known_agents.read(presence, self._store, store))
        self._problems = {member.name: member.problem for member in presence.running(Member)}
        self._bridges = presence.running(RunningBridge, self._store)
        self._repository = repository_store.repository_of(Path.cwd())

    def problem_of(self, agent: AgentView) -> Reason | None:
        """Return what keeps a joined agent from working, or None."""
        reason = super().problem_of(agent)
        if reason and self.listed.is_local(agent) and (problem := self._problems.get(agent.name)):
            return Reason(reason.text, problem.command, problem.needs_user)
        return reason

    def _why_no_taker(self, queue: str) -> Reason | None:
        """Return why no agent takes the queue's tasks, or None if no reason is known."""
        bridges = [
            bridge for bridge in self._bridges if any(route.queue in (None, queue) for route in bridge.routes)
        ]
        if bridges:
            problems = [problem for bridge in bridges for problem in bridge.problems]
            return Reason(f"its bridge reports: {problems[0]}", "tessera wake doctor") if problems else None
        not_started = (self._not_started(server) for server in self._installed if queue in server.queues)
        return super()._why_no_taker(queue) or next(not_started, None) or self._without_bridge(queue)

    def set_up_problems(self) -> Iterator[Reason]:
        """Yield the settings that lack their entry, as in a new worktree or a cleaned or moved repository."""
        for installed in self._installed:
            if self._repository is None or installed.settings:
                continue
            from tessera.team.setup import mcp_config

            for file in mcp_config.project_files(installed.client, self._repository, os.environ):
                if not mcp_config.has_server(installed.client, file, self._repository, installed.name):
                    yield Reason(f"{file} does not set up {installed.client}", installed.command)

    @property
    def is_set_up(self) -> bool:
        """True if this repository's agents start the wake service automatically."""
        return bool(self._installed)

    @cached_property
    def _installed(self) -> list[Installed]:
        """The MCP servers that this repository has set up for this store."""
        with suppress(TesseraError):  # a damaged file must not hide the state of the store
            if self._repository is not None and (location := repository_store.recorded(self._repository)):
                return (
                    set_up_record.read(self._repository).servers if store_id(location) == self._store else []
                )
        return []

    def _not_started(self, installed: Installed) -> Reason:
        from tessera.team.setup import mcp_config

        if problem := next(self.set_up_problems(), None):
            return problem._replace(text=f"no agent has joined, and {problem.text}")
        text = (
            "no agent has joined yet: start one in this repository, or restart one that predates the set-up"
        )
        return Reason(
            text,
            mcp_config.start_command(installed.client, installed.name, is_allowed=installed.allows_tools),
        )

    def _without_bridge(self, queue: str) -> Reason | None:
        """Report a missing bridge, if the repository is in gita and an agent has the tools."""
        if self._repository is None:
            return None
        from tessera.wake.gita import user_registry

        if user_registry(real_runtime()).name_of(self._repository.root) is None:
            return None
        from tessera.team.setup import mcp_config

        files = {
            "claude": self._repository.root / ".mcp.json",
            "codex": mcp_config.default_path("codex", os.environ),
        }
        for client, file in files.items():
            with suppress(TesseraError, OSError):
                if self._store in map(store_id, mcp_config.worker_stores(client, file)):
                    text = f"no bridge is running, so nothing wakes {client} for it"
                    return Reason(text, f"tessera wake bridge --queue {queue}", is_certain=False)
        return None
