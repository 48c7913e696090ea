"""Combine this machine's agents, whose state is exact, with those that have reported to the store.

An agent has *joined* a store if it runs in a user's terminal and takes that store's tasks. On its machine, it
has a `Member` entry in the files that `Presence` reads.
"""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING

from msgspec.structs import replace

from tessera.core.errors import TesseraError
from tessera.core.system import identity
from tessera.monitoring.triage.agent_list import GONE, AgentList
from tessera.monitoring.triage.models import AgentView, JoinedAgents
from tessera.wake.presence import Member, Presence

if TYPE_CHECKING:
    from collections.abc import Callable

    from tessera.library import Tessera


def read(presence: Presence, store_id: str, store: Callable[[], Tessera] | None) -> AgentList:
    """List a store's agents and workers. If it is unreachable, list only this machine's agents."""
    listing = JoinedAgents([])
    with suppress(TesseraError):
        listing = store().agents_and_workers() if store else listing
    reported = listing.agents
    machine = identity.machine_id(presence.directory)
    remote = [agent for agent in reported if agent.machine != machine]
    # They may reach the same store under another URL, such as that of its service.
    processes = {(agent.name, agent.pid) for agent in reported if agent.machine == machine}
    local = [
        view_of(member, presence, machine)
        for member in presence.all(Member)
        if member.store == store_id or (member.name, member.process.pid) in processes
    ]
    return AgentList([*local, *remote], machine, listing.workers or ())


def on_this_machine(presence: Presence) -> AgentList:
    """List this machine's agents, whichever store they have joined."""
    return AgentList(view_of(member, presence, "") for member in presence.all(Member))


def view_of(member: Member, presence: Presence, machine: str) -> AgentView:
    """Describe one of this machine's agents as the store would."""
    agent = AgentView(
        name=member.name,
        queues=member.queues,
        program=member.program,
        state=member.activity,
        machine=machine,
        pid=member.process.pid,
        directory=member.directory,
        takes_tasks=any(map(member.serves, member.queues)),
        problem=_problem(member),
    )
    return agent if all(map(presence.is_running, member.processes)) else replace(agent, state=GONE)


def _problem(member: Member) -> str | None:
    if member.problem is not None:
        return member.problem.reason
    return None if member.terminal else "cannot be woken: it has no terminal"
