"""The list of joined agents, as the web UI shows it."""

from __future__ import annotations

from msgspec.structs import replace

from tessera import models
from tessera.core.models import Nothing
from tessera.core.system.machine_identity import has_exited
from tessera.monitoring.triage.agent_list import GONE, AgentList
from tessera.server.pages.page_request import PageActions, PageRequest


async def read_agents(actions: PageActions, request: PageRequest) -> AgentList:
    """List the agents. Those that ran on the service's own system count as gone as soon as they exit."""
    found: models.JoinedAgents = await actions.read(request, "joined_agents", Nothing())
    agents = (
        replace(agent, state=GONE) if has_exited(agent.machine, agent.pid) else agent
        for agent in found.agents
    )
    return AgentList(agents, workers=found.workers or ())
