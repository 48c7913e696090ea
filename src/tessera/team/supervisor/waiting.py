"""Notice when a team has unfinished tasks, and only people can make progress on them."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import suppress
from functools import cache
from pathlib import Path
from typing import Final

from tessera.changes.names import POLLING_QUEUE_SUFFIX
from tessera.core.errors import Forbidden, NotFound, ScopeDenied
from tessera.core.limits import SECOND_US
from tessera.core.runtime import Runtime
from tessera.landing.lifecycle import listing, other_clones, resolution
from tessera.landing.lifecycle import pull_request_state as pull_requests
from tessera.landing.lifecycle import tasks as landing_tasks
from tessera.library import Tessera
from tessera.queue.models import Question, TaskView
from tessera.repository import blockers
from tessera.team.agents.agent_limits import approvals

PEOPLE_POLL_SECONDS: Final = 3  # longer than an idle worker takes to claim a task
IDLE_FACTOR: Final = 20  # the pause after a search, as a multiple of its duration
PAUSE_SECONDS_MAX: Final = 60
_STOPS_AGENT: Final = ("budget", "permission", "session")  # purposes of a running task's questions


class PeopleWatch:
    """Polls for the moments at which `tessera up` prints an interim report.

    Queued tasks are listed only while no agent is working, and only after something has changed.
    """

    def __init__(
        self,
        store: Tessera,
        queues: Sequence[str],
        root: Path,
        agents: int,
        runtime: Runtime,
        app_queues: Sequence[str] = (),
    ) -> None:
        """Watch the `queues` of the checkout at `root`, which has this number of `agents`."""
        self._store = store
        self._queues = queues
        self._root = root
        self._agents = agents
        self._runtime = runtime
        self._app_queues = app_queues
        self._watched = [*map(landing_tasks.queue_for, queues), *queues, *app_queues]
        self._poll_at_us = 0
        self._version: object = None  # of the store, when `_waits` was read
        self._waits: set[str] = set()
        self._seen: object = None
        self._reported: object = None

    def has_news(self) -> bool:
        """Return True once for each new situation in which only people can make progress.

        A situation must be seen twice, because tasks can move between the reads of one search.
        """
        started_us = self._runtime.elapsed_us()
        if started_us < self._poll_at_us:
            return False
        situation = self._situation()
        now_us = self._runtime.elapsed_us()
        pause_us = min(IDLE_FACTOR * (now_us - started_us), PAUSE_SECONDS_MAX * SECOND_US)
        self._poll_at_us = now_us + max(pause_us, PEOPLE_POLL_SECONDS * SECOND_US)
        if situation is None or situation == self._reported:
            return False
        if situation != self._seen:
            self._seen = situation
            return False
        self._reported = situation
        return True

    def other_questions(self) -> Iterator[Question]:
        """Yield the team's open questions that belong to no coding task, such as those about its budget."""
        for queue in (approvals.QUEUE, self._queues[0] + POLLING_QUEUE_SUFFIX, *self._app_queues):
            with suppress(Forbidden, NotFound, ScopeDenied):
                for asked in blockers.all_open_questions(self._store, queue):
                    if queue != approvals.QUEUE or self._stopped_by(asked):
                        yield asked

    def _stopped_by(self, asked: Question) -> Sequence[str]:
        """Return the team's queues from which agents stop claiming until a question is answered."""
        if asked.queue != approvals.QUEUE:
            return ()
        if queue := asked.subject.get("queue"):
            return [queue] if queue in self._queues else ()
        return self._queues if other_clones.is_own(asked.asked_by or "", self._root) else ()

    def _situation(self) -> object:
        """Return a value that identifies what people must do, or None if the team does not wait for them."""
        store = self._store
        counts = {name: each for name, each in store.counts().queues.items() if name in self._watched}
        unfinished = sum(each.ready + each.leased + each.waiting for each in counts.values())
        if not unfinished:
            return None
        requests = []  # of running agents
        for queue in (name for name, each in counts.items() if each.leased):
            for task in listing.tasks_in(store, queue, "leased"):
                asked = store.questions(task.task_id, open=True).questions
                requests.append([each.question_id for each in asked if each.purpose in _STOPS_AGENT])
                if not requests[-1]:
                    return None
        others = list(self.other_questions())
        latest = [store.find_tasks(queue=name, sort="changed", limit=1).tasks for name in counts]
        version = (counts, requests, others, latest)
        if version != self._version:
            self._waits = self._read_waits(others, has_free_agent=len(requests) < self._agents)
            self._version = version
        ended = sum(each.done + each.dead + each.cancelled for each in counts.values())
        return (self._waits, unfinished, ended) if self._waits else None

    def _read_waits(self, others: Sequence[Question], *, has_free_agent: bool) -> set[str]:
        """Return the ids of the questions and tasks that need a person, or none if a task can run."""
        store = self._store
        asked = [each for queue in self._watched for each in blockers.all_open_questions(store, queue)]
        held = {each.task_id for each in asked if each.purpose in ("budget", "problem")}
        # With a restricted key, the question about a failed dependency is asked again at intervals.
        waits = {each.task_id if blockers.kind_of(each) else each.question_id for each in (*asked, *others)}
        stopped = {queue for each in others for queue in self._stopped_by(each)}
        stopped.update(() if has_free_agent else self._queues)

        @cache
        def is_pending(task_id: str) -> bool:
            dependency = resolution.resolve(store, task_id)
            return dependency is not None and dependency.state in (
                resolution.State.LANDING,
                resolution.State.UNFINISHED,
            )

        for queue in (name for name in self._watched if name not in stopped):
            for task in listing.tasks_in(store, queue, "ready"):
                if task.task_id in held or self._awaits_person_on_forge(task):
                    waits.add(task.task_id)
                elif task.kind == landing_tasks.KIND or not any(map(is_pending, _needs(task))):
                    return set()
        return waits

    def _awaits_person_on_forge(self, task: TaskView) -> bool:
        if task.kind != landing_tasks.KIND or not task.not_before:
            return False
        state = pull_requests.read(self._store.handover(task.task_id).checkpoint)
        return state is not None and state.waiting_for in pull_requests.FROM_PEOPLE


def _needs(task: TaskView) -> Sequence[str]:
    """Return the tasks that must land before a ready task starts. A postponed parent needs its subtasks."""
    is_postponed = task.not_before and not task.failures
    return (*task.depends_on, *(task.children if is_postponed else ()))
