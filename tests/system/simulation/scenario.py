"""The tasks and faults that a seed chooses."""

from __future__ import annotations

from contextlib import suppress
from functools import partial

from tessera.core.errors import InvalidState
from tessera.worker.outages import when_available
from tests.support.simulation.cluster import Cluster
from tests.system.simulation import durable_workload, plain_workload
from tests.system.simulation.effects import Effects
from tests.system.simulation.fleet import FAULTS, Fleet
from tests.system.simulation.history import History
from tests.system.simulation.ledger import Ledger

TICK_SECONDS = 2
FAULTS_MAX = 5
SECONDS_MAX = 1_500


class Scenario:
    """Users enqueue tasks, answer their questions and cancel some, while faults strike the workers."""

    def __init__(self, cluster: Cluster, history: History) -> None:
        self._cluster = cluster
        self._history = history
        self._random = cluster.random
        self.store = cluster.store
        self.workload = plain_workload if self._random.random() < 0.3 else durable_workload
        self.ledger = Ledger(cluster, history)
        self.effects = Effects(cluster, history)
        self.fleet = Fleet(cluster, history, partial(self.workload.create_worker, self.effects), self.ledger)
        self.enqueued: list[str] = []
        self.cancelled: list[str] = []
        self._client = cluster.node()
        self._client.loss = 2 * self.fleet.loss
        self._users = self._random.randint(2, 5)

    def play(self) -> None:
        """Run until every task has ended, and every worker is back to try its stale writes."""
        cluster = self._cluster
        random = self._random
        self.workload.set_up(self.store)
        for number in range(self._users):
            self._client.spawn(partial(self._use, random.choice(self.workload.KINDS), number))
        # With few kinds of faults in a run, one kind cannot excuse what another has broken.
        faults = random.choices(random.sample(FAULTS, random.randint(1, 3)), k=random.randint(1, FAULTS_MAX))
        has_reaper = random.random() < 0.5  # as a service does
        while not (self._is_over() or self.ledger.violations or cluster.scheduler.errors):
            assert cluster.now < SECONDS_MAX, "a task never ends"
            self.fleet.supervise()
            cluster.sleep(random.uniform(0, 2 * TICK_SECONDS))
            if faults and random.random() < 0.3:
                self.fleet.strike(faults.pop())
            if has_reaper:
                self.store.reap()
            self._answer()

    def _use(self, kind: str, number: int) -> None:
        store = self._client.store
        task_id = f"{kind}-{number}"

        def send(function, *args, **kwargs) -> None:
            self._cluster.sleep(self._random.choice([0, 0, 3, 8]))
            with suppress(InvalidState):  # the task has ended
                when_available(self._client.runtime, partial(function, *args, **kwargs))

        send(store.enqueue, queue=self.workload.QUEUE, kind=kind, brief={"name": task_id}, task_id=task_id)
        self.enqueued.append(task_id)
        for text in durable_workload.MESSAGES if kind == "chat" else ():
            send(store.send_message, task_id, text, key=text)
        if self._random.random() < 0.08:
            self.cancelled.append(task_id)
            send(store.cancel, task_id, "no longer needed")
            self._history.write(f"has cancelled {task_id}")
        self._users -= 1

    def _answer(self) -> None:
        for task in self.store.tasks(state="waiting").tasks:
            if task.wait_reason == "input":
                self._history.write(f"answers {task.task_id}")
                self.store.resume(task.task_id, True)

    def _is_over(self) -> bool:
        if self._users or self.fleet.is_busy:
            return False
        counts = self.store.counts().queues[self.workload.QUEUE]
        return not (counts.ready or counts.leased or counts.waiting)
