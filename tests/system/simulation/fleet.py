"""Workers that a supervisor keeps running, and the faults that strike them."""

from __future__ import annotations

import math
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial

from tessera.worker import Report, Worker, outages
from tessera.worker.worker import APP_GRACE_SECONDS, EXIT_SECONDS
from tests.support.foreign_responses import FOREIGN
from tests.support.simulation.cluster import Cluster, Node
from tests.system.simulation.history import History
from tests.system.simulation.ledger import Ledger

FAULTS = ("crash", "freeze", "partition", "outage", "deployment", "hurried_deployment", "slow_link", "proxy")
FAULT_SECONDS = (1, 5, 18, 22, 33, 60)  # around a lease's 20 s, and the 10 s for which it can be reclaimed
POLLS = ("claim", "claim_batch", "heartbeat", "heartbeat_batch")


@dataclass(frozen=True)
class Absence:
    """A time in which a node could not use the store."""

    node: Node
    start: float
    end: float


class Fleet:
    """Each name in `FAULTS` is a method, which takes the node to strike."""

    def __init__(
        self,
        cluster: Cluster,
        history: History,
        create_worker: Callable[..., Worker],
        ledger: Ledger | None = None,
    ) -> None:
        self._cluster = cluster
        self._history = history
        self._random = cluster.random
        self._create_worker = partial(create_worker, parallel=self._random.choice([1, 3, 16, 16]))
        self._size = self._random.choice([1, 2, 2, 3])
        self._has_watchdogs = self._random.random() < 0.1
        self._serving: list[Node] = []
        self._stopped_at: dict[Node, float] = {}
        self._outage_until = 0.0
        self._ledger = ledger
        self._hindered: set[Node] = set()  # their uploads may outlast a grace period
        self.loss = self._random.choice([0, 0.02, 0.05])
        self.absences: list[Absence] = []

    @property
    def is_busy(self) -> bool:
        """True if a live worker is stopping, or believes that it holds a task."""
        runs = [node.worker._current_run for node in self._serving if node.is_alive and node.worker]
        return any(node.is_alive for node in self._stopped_at) or any(run and run.running for run in runs)

    def supervise(self) -> None:
        """Replace the workers that have died or are stopping, and check that the latter exit in time."""
        for node in self._serving.copy():
            if not node.is_alive:
                self._history.write(f"{node.name} has died")
                self._serving.remove(node)
        while len(self._serving) < self._size:
            self._serving.append(node := self._cluster.node(has_watchdog=self._has_watchdogs))
            node.loss = self.loss
            if self._ledger is not None:
                node.on_send = self._ledger.note_request
                node.on_report = partial(self._check_report, node)
            node.disconnect(self._outage_until - self._cluster.now)
            node.run(partial(outages.when_available, node.runtime, partial(self._create_worker, node)))
        for node, at in self._stopped_at.items():
            deadline = max(at, node.frozen_until) + APP_GRACE_SECONDS + EXIT_SECONDS
            assert not node.is_alive or self._cluster.now < deadline, f"{node.name} does not exit"

    def strike(self, fault: str) -> None:
        """Inject a fault now, or just before or after one of a worker's next requests."""
        self.supervise()
        node = self._random.choice(self._serving)
        requests_left = self._random.randrange(-3, 8)

        def count_down(operation: str) -> None:
            nonlocal requests_left
            if operation not in POLLS or self._random.random() < 0.2:
                requests_left -= 1
                if requests_left == 0:
                    getattr(self, fault)(node)

        if requests_left > 0:
            node.on_request = count_down
        else:
            getattr(self, fault)(node)

    def crash(self, node: Node) -> None:
        self._history.write(f"{node.name} is killed")
        node.kill()

    def freeze(self, node: Node) -> None:
        self._note_absence(node, "frozen", seconds := self._random.choice(FAULT_SECONDS))
        node.freeze(seconds)

    def partition(self, node: Node) -> None:
        self._disconnect([node], self._random.choice(FAULT_SECONDS))

    def outage(self, _: Node) -> None:
        seconds = self._random.choice(FAULT_SECONDS)
        self._outage_until = self._cluster.now + seconds
        self._disconnect([node for node in self._cluster.nodes if node.is_alive], seconds)
        self._cluster.restart_store()

    def slow_link(self, node: Node) -> None:
        seconds = self._random.choice(FAULT_SECONDS)
        self._hinder(node, "slow", seconds)
        node.throttle(seconds, upload_seconds=self._random.choice([2, 12, 25]))

    def proxy(self, node: Node) -> None:
        seconds = self._random.choice(FAULT_SECONDS)
        name = self._random.choice([*FOREIGN])
        only_uploads = self._random.random() < 0.5
        note = self._hinder if only_uploads else self._note_absence
        note(node, f"intercepted ({name})", seconds)
        node.intercept(seconds, FOREIGN[name], only_uploads=only_uploads)

    def deployment(self, _: Node, *, at_once: bool = False) -> None:
        for node in self._serving.copy():
            if node.is_alive and node.worker is not None and node.worker._current_run is not None:
                self._history.write(f"{node.name} is stopped")
                self._serving.remove(node)
                self._stopped_at[node] = self._cluster.now
                node.worker.stop(at_once=at_once)
                if at_once or node in self._hindered:
                    self._note_absence(node, "cut off", math.inf)

    def hurried_deployment(self, node: Node) -> None:
        self.deployment(node, at_once=True)

    def _hinder(self, node: Node, how: str, seconds: float) -> None:
        """Note a fault that lets heartbeats through, and so excuses no repeated work."""
        self._history.write(f"uploads of {node.name} are {how} for {seconds} s")
        self._hindered.add(node)
        if node in self._stopped_at:
            self._note_absence(node, "cut off", math.inf)

    def _check_report(self, node: Node, report: Report) -> None:
        if node not in self._stopped_at:
            self._ledger.check_report(report)

    def _disconnect(self, nodes: list[Node], seconds: float) -> None:
        is_silent = self._random.random() < 0.3
        for node in nodes:
            self._note_absence(node, "ignored" if is_silent else "refused", seconds)
            node.disconnect(seconds, is_silent=is_silent)

    def _note_absence(self, node: Node, how: str, seconds: float) -> None:
        self._history.write(f"{node.name} is {how} for {seconds} s")
        self.absences.append(Absence(node, self._cluster.now, self._cluster.now + seconds))
