"""Find the delegated tasks that nothing will start, and say why."""

from __future__ import annotations

from collections.abc import Callable, Collection
from functools import cache
from typing import Final

from tessera.core.credentials.redaction import redact
from tessera.core.task_addresses import barred_agent, recipient_of
from tessera.features.triage.agent_list import AgentList
from tessera.features.user_tasks.names import LANDING_QUEUE_SUFFIX
from tessera.models import SentTask
from tessera.team.delegation import attention
from tessera.team.delegation.reports import Reports
from tessera.team.delegation.started_tasks import is_started
from tessera.team.sessions.joined_session import JoinedSession

_REASSIGN: Final = (
    "If another agent can do it, cancel any tasks that run after it, then this one, and delegate them again. "
    "Otherwise tell the user."
)
_PASSED_OVER: Final = "No worker has taken it, although one runs. That worker may accept only other tasks."
_NO_LANDER: Final = (
    "Its work waits for a merge queue, and none seems to run. Ask the user to run `tessera up`."
)


class Stalls:
    """The stalls of one sender's tasks. The methods block.

    Attributes:
        task_ids: The tasks that were stalled at the last `refresh`.
    """

    def __init__(self, session: JoinedSession) -> None:
        self._session = session
        self._causes: dict[str, str] = {}  # by task: its last obstacle, or else the queue in which it waits
        self._now_us = 0  # of the last `refresh`
        self.task_ids: set[str] = set()

    def refresh(self, tasks: Collection[SentTask], seen: set[str], now_us: int) -> None:
        """Keep the supervisor running, and find the stalls. Remove those with a new cause from `seen`."""
        self._now_us = now_us
        started = [task for task in tasks if is_started(task) and task.state in ("ready", "leased")]
        self._session.starter.keep_running({recipient_of(task.labels) or "" for task in started})
        for task in tasks:
            cause = self._obstacle(task) if is_started(task) else task.queue
            if cause and cause != self._causes.get(task.task_id, cause):
                seen.discard(attention.stall_of(task.task_id))
            if cause or task.state == "leased":
                self._causes[task.task_id] = cause
        # A started agent's stall counts even once it is reported, so that it holds back no other result.
        relevant = [
            each for each in tasks if is_started(each) or attention.stall_of(each.task_id) not in seen
        ]
        agents = cache(self._session.roster.agents)
        self.task_ids = {task.task_id for task in relevant if self._is_stalled(task, agents)}

    def explain(self, task: SentTask) -> str:
        """Return why a task makes no progress and what to do, or "" if nothing is known to be wrong."""
        roster = self._session.roster
        if is_started(task):
            obstacle = self._obstacle(task)
            what = "Its review or merge cannot" if _is_landing(task) else "No agent can"
            return obstacle and f"{what} start, so tell the user: {redact(obstacle)}"
        if _is_landing(task):
            if not self._is_stalled(task, roster.agents):
                return ""
            return f"{_NO_LANDER} It was {Reports(self._session).unlanded_result(task.task_id)}"
        if task.state == "ready" and (absence := roster.absence(*_route(task))):
            return f"{absence} {_REASSIGN}"
        if self._is_stalled(task, roster.agents):
            return f"{_PASSED_OVER} {_REASSIGN}"
        if task.state == "leased" and roster.agents().has_exited(task.worker):
            return "That agent has exited. The task is retried when its lease expires."
        return ""

    def _obstacle(self, task: SentTask) -> str:
        starter = self._session.starter
        if task.state == "ready":
            return starter.obstacle(recipient_of(task.labels) or "")
        return starter.problem() if task.state == "leased" else ""

    def _is_stalled(self, task: SentTask, agents: Callable[[], AgentList]) -> bool:
        if is_started(task):
            return bool(self._obstacle(task))
        if not attention.is_late(task, self._now_us):
            return False
        if _is_landing(task):
            return not (task.question_id or self._session.store().backlog(task.queue).leased)
        route = _route(task)
        if agents().has_worker(*route) and not agents().takers(*route):  # its kinds and effects are unknown
            return not self._session.store().backlog(task.queue).leased
        return bool(agents().absence(*route))


def _is_landing(task: SentTask) -> bool:
    return task.queue.endswith(LANDING_QUEUE_SUFFIX)


def _route(task: SentTask) -> tuple[str, str | None, str | None]:
    """Return a task's queue, its recipient, and the agent that may not claim it."""
    return task.queue, recipient_of(task.labels), barred_agent(task.labels, task.sender)
