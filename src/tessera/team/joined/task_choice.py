"""Choose the claimable tasks for which a joined session is woken.

Why: docs/decisions/messages.md#workers-go-before-leads
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from functools import cache
from typing import Final, NamedTuple

from tessera.core.errors import Forbidden, NotFound, ScopeDenied
from tessera.core.limits import SECOND_US
from tessera.core.runtime import Runtime
from tessera.core.task_addresses import recipient_of, sender_of
from tessera.core.times.timestamps import instant_us, moment
from tessera.library import Tessera
from tessera.models import ClaimableTask, TaskView
from tessera.monitoring.triage.agent_list import AgentList
from tessera.team.joined import program_pauses
from tessera.team.joined.sessions.holder import Turn
from tessera.wake.reporting.presence import Member, Problem

TASKS_CONSIDERED_MAX: Final = 20  # by a session that may pass over some
YIELD_SECONDS: Final = 600  # a lead leaves a task to workers; finite, because one may wait for that task
_INTERRUPTED: Final = Problem("was interrupted, and leaves the queued tasks until the user prompts it")
Find = Callable[[int, list[str] | None], list[ClaimableTask]]  # given a limit, and any kinds


class Situation(NamedTuple):
    """What decides which tasks a session wants. `members` are this machine's running sessions."""

    own: Member
    turn: Turn
    members: list[Member]

    @property
    def is_selective(self) -> bool:
        """True if the session may pass over tasks that it could claim."""
        return self.own.goes_last or self.turn.stop == "interrupted"


class TaskChoice:
    """One session's choice in one queue.

    Attributes:
        problem: Why the last choice has left out tasks, if the user should know.
    """

    def __init__(self, store: Tessera, agents: Callable[[], AgentList], runtime: Runtime) -> None:
        self._store = store
        self._agents = agents
        self._runtime = runtime
        self._known: dict[ClaimableTask, tuple[TaskView, int]] = {}  # with the time at which each was found
        self.problem: Problem | None = None

    def among(self, find: Find, limit: int, situation: Situation) -> list[ClaimableTask]:
        """Return up to `limit` claimable tasks that are worth a wake."""
        self.problem = None
        considered = max(limit, TASKS_CONSIDERED_MAX) if situation.is_selective else limit
        found = find(considered, None)
        if found and (pause := program_pauses.of_program(self._store, found[0].queue, situation.own.program)):
            self.problem = Problem(
                f"is paused until {moment(pause.until)}, as its program has reached a limit"
            )
            found = find(considered, pause.other_kinds) if pause.other_kinds else []
        self._known = {task: known for task, known in self._known.items() if task in found}
        if situation.is_selective:
            agents = cache(self._agents)
            found = [each for each in found if not self._skips(each, situation, agents)]
        return found[:limit]

    def _skips(self, found: ClaimableTask, situation: Situation, agents: Callable[[], AgentList]) -> bool:
        now_us = self._runtime.elapsed_us()
        if found not in self._known:
            with suppress(Forbidden, NotFound, ScopeDenied):  # the key may claim the task, but not read it
                self._known[found] = self._store.task(found.task_id), now_us
        if found not in self._known:
            return False
        task, found_us = self._known[found]
        turn = situation.turn
        claimable_us = instant_us(max(task.updated_at, task.not_before or ""))
        if turn.stop == "interrupted" and claimable_us <= turn.interrupted_us:
            self.problem = _INTERRUPTED
            return True
        is_recent = now_us - found_us < YIELD_SECONDS * SECOND_US
        return situation.own.goes_last and is_recent and _has_worker(task, situation, agents())


def _has_worker(task: TaskView, situation: Situation, agents: AgentList) -> bool:
    """Return True if a task would be taken by a worker, or by an agent that does not go last."""
    route = task.queue, recipient_of(task.labels), sender_of(task.labels)
    last = {situation.own.name, *(each.name for each in situation.members if each.goes_last)}
    takers = [each for each in agents.takers(*route) if each.name not in last and not each.problem]
    return bool(takers) or agents.has_worker(*route)
