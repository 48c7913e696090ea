"""Explain why no joined agent is working on a queue's tasks.

A joined agent is a session of an agent program, such as Codex, that is woken when one of its queues has a
task. The explanations use only what agents have reported to the store, so they work on any machine.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass
from typing import TYPE_CHECKING, NamedTuple

from tessera.core.errors import TesseraError
from tessera.monitoring.triage.agent_list import GONE, AgentList
from tessera.monitoring.triage.models import AgentView

if TYPE_CHECKING:
    from tessera.library import Tessera
    from tessera.models import TaskView


class Reason(NamedTuple):
    """Why tasks wait, and any command that fixes it."""

    text: str
    command: str = ""
    needs_user: bool = True
    is_certain: bool = True  # False if the user may intend to prompt the agent by hand

    def __str__(self) -> str:
        return f"{self.text}. Run: {self.command}" if self.command else self.text


@dataclass
class AgentReasons:
    """Explanations from a list of agents. The command line adds what only the agents' machine knows."""

    listed: AgentList

    def problem_of(self, agent: AgentView) -> Reason | None:
        """Return what keeps a joined agent from working, or None."""
        if agent.problem is None:
            return None
        return Reason(f"{agent.name} {self.listed.remark(agent)}", needs_user=agent.takes_tasks)

    def set_up_problems(self) -> Iterator[Reason]:
        """Yield what keeps agents from joining. Only their own machine knows that."""
        return iter(())

    def why_waiting(self, queue: str, *, has_workers: bool = False) -> Reason | None:
        """Return why a claimable task would wait, or None if an agent will be woken or none is expected.

        Set `has_workers` if some of the queue's tasks are running, so that a missing agent is no problem.
        """
        takers = self.listed.takers(queue)
        if any(taker.problem is None and taker.state != "busy" for taker in takers):
            return None
        if takers:
            busy = Reason(
                f"its agents are busy: {', '.join(taker.name for taker in takers)}", needs_user=False
            )
            return next(filter(None, map(self.problem_of, takers)), busy)
        return None if has_workers or self.listed.has_worker(queue) else self._why_no_taker(queue)

    def _why_no_taker(self, queue: str) -> Reason | None:
        if any(queue in agent.queues for agent in self.listed.running):
            return Reason(f"no agent takes its tasks: {self.listed.absence(queue, None)}")
        return None


def unseen_note(store: Tessera, task: TaskView) -> str | None:
    """Return why a new note may not reach a task, or None if a joined agent holds the task and gets it."""
    commands = "A command needs `tessera work --context`, unless it is an agent program."
    if task.state in ("ready", "waiting"):
        return f"The agent that makes the next claim gets it. {commands}"
    with suppress(TesseraError):  # the caller may not be allowed to list agents
        if any(agent.name == task.worker and agent.state != GONE for agent in store.joined_agents()):
            return None
    return f"The task has already started, so it may get the note only on another attempt. {commands}"
