"""Find the agents that short names such as `claude-2` stand for, in commands that open no store.

These agents are sessions of Claude Code, Codex or opencode that have joined a store's queues. An endpoint is
such a session's registration with the wake service, which prompts idle agents.
"""

from __future__ import annotations

from contextlib import ExitStack

import click

from tessera.cli.common.options import opened
from tessera.core.locations.store_urls import resolve_store_url
from tessera.monitoring.triage.agent_list import AgentList, only_name
from tessera.team.joined import known_agents
from tessera.wake.client import Client, endpoint_id_of, find_endpoint
from tessera.wake.paths import state_directory
from tessera.wake.presence import Presence, store_id


def of_team() -> AgentList:
    """List the agents of the default store."""
    url = click.get_current_context().find_root().params.get("store") or resolve_store_url(None)
    with ExitStack() as stack:
        return known_agents.read(
            Presence(state_directory()),
            store_id(url),
            lambda: stack.enter_context(opened(url, None, makes=False, retries=1)),
        )


def on_this_machine() -> AgentList:
    """List this machine's agents, whichever store they have joined."""
    return known_agents.on_this_machine(Presence(state_directory()))


def nearby() -> AgentList:
    """List the agents of the default store. If it has none, list all agents on this machine."""
    agents = of_team()
    return agents if agents.known else on_this_machine()


def endpoint(client: Client, name: str) -> str:
    """Return the name of the wake endpoint that `name` stands for in this team. An exact name or id wins."""
    if find_endpoint(client, name):
        return name
    return only_name(name, of_team().matching(name) or {name}, "endpoint")


def endpoint_id(client: Client, name: str | None) -> str | None:
    """Return the id of the live endpoint that `name` stands for, or else `name`."""
    return endpoint_id_of(client, name and endpoint(client, name))
