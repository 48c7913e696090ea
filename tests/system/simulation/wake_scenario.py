"""Agents that work only when a bridge wakes them, on a queue whose tasks are often not claimable."""

from __future__ import annotations

import tempfile
from contextlib import closing, suppress
from pathlib import Path

from tessera.core.errors import StaleLease, Unavailable
from tessera.core.timestamps import instant_us
from tests.support.simulation.cluster import Cluster
from tests.support.simulation.scheduler import current_process
from tests.support.simulation.wakes import Agent, WakeHost
from tests.system.simulation.history import History
from tests.system.simulation.ledger import Ledger

ACTIONS = ("enqueue", "enqueue", "enqueue", "pause", "outage", "wake_outage", "kill_bridge", "kill_agent")
SECONDS_MAX = 3_000
NOTICE_SECONDS = 1  # from the store's response to the wake
# Each of three agents can take 30 s to not respond, and a request can hang for 30 s.
WAIT_SECONDS_MAX = 130


def play_wakes(cluster: Cluster, history: History) -> None:
    """Raise `AssertionError` if a wake is missing, needless or one too many."""
    with tempfile.TemporaryDirectory() as directory, closing(WakeHost(cluster, Path(directory))) as host:
        WakeScenario(cluster, history, host).play()


class WakeScenario:
    """Each name in `ACTIONS` is a method. Nothing but the bridge and the agents' claims expires a lease."""

    def __init__(self, cluster: Cluster, history: History, host: WakeHost) -> None:
        self._cluster = cluster
        self._history = history
        self._host = host
        self._random = cluster.random
        self._store = cluster.store
        self._ledger = Ledger(cluster, history)
        self._at_once = self._random.choice([1, 2, None])
        self._tasks: list[str] = []
        self._ignoring: set[Agent] = set()  # since their last claim
        self._paused_until = self._outage_until = 0.0
        self._had_work_at = self._served_at = -NOTICE_SECONDS - 1
        host.loss = self._random.choice([0, 0.03])
        host.on_request = self._check_wake

    def play(self) -> None:
        cluster = self._cluster
        random = self._random
        self._store.define_queue("q", heartbeat_seconds=5, miss_limit=3, backoff_base_seconds=10)
        if self._at_once:
            self._store.define_limit("q", at_once=self._at_once)
        self._start_bridge()
        cluster.observers.append(self._observe)
        for _ in range(random.randint(1, 3)):
            self._start_agent()
        actions = [*random.choices(ACTIONS, k=10), "enqueue"]
        while actions or any(task.state not in ("done", "dead") for task in self._store.tasks().tasks):
            assert cluster.now < SECONDS_MAX, "a task is never claimed"
            if actions and random.random() < 0.5:
                self._history.write(action := actions.pop())
                getattr(self, action)()
            if 0 < self._paused_until <= cluster.now:
                self._store.resume_queue("q")
                self._paused_until = 0
            cluster.sleep(random.uniform(0, 6))
            self._check_waiting()
        cluster.sleep(max(0, self._outage_until - cluster.now) + 10)
        assert not self._host.wakes(state=["pending"]), "a wake is pending for an empty queue"
        assert not self._ledger.violations, self._ledger.violations[0]

    def enqueue(self) -> None:
        option = self._random.choice([{}, {}, {"delay_seconds": 20}, {"depends_on": self._tasks[-1:]}])
        self._tasks.append(self._store.enqueue(queue="q", kind="k", brief={}, **option))

    def pause(self) -> None:
        self._store.pause_queue("q")
        self._paused_until = self._cluster.now + self._random.choice([3, 40])

    def outage(self) -> None:
        seconds = self._next_outage()
        is_silent = self._random.random() < 0.3
        for node in self._cluster.nodes:
            node.disconnect(seconds, is_silent=is_silent)
        self._cluster.restart_store()

    def wake_outage(self) -> None:
        self._host.down_until = self._cluster.now + self._next_outage()

    def kill_bridge(self) -> None:
        self._bridge.kill()
        self._start_bridge()

    def kill_agent(self) -> None:
        self._random.choice(self._agents()).node.kill()
        self._start_agent()

    def _next_outage(self) -> float:
        seconds = self._random.choice([2, 8, 40])
        self._outage_until = max(self._outage_until, self._cluster.now + seconds)
        return seconds

    def _start_bridge(self) -> None:
        self._bridge = self._host.start_bridge()
        self._bridge.loss = self._host.loss

    def _start_agent(self) -> None:
        self._host.add_agent(self._turn, is_native=self._random.random() < 0.5)

    def _agents(self) -> list[Agent]:
        return [agent for agent in self._host.agents.values() if agent.node.is_alive]

    def _turn(self, agent: Agent) -> None:
        """Ignore a wake, or work on some tasks, of which some fail or outlast their leases."""
        random = self._random
        store = agent.node.store
        self._history.write("is woken")
        self._ignoring.add(agent)
        self._cluster.sleep(random.choice([0, 1, 5]))
        with suppress(Unavailable, StaleLease):
            while random.random() < 0.75 and (lease := store.claim("q", agent.name)):
                self._ignoring.discard(agent)
                self._served_at = self._cluster.now
                self._cluster.sleep(random.choice([0, 3, 8, 20]))
                ids = (lease.task_id, lease.fencing_token)
                error = random.choice([None, None, "failed"])
                store.submit(*ids, None, "{}:{}".format(*ids), ok=error is None, error=error)

    def _has_work(self) -> bool:
        """Decide from the tasks' fields, independently of the store's search, whether one is claimable."""
        tasks = [*map(self._store.task, self._tasks)]
        now_us = self._cluster.runtime.now_us()
        if self._paused_until or sum(task.state == "leased" for task in tasks) == self._at_once:
            return False
        ready = (task for task in tasks if task.state == "ready")
        return any(task.not_before is None or instant_us(task.not_before) <= now_us for task in ready)

    def _observe(self, operation: str, request: bytes, outcome) -> None:
        if current_process() is self._bridge and getattr(outcome, "tasks", None) and self._has_work():
            self._had_work_at = self._cluster.now

    def _check_wake(self, operation: str) -> None:
        if operation == "send":
            self._history.write("sends a wake")
            assert self._cluster.now - self._had_work_at <= NOTICE_SECONDS, "a wake without claimable work"
            waiting = [wake["endpoint_id"] for wake in self._host.wakes(state=["pending", "awaiting_ack"])]
            assert len(waiting) == len(set(waiting)), "wakes pile up"

    def _check_waiting(self) -> None:
        now = self._cluster.now
        idle = [agent for agent in self._agents() if agent.status == "idle" and agent not in self._ignoring]
        if now < self._outage_until or not (idle and self._has_work()):
            self._served_at = now
        assert now - self._served_at < WAIT_SECONDS_MAX, "a claimable task waits although an agent is idle"
