"""Notice when a team's agents have nothing left to do: the queues are drained, or only people can continue.

Everything is read from the store, so machines that share the queues come to the same conclusion.

`Drain` decides when `tessera up --drain` exits, and `PeopleWatch` when it prints an interim report. Each
queue has a merge queue, whose tasks are called *landings*.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import suppress
from functools import cache, partial
from pathlib import Path
from typing import Final

from tessera.changes.names import POLLING_QUEUE_SUFFIX
from tessera.changes.problems import kind_of
from tessera.core.errors import Forbidden, NotFound, ScopeDenied
from tessera.core.limits import SECOND_US
from tessera.core.runtime import Runtime
from tessera.landing.dependencies.blocked import Monitor
from tessera.landing.lifecycle import other_clones, pull_request_state, resolution, team_tasks
from tessera.landing.lifecycle.team_tasks import find_all, tasks_in
from tessera.library import Tessera
from tessera.queue.models import Question, TaskView
from tessera.repository import blockers
from tessera.team.agents import agent_limits

BLOCKED_SECONDS: Final = 20  # in which the user can fix a problem before `--drain` gives up
BLOCKED_POLL_SECONDS: Final = 2
PEOPLE_POLL_SECONDS: Final = 3  # longer than an idle worker takes to claim a task
IDLE_FACTOR: Final = 20  # the pause after a search, as a multiple of its duration
PAUSE_SECONDS_MAX: Final = 60
_STOPS_AGENT: Final = ("budget", "permission", "session")  # purposes of a running task's questions


class Drain:
    """Checks whether a team's task queues and their merge queues still have work to do."""

    def __init__(
        self, store: Tessera, queues: Sequence[str], runtime: Runtime, others: Sequence[str] = ()
    ) -> None:
        """Watch a team's `queues`. `others` are the queues of workflows, which may start further tasks."""
        self._others = others
        self._store = store
        self._runtime = runtime
        self._landings = [team_tasks.queue_for(queue) for queue in queues]
        self._queues = [*queues, *self._landings]
        self._monitor = Monitor(store, self._queues)
        self.started_at = store.counts().as_of  # by the store's clock
        self._poll_at_us = 0
        self._blocked_since_us: int | None = None
        self._still_blocked: set[str] = set()  # tasks that were seen between two retries since then

    def is_empty(self) -> bool:
        """Return True if no task is ready, running or waiting, including merge tasks.

        Tasks that wait for a recipient do not count, because the team never gets them.
        """
        before = self._store.counts().queues
        counts = {name: before[name] for name in (*self._queues, *self._others)}
        if any(count.leased for count in counts.values()):
            return False
        remaining = [name for name, count in counts.items() if count.ready or count.waiting]
        if not remaining:
            return True
        if not all(map(self._is_all_addressed, remaining)):
            return False
        return counts.items() <= self._store.counts().queues.items()  # no work has moved meanwhile

    def _is_all_addressed(self, queue: str) -> bool:
        return bool(self._store.backlog(queue, by_recipient=True).only_addressed)

    def is_landing(self) -> bool:
        """Return True if a branch is being merged, or is ready to merge without a person's help."""
        for queue in self._landings:
            blocked = {question.task_id for question in blockers.open_questions(self._store, queue)}
            now = self._store.counts().as_of
            waiting = pull_request_state.waiting(self._store, queue)
            blocked |= {task.task_id for task, _ in waiting if (task.not_before or now) > now}
            ready = {task.task_id for task in find_all(self._store, queue, state="ready")}
            # The counts are one snapshot, so they include a task that was leased during the listing.
            counts = self._store.counts().queues[queue]
            if ready - blocked or counts.leased or counts.ready > len(ready):
                return True
        return False

    @property
    def is_giving_up(self) -> bool:
        """True while `is_stuck` leaves the user time to fix a problem."""
        return self._blocked_since_us is not None

    def is_stuck(self) -> bool:
        """Return True if every remaining task is blocked or depends on a blocked task.

        A cause such as a failing setup command may be temporary. So this returns True only once the tasks
        have been stuck for 20 seconds and each blocked task has been retried in this run. If failed
        dependencies or missing acceptances are the only cause, it returns True immediately.
        """
        now_us = self._runtime.elapsed_us()
        if now_us < self._poll_at_us:
            return False
        self._poll_at_us = now_us + BLOCKED_POLL_SECONDS * SECOND_US
        if self._monitor.blocks_everything(self._queues):
            return True
        before = self._store.counts().queues
        blocked = self._only_blocked()
        if blocked == set():  # only acceptances are missing, unless a task has moved between the reads
            after = self._store.counts().queues
            is_idle = all(before[name] == after[name] and not after[name].leased for name in self._queues)
            return is_idle and not self._waits_for_other_queues()
        if blocked is None:
            self._blocked_since_us = None
            self._still_blocked.clear()
            return False
        if self._blocked_since_us is None:
            self._blocked_since_us = now_us
        if now_us - self._blocked_since_us < BLOCKED_SECONDS * SECOND_US:
            return False
        self._still_blocked.update(
            task.task_id
            for queue in self._queues
            for task in find_all(self._store, queue, state="ready", since=self.started_at)
        )
        return blocked <= self._still_blocked and not self._waits_for_other_queues()

    def _only_blocked(self) -> set[str] | None:
        """Return the ids of the blocked tasks, or None if other tasks can still make progress.

        "Blocked" means held up by a problem such as a failing setup command. A task that needs acceptance
        makes no progress either, but one that waits for the answer to an ordinary question does.
        """
        blocked = {
            question.task_id
            for queue in self._queues
            for question in blockers.open_questions(self._store, queue)
        }
        unaccepted = {
            question.task_id
            for queue in self._landings
            for question in blockers.all_open_questions(self._store, queue)
            if question.purpose == "acceptance"
        }
        held = blocked | unaccepted
        if not held:
            return None
        resolve = cache(partial(resolution.resolve, self._store))
        runnable = set()
        for queue in self._queues:
            for state in ("leased", "ready"):
                for task in tasks_in(self._store, queue, state):
                    needs = _needs(task) if state == "ready" else task.depends_on
                    awaited = (each.deciding for each in map(resolve, needs) if each)
                    if task.task_id in blocked:
                        runnable.add(task.task_id)
                    elif task.task_id in held or not any(each and each.task_id in held for each in awaited):
                        return None
        return runnable if (runnable or unaccepted) and not self._awaits_answer(unaccepted) else None

    def _awaits_answer(self, unaccepted: set[str]) -> bool:
        """Return True if a task is waiting for a person's answer.

        Tessera's own questions about failed dependencies, and those of `unaccepted`, do not count.
        """
        queues = [queue for queue in self._queues if self._store.backlog(queue).parked]
        blockages = self._monitor.read() if queues else []
        blocked = unaccepted | {
            task_id for blockage in blockages for task_id in (*blockage.task_ids, *blockage.join_ids)
        }
        return any(
            task.wait_reason == "input" and task.task_id not in blocked
            for queue in queues
            for task in find_all(self._store, queue, state="waiting")
        )

    def _waits_for_other_queues(self) -> bool:
        """Return True if any of this team's tasks is waiting for unfinished work in an outside queue."""
        waiting: set[str] = set()
        awaited: set[str] = set()
        for queue in self._queues:
            for task in tasks_in(self._store, queue, "waiting"):
                waiting.add(task.task_id)
                awaited.update(task.depends_on, task.children)
        others = (self._store.task(task_id) for task_id in awaited - waiting - self._still_blocked)
        return any(
            task.queue not in self._queues and task.state in ("ready", "leased", "waiting") for task in others
        )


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
        self._watched = [*map(team_tasks.queue_for, queues), *queues, *app_queues]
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
        for queue in (agent_limits.QUEUE, self._queues[0] + POLLING_QUEUE_SUFFIX, *self._app_queues):
            with suppress(Forbidden, NotFound, ScopeDenied):
                for question in blockers.all_open_questions(self._store, queue):
                    if queue != agent_limits.QUEUE or self._stopped_by(question):
                        yield question

    def _stopped_by(self, question: Question) -> Sequence[str]:
        """Return the team's queues from which agents stop claiming until a question is answered."""
        if question.queue != agent_limits.QUEUE:
            return ()
        if queue := question.subject.get("queue"):
            return [queue] if queue in self._queues else ()
        return self._queues if other_clones.is_own(question.asked_by or "", self._root) else ()

    def _situation(self) -> object:
        """Return a value that identifies what people must do, or None if the team does not wait for them."""
        store = self._store
        counts = {name: each for name, each in store.counts().queues.items() if name in self._watched}
        unfinished = sum(each.ready + each.leased + each.waiting for each in counts.values())
        if not unfinished:
            return None
        requests = []  # of running agents
        for queue in (name for name, each in counts.items() if each.leased):
            for task in team_tasks.tasks_in(store, queue, "leased"):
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
        open_questions = [
            question for queue in self._watched for question in blockers.all_open_questions(store, queue)
        ]
        held = {question.task_id for question in open_questions if question.purpose in ("budget", "problem")}
        # With a restricted key, the question about a failed dependency is asked again at intervals.
        waits = {
            question.task_id if kind_of(question) else question.question_id
            for question in (*open_questions, *others)
        }
        stopped = {queue for question in others for queue in self._stopped_by(question)}
        stopped.update(() if has_free_agent else self._queues)

        @cache
        def is_pending(task_id: str) -> bool:
            dependency = resolution.resolve(store, task_id)
            return dependency is not None and dependency.state in (
                resolution.State.LANDING,
                resolution.State.UNFINISHED,
            )

        for queue in (name for name in self._watched if name not in stopped):
            for task in team_tasks.tasks_in(store, queue, "ready"):
                if task.task_id in held or self._awaits_person_on_forge(task):
                    waits.add(task.task_id)
                elif task.kind == team_tasks.KIND or not any(map(is_pending, _needs(task))):
                    return set()
        return waits

    def _awaits_person_on_forge(self, task: TaskView) -> bool:
        if task.kind != team_tasks.KIND or not task.not_before:
            return False
        state = pull_request_state.read(self._store.handover(task.task_id).checkpoint)
        return state is not None and state.waiting_for in pull_request_state.FROM_PEOPLE


def _needs(task: TaskView) -> Sequence[str]:
    """Return the tasks that must land before a ready task starts.

    With pull requests, a parent is postponed until its subtasks have landed.
    """
    is_postponed = task.not_before and not task.failures
    return (*task.depends_on, *(task.children if is_postponed else ()))
