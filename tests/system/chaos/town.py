"""A deployment under load: nodes, workers, a producer of tasks and a reader of the event log."""

from __future__ import annotations

import random
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from itertools import count
from pathlib import Path

import tessera
from tessera.queue.models import Event
from tests.system.chaos.anynode import AnyNode
from tests.system.chaos.cluster import Cluster
from tests.system.chaos.nodes import Node, Worker
from tests.system.chaos.worker import QUEUE

PATIENCE_SECONDS = 120  # no progress for this long means that the deployment is stuck
PLANS = ("plain", "plain", "slow", "flaky", "parent", "parked", "returned", "dependent")
READY_LOW, READY_STEP = 24, 16  # the minimum number of ready tasks, and the size of each refill
BUSY = """select pid, state, wait_event, clock_timestamp() - state_change as idle, pg_blocking_pids(pid),
            left(query, 80) from pg_stat_activity where backend_type = 'client backend'
            and (state <> 'idle' or wait_event <> 'ClientRead') and pid <> pg_backend_pid()"""
LEASES = dict(heartbeat_seconds=1, miss_limit=2, max_attempts=20, backoff_base_seconds=0)


class Aside(threading.Thread):
    """A thread that calls a function repeatedly until stopped, and keeps any exception for the test to
    raise.
    """

    def __init__(self, step: Callable[[], None]) -> None:
        super().__init__(daemon=True)
        self._turn = step
        self._end = threading.Event()
        self._failure: Exception | None = None
        self.start()

    def run(self) -> None:
        """Call the function until the loop is stopped or the function raises."""
        try:
            while not self._end.is_set():
                self._turn()
        except Exception as failure:
            self._failure = failure

    def check(self) -> None:
        """Raise the thread's exception, if it failed."""
        if self._failure is not None:
            raise self._failure

    def stop(self) -> None:
        """Wait for the current iteration to finish, then raise any exception."""
        self._end.set()
        self.join(PATIENCE_SECONDS)
        assert not self.is_alive()
        self.check()


class Town:
    """The processes and threads of a chaos run, with the responses they received."""

    def __init__(self, store: str, folder: Path, cluster: Cluster | None) -> None:
        self.store = store
        self.cluster = cluster
        self.nodes: list[Node] = []
        self.workers: list[Worker] = []
        self.gone: list[Worker] = []
        self.brought: list[str] = []  # tasks whose enqueue was acknowledged
        self.followed: list[Event] = []
        self._folder = folder
        self._names = count(1)
        self._chance = random.Random(1)
        with tessera.open(store) as opened:
            opened.define_queue(QUEUE, **LEASES)
            self.key = opened.issue_key(name="storm", scopes=["admin", "store"]).key
        (folder / "key").write_text(self.key)

    def open(self, nodes: int, workers: int) -> None:
        """Start the nodes, the workers, the producer and the event reader."""
        for number in range(nodes):
            self.nodes.append(Node(f"node-{number}", self.store, self._folder))
        for _ in range(workers):
            self.hire()
        urls = [node.url for node in self.nodes]
        self._bringer, self._reader = AnyNode(urls, self.key), AnyNode(urls, self.key, first=1)
        self._beside = [Aside(self._bring), Aside(self._follow)]

    def hire(self) -> None:
        """Start one more worker."""
        self.workers.append(Worker(f"worker-{next(self._names)}", self.nodes, self._folder))

    def fire(self, worker: Worker) -> None:
        """Kill a worker, keeping its journal for the final checks."""
        worker.kill()
        self.workers.remove(worker)
        self.gone.append(worker)

    def told(self, what: str) -> Iterator[list[object]]:
        """Yield each worker's journal entries of one kind, including those of killed workers."""
        for worker in [*self.workers, *self.gone]:
            worker.look()
            yield [line[what] for line in worker.lines if what in line]

    def receipts(self) -> int:
        """Return the number of acknowledged submits."""
        return sum(len(answers) for answers in self.told("receipt"))

    def progress(self, receipts: int, seconds: float = PATIENCE_SECONDS) -> None:
        """Wait for `receipts` more submits to be acknowledged.

        Timing out fails the test, unless `seconds` is shorter than the default.
        """
        goal, end = self.receipts() + receipts, time.monotonic() + seconds
        while self.receipts() < goal:
            for member in (*self._beside, *self.workers):
                member.check()
            if time.monotonic() > end:
                assert seconds < PATIENCE_SECONDS, f"stuck, {self._state()}"
                return
            time.sleep(0.05)

    def _state(self) -> str:
        """Describe the state of a stuck deployment for the failure message."""
        up = [node.name for node in self.nodes if node.is_up()]
        lines = [f"nodes up: {up}, {self.receipts()} receipts, {len(self.followed)} events"]
        if self.cluster is not None:
            lines += map(str, self.cluster.ask(BUSY))
        return "\n".join(lines)

    def finish(self) -> None:
        """Stop producing, wait for all tasks to finish, then stop the workers and the event reader."""
        self._beside[0].stop()
        end = time.monotonic() + PATIENCE_SECONDS
        while self._unfinished():
            assert time.monotonic() < end, "tasks did not finish in time"
            time.sleep(0.1)
        for worker in self.workers:
            worker.stop()
        last = self._bringer.ask(lambda node: node.enqueue(queue=QUEUE, kind="end", brief={}, task_id="end"))
        while not self.followed or self.followed[-1].task_id != last:
            self._beside[1].check()
            assert time.monotonic() < end, "the event reader did not catch up in time"
            time.sleep(0.05)
        self._beside[1].stop()
        self._bringer.close()
        self._reader.close()

    def _unfinished(self) -> int:
        counts = self._bringer.ask(lambda node: node.counts()).queues[QUEUE]
        return counts.ready + counts.leased + counts.waiting

    def _bring(self) -> None:
        """Enqueue more tasks if few are ready. A `dependent` task depends on two earlier tasks."""
        if self._bringer.ask(lambda node: node.counts()).queues[QUEUE].ready > READY_LOW:
            time.sleep(0.1)
            return
        specs = [self._spec() for _ in range(READY_STEP)]
        self.brought += self._bringer.ask(lambda node: node.enqueue_batch(specs))

    def _spec(self) -> dict[str, object]:
        plan, task_id = self._chance.choice(PLANS), f"task-{next(self._names)}"
        after = self._chance.sample(self.brought, 2) if plan == "dependent" and len(self.brought) > 1 else []
        return {
            "queue": QUEUE,
            "kind": "storm",
            "brief": {"plan": plan},
            "task_id": task_id,
            "depends_on": after,
            "priority": self._chance.randrange(3),
        }

    def _follow(self) -> None:
        """Read the next page of events."""
        after = self.followed[-1].seq if self.followed else 0
        page = self._reader.ask(lambda node: node.events(after=after, limit=1_000))
        self.followed += page
        if not page:
            time.sleep(0.02)


@contextmanager
def running_deployment(
    store: str, folder: Path, nodes: int, workers: int, cluster: Cluster | None = None
) -> Iterator[Town]:
    """Yield a running deployment, and kill all its processes on exit."""
    deployment = Town(store, folder, cluster)
    try:
        deployment.open(nodes, workers)
        yield deployment
    finally:
        for worker in deployment.workers:
            worker.kill()
        for node in deployment.nodes:
            if node.is_up():
                node.kill()
