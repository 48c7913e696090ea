"""Wake a joined session (an agent in the user's terminal) with a prompt when it has tasks to claim.

`TaskChoice` leaves out the tasks that are not worth a wake: those for which the session's program is paused,
those that were queued before the user interrupted it, and those that it should leave to workers. The last
applies if the session *goes last*, because it is planning or has delegated tasks of its own.

Why: docs/decisions/messages.md#workers-go-before-leads
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from contextlib import suppress
from functools import cache
from typing import Final, NamedTuple

from msgspec.structs import replace

from tessera.core.errors import Forbidden, NotFound, ScopeDenied
from tessera.core.limits import SECOND_US
from tessera.core.runtime import Runtime
from tessera.core.task_addresses import recipient_of, sender_of
from tessera.core.timestamps import instant_us, moment
from tessera.library import Tessera
from tessera.models import ClaimableTask, TaskView
from tessera.monitoring.triage import agent_list
from tessera.monitoring.triage.agent_list import AgentList
from tessera.team.joined import program_pauses
from tessera.team.joined.conversation import Host
from tessera.team.joined.leases.held_lease import NOTE_PREFIX
from tessera.team.joined.programs.agent import Turn
from tessera.team.waking.ready_work import RESPONSE_MS, ReadyWork, Task
from tessera.team.waking.rules import Endpoint, queue_rule
from tessera.wake.presence import Member, Problem

JOINED_WAKES_MAX: Final = 28  # for one task in a row; they span six hours, and so outlast a usage limit
_TEXT: Final = (
    "The Tessera queue {queue} has work for you, such as task {task_id}. Call the tool next_task, and do "
    "what it says. If you lack that tool, claim and submit tasks until none is ready."
)
TASKS_CONSIDERED_MAX: Final = 20  # by a session that may pass over some
YIELD_SECONDS: Final = 600  # a lead leaves a task to workers; finite, because one may wait for that task
_INTERRUPTED: Final = Problem("was interrupted, and leaves the queued tasks until the user prompts it")
Find = Callable[[int, list[str] | None], list[ClaimableTask]]  # given a limit, and any kinds


def addresses(member: Member) -> list[str]:
    """Return the recipients whose tasks a session gets."""
    return agent_list.addresses(member.name, member.program)


class _SessionWork(ReadyWork):
    """The tasks of one queue that a session can claim."""

    situation: Situation
    choice: TaskChoice

    def step_for(self, agent: str, present: Mapping[str, str], *, is_idle: bool) -> None:
        """Do as `step` does, but only for the endpoint `agent`. The others have their own bridges.

        `present` has the names of all the agents that serve the rule, by endpoint id.
        """
        has_open_wake = any(wake.endpoint_id == agent for wake in self._wakes.open)
        if not (is_idle or has_open_wake):
            self.choice.problem = None
            return
        self._find_tasks(len(present))
        if not (self._tasks or has_open_wake):
            return
        self._wakes.read()
        self._wakes.follow_only(present)
        for wake in (each for each in self._wakes.open if each.endpoint_id == agent):
            # Withdrawing a written wake just before its acknowledgement would delay the next one.
            is_needless = self._is_obsolete(wake) and not wake.total_attempts
            if is_needless or (is_idle and wake.is_lost(self._now_ms())):
                self._wakes.withdraw([wake])
        may_wake = is_idle and self._ignored_wakes(agent) < JOINED_WAKES_MAX
        # An agent that has only just joined may be missing from `present`, so all wakes are trusted.
        if may_wake and self._wake_one({agent: present[agent]}, self._wakes.latest):
            self._wakes.read()

    def _claimable(self, limit: int) -> list[ClaimableTask]:
        return self.choice.among(self._own_claimable, limit, self.situation)

    def _own_claimable(self, limit: int, kinds: list[str] | None) -> list[ClaimableTask]:
        own = addresses(self.situation.own)
        return self._store.claimable(self._rule.queue, kinds, limit=limit, addresses=own, runner="program")

    def _may_wake(self, agent: str, task: Task) -> bool:
        """Let others go before the agents that have returned a task, whichever of them was woken for it."""
        decliners = self._decliners(task)
        last_wake = self._wakes.latest.get(agent)
        if self.situation.own.name in decliners:
            has_waited = not 0 <= self._now_ms() - self._tasks[task] < RESPONSE_MS
            return has_waited and super()._may_wake(agent, task)
        if decliners and last_wake and last_wake.undone([task]) and last_wake.reason.task != task:
            return not last_wake.is_open
        return super()._may_wake(agent, task)

    def _decliners(self, task: Task) -> set[str | None]:
        try:
            notes = self._store.handover(task.task_id).notes if task.attempts else []
        except (Forbidden, NotFound, ScopeDenied):  # the key may claim the task, but not read it
            return set()
        return {note.worker for note in notes if note.text.startswith(NOTE_PREFIX)}


class TaskWakes:
    """One session's bridge for each of its queues. `source` identifies the store, for example by its URL."""

    def __init__(
        self,
        host: Host,
        store: Callable[[], Tessera],
        source: str,
        agents: Callable[[], agent_list.AgentList],
    ) -> None:
        self._host = host
        self._agents = agents
        self._store = store
        self._source = source
        self._work: dict[str, _SessionWork] = {}

    def step(self, situation: Situation, endpoint: Endpoint, *, is_free: bool) -> None:
        """Wake the session if it is free, and no other agent has been woken for a claimable task."""
        endpoint_id = endpoint["endpoint_id"]
        own = situation.own
        members = situation.members
        for queue in own.queues:
            present = {
                member.endpoint_id: member.name
                for member in members
                if member.endpoint_id and queue in member.queues
            }
            work = self._ready_work(queue, endpoint["repos"][0])
            work.situation = situation
            work.step_for(endpoint_id, present | {endpoint_id: own.name}, is_idle=is_free)

    def obstacle(self) -> Problem | None:
        """Return why the session was not woken for a claimable task, if the user should know."""
        return next(filter(None, (work.choice.problem for work in self._work.values())), None)

    def troubles(self, endpoint_id: str) -> list[str]:
        """Describe how the session has failed to act on its wakes."""
        return [trouble for work in self._work.values() if (trouble := work.trouble(endpoint_id))]

    def _ready_work(self, queue: str, repo: str) -> _SessionWork:
        if queue not in self._work:
            rule = replace(queue_rule(queue, repo), text=_TEXT)
            host = self._host
            self._work[queue] = _SessionWork(self._store(), self._source, host.wakes, rule, host.runtime)
            self._work[queue].choice = TaskChoice(self._store(), self._agents, host.runtime)
        return self._work[queue]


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
        tasks = find(considered, None)
        if tasks and (
            pause := program_pauses.current_pause(self._store, tasks[0].queue, situation.own.program)
        ):
            self.problem = Problem(
                f"is paused until {moment(pause.until)}, as its program has reached a limit"
            )
            tasks = find(considered, pause.other_kinds) if pause.other_kinds else []
        self._known = {task: known for task, known in self._known.items() if task in tasks}
        if situation.is_selective:
            agents = cache(self._agents)
            tasks = [candidate for candidate in tasks if not self._skips(candidate, situation, agents)]
        return tasks[:limit]

    def _skips(self, claimable: ClaimableTask, situation: Situation, agents: Callable[[], AgentList]) -> bool:
        now_us = self._runtime.elapsed_us()
        if claimable not in self._known:
            with suppress(Forbidden, NotFound, ScopeDenied):  # the key may claim the task, but not read it
                self._known[claimable] = self._store.task(claimable.task_id), now_us
        if claimable not in self._known:
            return False
        task, found_us = self._known[claimable]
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
    going_last = {situation.own.name, *(agent.name for agent in situation.members if agent.goes_last)}
    takers = [agent for agent in agents.takers(*route) if agent.name not in going_last and not agent.problem]
    return bool(takers) or agents.has_worker(*route)
