"""Find a store's agents by name, and explain why none of them takes a task. Performs no I/O.

The agents here are *joined*: sessions of a program such as Codex that are woken for a queue's tasks. A task
can name a recipient, which is an agent's full name (`laptop.api-codex-1`), a short form of it (`codex-1`) or
a program (`codex`). These are the agent's *addresses*.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from functools import cached_property
from typing import Final

from tessera.core.errors import InvalidRequest
from tessera.core.redaction import redact
from tessera.core.task_addresses import WORKTREE_PREFIX, agent_name, is_reserved
from tessera.monitoring.triage.models import AgentView, RunningWorker

GONE: Final = "gone"
PROGRAMS: Final = ("claude", "codex", "opencode")  # those that can join
NAMES_SHOWN_MAX: Final = 5
_PRODUCT_NAMES: Final = {"claude-code": "claude", "codex-cli": "codex", "open-code": "opencode"}


class AgentList:
    """A snapshot of a store's agents, as seen from `machine`. It includes those that have exited.

    The running `workers` take tasks too, but no mail or wakes, so they are not among the agents.
    """

    def __init__(
        self, agents: Iterable[AgentView], machine: str = "", workers: Sequence[RunningWorker] = ()
    ) -> None:
        self.workers = workers
        self.known = sorted(agents, key=lambda agent: agent.name)
        self.running = [agent for agent in self.known if agent.state != GONE]
        self._machine = machine

    def is_local(self, agent: AgentView) -> bool:
        """Return True if the agent shares this machine's mail and wakes."""
        return agent.machine == self._machine

    def has_exited(self, name: str | None) -> bool:
        """Return True if a worker is a joined agent that no longer runs."""
        return {agent.state for agent in self.known if agent.name == name} == {GONE}

    def resolve(self, to: str) -> str:
        """Return the program or full name that `to` stands for. An unknown name is returned as it is.

        A name can be shortened to its end, such as `codex-1`. Running agents are searched first.

        Raises:
            InvalidRequest: It stands for several agents.
        """
        worker_addresses = {address for worker in self.workers for address in worker.addresses}
        if to in worker_addresses:
            return to
        wanted = normalized(to)
        if self._is_program(wanted):
            return wanted
        if names := self.matching(to):
            return only_name(to, names)
        return wanted if wanted in worker_addresses or wanted.rpartition("-")[0].endswith(PROGRAMS) else to

    def short_name(self, name: str | None, task_id: str = "", queue: str | None = None) -> str:
        """Return a name for people, such as `codex-1`, or the full name if that would be ambiguous.

        With a task, a worker that has started an agent for it gives that agent's name.
        """
        if name and is_reserved(name):
            agent = name.removeprefix(WORKTREE_PREFIX).partition("@")[0]
            return "the team's workers" if agent.startswith("*") else f"{agent} in a worktree"
        if not (name and self.has_joined(name) and name.rpartition("-")[2].isdecimal()):
            return agent_name(name, task_id, queue)
        return min((address for address in addresses(name, name) if self._named(address) == {name}), key=len)

    def full_name(self, worker: str) -> str:
        """Return the agent that a short name stands for. Any other worker's name is returned as it is.

        Raises:
            InvalidRequest: It stands for several agents.
        """
        return only_name(worker, self._named(worker) or {worker}, "worker")

    def has_joined(self, name: str | None) -> bool:
        """Return True if a worker is a joined agent. Such an agent reports no usage."""
        return name in self._names_by_ending.get(name or "", ())

    def _named(self, name: str) -> set[str]:
        """Return the full names that `name` can stand for."""
        if self.has_joined(name) or any(worker.name == name for worker in self.workers):
            return {name}
        return self._names_by_ending.get(name, set())

    @cached_property
    def _names_by_ending(self) -> dict[str, set[str]]:
        names: dict[str, set[str]] = {}
        for agent in self.known:
            for ending in addresses(agent.name, agent.name):
                names.setdefault(ending, set()).add(agent.name)
        return names

    def matching(self, name: str) -> set[str]:
        """Return the agents with this full name, short name or program. Running ones are searched first."""
        if self.has_joined(name):
            return {name}
        for agents in (self.running, self.known):
            if names := {agent.name for agent in agents if normalized(name) in _addresses(agent)}:
                return names
        return set()

    def takers(self, queue: str, recipient: str | None = None, sender: str | None = None) -> list[AgentView]:
        """Return the running agents that are meant to be woken for a task."""
        return [
            agent
            for agent in self._addressed(recipient)
            if agent.name != sender and agent.takes_tasks and queue in agent.queues
        ]

    def has_worker(self, queue: str, recipient: str | None = None, sender: str | None = None) -> bool:
        """Return True if a running worker would take a task, now or after its current ones."""
        return any(
            queue in worker.queues
            and (recipient in worker.addresses if recipient else queue not in (worker.only_addressed or ()))
            and sender not in worker.addresses
            for worker in self.workers
        )

    def absence(self, queue: str, recipient: str | None, sender: str | None = None) -> str | None:
        """Return why no worker and no agent other than `sender` would take a task, or None if one would."""
        if self.has_worker(queue, recipient, sender):
            return None
        takers = self.takers(queue, recipient, sender)
        if any(agent.problem is None for agent in takers):
            return None
        addressed = self._addressed(recipient)
        if others := takers or [agent for agent in addressed if agent.name != sender]:
            return "; ".join(_obstacle(agent, queue) for agent in others[:NAMES_SHOWN_MAX])
        other = "other " if addressed else ""
        if recipient is None:
            return f"no {other}agent is running"
        if self._is_program(recipient):
            return f"no {other}{recipient} agent is running"
        if recipient == sender:
            return f"{sender} does not take the tasks that it sends"
        if any(worker.name == recipient and recipient not in worker.addresses for worker in self.workers):
            return f"the worker {recipient} was started without --address {recipient}"
        if any(recipient in _addresses(agent) for agent in self.known):
            return f"{recipient} is not running"
        return f"{recipient} is not running, and no agent or program of that name has joined so far"

    def remark(self, agent: AgentView) -> str:
        """Return what the user should know about an agent, as the rest of a sentence, or ""."""
        if agent.problem:
            return redact(agent.problem)
        if not agent.takes_tasks:
            return "takes no tasks"
        if sum(other.name == agent.name for other in self.running) > 1:
            return "shares its name, and so its tasks, with an agent on another machine"
        return ""

    def _addressed(self, recipient: str | None) -> Sequence[AgentView]:
        return [agent for agent in self.running if recipient in (None, *_addresses(agent))]

    def _is_program(self, name: str) -> bool:
        return name in PROGRAMS or any(agent.program == name for agent in self.known)


def addresses(name: str, program: str) -> list[str]:
    """Return the recipients that stand for an agent. A short name is stored if it had not joined yet."""
    return [name, name.rpartition(".")[2], "-".join(name.split("-")[-2:]), program]


def only_name(to: str, matches: set[str], field: str = "to") -> str:
    """Return the one name that matches `to`. Raise `InvalidRequest` if there are several."""
    first, *others = names = sorted(matches)
    if others:
        shown = ", ".join(names[:NAMES_SHOWN_MAX])
        raise InvalidRequest(f"{field}: {to!r} matches {len(names)} agents. Use a full name: {shown}")
    return first


def _addresses(agent: AgentView) -> list[str]:
    return addresses(agent.name, agent.program)


def normalized(to: str) -> str:
    """Return a recipient as Tessera spells it, such as `claude` for "Claude Code"."""
    name = re.sub(r"[\s_]+", "-", to.strip().removeprefix("@").lower())
    for product, program in _PRODUCT_NAMES.items():
        name = re.sub(rf"^{product}(?=(-\d+)?$)", program, name)
    return name


def _obstacle(agent: AgentView, queue: str) -> str:
    if queue not in agent.queues:
        return f"{agent.name} has not joined the queue {queue}"
    return f"{agent.name} {redact(agent.problem or 'takes no tasks')}"
