"""Notice when a team's agents have nothing left to do: the queues are drained, or only people can continue.

Everything is read from the store, so machines that share the queues come to the same conclusion.

`Drain` decides when `tessera up --drain` exits, and `PeopleWatch` when it prints an interim report. Each
queue has a second one, for the checks and landings that workflows ask for.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

from tessera.changes.change import Phase
from tessera.changes.lookups import all_changes, checkpoint_of
from tessera.changes.models import StoredChange
from tessera.changes.names import POLLING_QUEUE_SUFFIX
from tessera.changes.problems import kind_of
from tessera.core.errors import Forbidden, NotFound, ScopeDenied
from tessera.core.limits import SECOND_US
from tessera.core.runtime import Runtime
from tessera.landing.dependencies.blocked import Monitor
from tessera.landing.lifecycle import other_clones, pull_request_state, team_tasks
from tessera.landing.lifecycle.team_tasks import find_all, tasks_in
from tessera.library import Tessera
from tessera.queue.models import Question
from tessera.repository import blockers
from tessera.team.agents import agent_limits

BLOCKED_SECONDS: Final = 20  # in which the user can fix a problem before `--drain` gives up
BLOCKED_POLL_SECONDS: Final = 2
PEOPLE_POLL_SECONDS: Final = 3  # longer than an idle worker takes to claim a task
IDLE_FACTOR: Final = 20  # the pause after a search, as a multiple of its duration
PAUSE_SECONDS_MAX: Final = 60
_STOPS_AGENT: Final = ("budget", "permission", "session")  # purposes of a running task's questions


class Drain:
    """Checks whether a team's queues still have work to do."""

    def __init__(
        self, store: Tessera, queues: Sequence[str], runtime: Runtime, others: Sequence[str] = ()
    ) -> None:
        """Watch a team's `queues`. `others` are the queues of workflows, which may start further tasks."""
        self._others = others
        self._store = store
        self._runtime = runtime
        self._queues = [*queues, *map(team_tasks.queue_for, queues)]
        self._monitor = Monitor(store, self._queues)
        self.started_at = store.counts().as_of  # by the store's clock
        self._poll_at_us = 0
        self._blocked_since_us: int | None = None
        self._still_blocked: set[str] = set()  # tasks that were seen between two retries since then

    def is_empty(self) -> bool:
        """Return True if no task is ready, running or waiting.

        Tasks that wait for another recipient do not count, because the team never gets them.
        """
        before = self._store.counts().queues
        counts = {name: before[name] for name in (*self._queues, *self._others)}
        if any(count.leased for count in counts.values()):
            return False
        remaining = [name for name, count in counts.items() if count.ready or count.waiting]
        if not remaining:
            return True
        if any(self._own_landings()) or not all(map(self._is_all_addressed, remaining)):
            return False
        has_moved = not counts.items() <= self._store.counts().queues.items()
        return not (has_moved or any(self._own_landings()))  # an agent may just have finished

    def _is_all_addressed(self, queue: str) -> bool:
        return bool(self._store.backlog(queue, by_recipient=True).only_addressed)

    def _own_landings(self) -> Iterator[StoredChange]:
        """Yield the unfinished changes that are with this team's own merge worker."""
        landings = (found for queue in self._queues for found in _landings(self._store, queue))
        return (found for found in landings if not found.change.assignment.merge.lander)

    def is_landing(self) -> bool:
        """Return True if a branch is being merged, or is ready to merge without a person's help."""
        blocked = self._blocked_ids()
        now = self._store.counts().as_of
        for found in self._own_landings():
            task = found.task
            awaits_forge = checkpoint_of(found).pull_request_waits_for and (task.not_before or now) > now
            is_ready = task.state == "ready" and not awaits_forge and task.task_id not in blocked
            if is_ready or task.state == "leased":
                return True
        return False

    def _blocked_ids(self) -> set[str]:
        return {
            each.task_id for queue in self._queues for each in blockers.open_questions(self._store, queue)
        }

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
        blocked = self._blocked_ids()
        unaccepted = {
            question.task_id
            for queue in self._queues
            for question in blockers.all_open_questions(self._store, queue)
            if question.purpose == "acceptance"
        }
        if not (blocked or unaccepted):
            return None
        runnable = set()
        for queue in self._queues:
            for state in ("leased", "ready"):
                for task in find_all(self._store, queue, state=state):
                    if task.task_id not in blocked:
                        return None
                    runnable.add(task.task_id)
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

        for queue in self._watched:
            landings = {found.task.task_id: found for found in _landings(store, queue)}
            for task in find_all(store, queue, state="ready"):
                landing = landings.get(task.task_id)
                if queue in stopped and landing is None:
                    continue
                if task.task_id not in held and not (landing and _awaits_person_on_forge(landing)):
                    return set()
                waits.add(task.task_id)
        return waits


def _landings(store: Tessera, queue: str) -> Iterator[StoredChange]:
    return all_changes(store, queue, phase=Phase.LANDING, unfinished=True)


def _awaits_person_on_forge(found: StoredChange) -> bool:
    awaited = checkpoint_of(found).pull_request_waits_for
    return bool(found.task.not_before) and awaited in pull_request_state.FROM_PEOPLE
