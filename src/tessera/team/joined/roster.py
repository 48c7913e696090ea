"""The list of the agents that have joined a store. Each reports to it, and reads it with `peers`.

An agent has *joined* if it runs in a user's terminal and takes the store's tasks. A `Member` is such a
session's own description of itself.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import suppress
from typing import Final

from msgspec.structs import asdict, replace

from tessera.core.errors import TesseraError
from tessera.core.limits import AGENT_KEEP_ALIVE_SECONDS, SECOND_US
from tessera.core.models import Model
from tessera.core.system import identity
from tessera.core.task_addresses import is_reserved
from tessera.core.text.safe_text import shortened
from tessera.library import Tessera
from tessera.mcp.declarations import Result
from tessera.mcp.short_tools import own_tool
from tessera.monitoring.triage.agent_list import GONE, AgentList
from tessera.monitoring.triage.models import AGENT_TEXT_CHARS_MAX, AgentView, HeldTask, RunningWorker
from tessera.team.joined import known_agents, mail_recipients
from tessera.team.joined.conversation import Host
from tessera.wake.presence import Member

RETRY_SECONDS: Final = 30
WORKERS_SHOWN_MAX: Final = 20
_TITLE_CHARS: Final = 100


class ListPeers(Model, frozen=True):
    """A request to list the agents that have joined this store's queues."""


# Its function takes the agent's session and the request, and blocks.
TOOL: Final = own_tool(
    "peers",
    ListPeers,
    lambda session, _: session.roster.peers(
        session.member, session.starter.offer() if session.starter.is_set_up else ""
    ),
    "List your own name and the other agents', with what they are doing.",
)


class Roster:
    """The agents that have joined a store's queues. Only one thread may call `publish`."""

    def __init__(self, host: Host, store: Callable[[], Tessera]) -> None:
        self._host = host
        self._store = store
        self._published: Member | None = None
        self._due_us = 0  # by the wall clock, which also runs while a laptop sleeps

    def agents(self) -> AgentList:
        """Return a snapshot of the agents on all machines."""
        return known_agents.read(self._host.presence, self._host.store_id, self._store)

    def local_agents(self) -> AgentList:
        """Return a snapshot of the agents that mail can reach, including those of other stores."""
        return known_agents.on_this_machine(self._host.presence)

    def resolve(self, to: str) -> str:
        """Return the address to store for a task's recipient. Raise `InvalidRequest` if it is ambiguous."""
        mail_recipients.refuse_tasks_for_user(to)
        return self.agents().resolve(to)

    def absence(self, queue: str, recipient: str | None, sender: str | None) -> str | None:
        """Return a sentence on why no worker or other agent would take the task of `sender`, or None."""
        reason = self.agents().absence(queue, recipient, sender)
        return reason and f"The task waits, because {reason}."

    def peers(self, own: Member, offer: str = "") -> Result:
        """List the other agents. A second block has details and workers.

        `offer` says which agents can be started.
        """
        agents = self.agents()
        others = [each for each in agents.running if each.name != own.name or not agents.is_local(each)]
        held: dict[str, list[HeldTask]] = {}
        with suppress(TesseraError):  # mail works without the store
            held = {worker.worker: worker.tasks for worker in self._store().workers()}
        lines = list(map(_line, others)) or ["No other agent has joined."]
        details = [line for each in others for line in _details(agents, each, held.get(each.name, []))]
        workers = [each for each in agents.workers if each.addresses or {*each.queues} & {*own.queues}]
        for worker in workers[:WORKERS_SHOWN_MAX]:
            details += _worker_details(worker, held.get(worker.name, []))
        if len(workers) > WORKERS_SHOWN_MAX:
            details.append(f"These are {WORKERS_SHOWN_MAX} of {len(workers):,} workers.")
        details += [offer] if offer else []
        details.append(f"The user is {mail_recipients.USER_NAME}, and takes mail but no tasks.")
        return Result("\n".join([f"You are {own.name}.", *lines]), further_text="\n".join(details))

    def publish(self, own: Member) -> None:
        """Report the agent to the store if it has changed, or if a keep-alive is due."""
        now_us = self._host.runtime.now_us()
        is_recent = 0 < self._due_us - now_us <= AGENT_KEEP_ALIVE_SECONDS * SECOND_US
        previous = self._published
        if own == previous and is_recent:
            return
        self._published = own
        self._due_us = now_us + AGENT_KEEP_ALIVE_SECONDS * SECOND_US
        try:
            self._announce(own)
            if previous is not None and previous.name != own.name:
                self._announce(replace(previous, activity=GONE))
        except (TesseraError, OSError):
            self._due_us = now_us + RETRY_SECONDS * SECOND_US

    def _announce(self, member: Member) -> None:
        presence = self._host.presence
        holder = presence.member(member.name) or member
        is_another = (holder.process, holder.thread) != (member.process, member.thread)
        if is_another and presence.is_running(holder.process):
            return  # it has taken over the name, and reports for itself
        machine = identity.machine_id(presence.directory)
        agent = known_agents.view_of(member, presence, machine)
        directory = shortened(agent.directory, AGENT_TEXT_CHARS_MAX)
        problem = agent.problem and shortened(agent.problem, AGENT_TEXT_CHARS_MAX)
        self._store().announce_agent(**asdict(replace(agent, directory=directory, problem=problem)))


def _line(agent: AgentView) -> str:
    return f"{agent.name} | {agent.state} | queues: {', '.join(agent.queues)} | {agent.directory}"


def _details(agents: AgentList, agent: AgentView, tasks: list[HeldTask]) -> Iterator[str]:
    yield from _task_lines(agent.name, tasks)
    if remark := agents.remark(agent):
        yield f"{agent.name} {remark}."
    if not agents.is_local(agent):
        yield f"{agent.name} is on another machine, so it gets tasks but no mail."


def _worker_details(worker: RunningWorker, tasks: list[HeldTask]) -> Iterator[str]:
    state = "busy" if tasks else "idle"
    queues = ", ".join(worker.queues)
    yield f"{worker.name} is a worker ({state}; queues: {queues}), so it takes tasks but no mail."
    if addresses := [address for address in worker.addresses if not is_reserved(address)]:
        yield f"{worker.name} also takes the tasks for: {', '.join(addresses)}"
    yield from _task_lines(worker.name, tasks)


def _task_lines(name: str, tasks: list[HeldTask]) -> list[str]:
    return [f"{name} has the task: {shortened(task.title or task.kind, _TITLE_CHARS)}" for task in tasks]
