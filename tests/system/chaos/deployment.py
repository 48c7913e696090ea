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
from tests.system.chaos.cluster import Cluster
from tests.system.chaos.failover_client import FailoverClient
from tests.system.chaos.nodes import Node, Worker
from tests.system.chaos.worker import QUEUE

TIMEOUT_SECONDS = 120  # no progress for this long means that the deployment is stuck
PLANS = ("plain", "plain", "slow", "flaky", "parent", "parked", "returned", "dependent")
READY_LOW, READY_STEP = 24, 16  # the minimum number of ready tasks, and the size of each refill
BUSY = """select pid, state, wait_event, clock_timestamp() - state_change as idle, pg_blocking_pids(pid),
            left(query, 80) from pg_stat_activity where backend_type = 'client backend'
            and (state <> 'idle' or wait_event <> 'ClientRead') and pid <> pg_backend_pid()"""
LEASES = dict(heartbeat_seconds=1, miss_limit=2, max_attempts=20, backoff_base_seconds=0)


class BackgroundLoop(threading.Thread):
    """A thread that calls a function repeatedly until stopped, and keeps any exception for the test to
    raise.
    """

    def __init__(self, step: Callable[[], None]) -> None:
        super().__init__(daemon=True)
        self._step = step
        self._end = threading.Event()
        self._failure: Exception | None = None
        self.start()

    def run(self) -> None:
        """Call the function until the loop is stopped or the function raises."""
        try:
            while not self._end.is_set():
                self._step()
        except Exception as failure:
            self._failure = failure

    def check(self) -> None:
        """Raise the thread's exception, if it failed."""
        if self._failure is not None:
            raise self._failure

    def stop(self) -> None:
        """Wait for the current iteration to finish, then raise any exception."""
        self._end.set()
        self.join(TIMEOUT_SECONDS)
        assert not self.is_alive()
        self.check()


class Deployment:
    """The processes and threads of a chaos run, with the responses they received."""

    def __init__(self, store: str, directory: Path, cluster: Cluster | None) -> None:
        self.store = store
        self.cluster = cluster
        self.nodes: list[Node] = []
        self.workers: list[Worker] = []
        self.killed_workers: list[Worker] = []
        self.enqueued: list[str] = []  # tasks whose enqueue was acknowledged
        self.followed: list[Event] = []
        self._directory = directory
        self._names = count(1)
        self._rng = random.Random(1)
        with tessera.open(store) as opened:
            opened.define_queue(QUEUE, **LEASES)
            self.key = opened.issue_key(name="storm", scopes=["admin", "store"]).key
        (directory / "key").write_text(self.key)

    def open(self, nodes: int, workers: int, older: Node | None) -> None:
        """Start the nodes, the workers, the producer and the event reader."""
        for number in range(nodes):
            self.nodes.append(Node(f"node-{number}", self.store, self._directory))
        for _ in range(workers):
            self.add_worker()
        urls = [node.url for node in self.nodes]
        self._producer = FailoverClient(urls, self.key)
        self._reader = FailoverClient([older.url] if older else urls, self.key, first=1)
        self._background = [BackgroundLoop(self._produce), BackgroundLoop(self._follow)]

    def add_worker(self) -> None:
        """Start one more worker. Half of them use `tessera.Worker`; the others fail over between nodes."""
        batches = 2 * sum(worker.batches for worker in self.workers) < len(self.workers)
        name = f"worker-{next(self._names)}"
        self.workers.append(Worker(name, self.nodes, self._directory, batches=batches))

    def kill_worker(self, worker: Worker) -> None:
        """Kill a worker, keeping its journal for the final checks."""
        worker.kill()
        self.workers.remove(worker)
        self.killed_workers.append(worker)

    def journal_entries(self, kind: str) -> Iterator[list[object]]:
        """Yield each worker's journal entries of one kind, including those of killed workers."""
        for worker in [*self.workers, *self.killed_workers]:
            worker.read_journal()
            yield [line[kind] for line in worker.entries if kind in line]

    def receipts(self) -> int:
        """Return the number of acknowledged submits."""
        return sum(len(responses) for responses in self.journal_entries("receipt"))

    def wait_for_submits(self, receipts: int, seconds: float = TIMEOUT_SECONDS) -> None:
        """Wait for `receipts` more submits to be acknowledged.

        Timing out fails the test, unless `seconds` is shorter than the default.
        """
        goal = self.receipts() + receipts
        end = time.monotonic() + seconds
        while self.receipts() < goal:
            for member in (*self._background, *self.workers):
                member.check()
            if time.monotonic() > end:
                assert seconds < TIMEOUT_SECONDS, f"stuck, {self._state()}"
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
        self._background[0].stop()
        end = time.monotonic() + TIMEOUT_SECONDS
        while self._unfinished():
            assert time.monotonic() < end, "tasks did not finish in time"
            time.sleep(0.1)
        for worker in self.workers:
            worker.stop()
        last = self._producer.call(
            lambda node: node.enqueue(queue=QUEUE, kind="end", brief={}, task_id="end")
        )
        while not self.followed or self.followed[-1].task_id != last:
            self._background[1].check()
            assert time.monotonic() < end, "the event reader did not catch up in time"
            time.sleep(0.05)
        self._background[1].stop()
        self._producer.close()
        self._reader.close()

    def _unfinished(self) -> int:
        counts = self._producer.call(lambda node: node.counts()).queues[QUEUE]
        return counts.ready + counts.leased + counts.waiting

    def _produce(self) -> None:
        """Enqueue more tasks if few are ready. A `dependent` task depends on two earlier tasks."""
        if self._producer.call(lambda node: node.counts()).queues[QUEUE].ready > READY_LOW:
            time.sleep(0.1)
            return
        specs = [self._spec() for _ in range(READY_STEP)]
        self.enqueued += self._producer.call(lambda node: node.enqueue_batch(specs[::2]))
        for spec in specs[1::2]:
            self.enqueued.append(self._producer.call(lambda node, spec=spec: node.enqueue(**spec)))

    def _spec(self) -> dict[str, object]:
        plan = self._rng.choice(PLANS)
        task_id = f"task-{next(self._names)}"
        after = self._rng.sample(self.enqueued, 2) if plan == "dependent" and len(self.enqueued) > 1 else []
        return {
            "queue": QUEUE,
            "kind": "storm",
            "brief": {"plan": plan},
            "task_id": task_id,
            "depends_on": after,
            "priority": self._rng.randrange(3),
        }

    def _follow(self) -> None:
        """Read the next page of events."""
        after = self.followed[-1].seq if self.followed else 0
        page = self._reader.call(lambda node: node.events(after=after, limit=1_000))
        self.followed += page
        if not page:
            time.sleep(0.02)


@contextmanager
def running_deployment(
    store: str,
    directory: Path,
    nodes: int,
    workers: int,
    cluster: Cluster | None = None,
    older: Node | None = None,
) -> Iterator[Deployment]:
    """Yield a running deployment, and kill all its processes on exit. `older` serves the event reader."""
    deployment = Deployment(store, directory, cluster)
    try:
        deployment.open(nodes, workers, older)
        yield deployment
    finally:
        for worker in deployment.workers:
            worker.kill()
        for node in deployment.nodes:
            if node.is_up():
                node.kill()
