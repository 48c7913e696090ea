"""The outside world: a log of every side effect that the workload has."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass

from tessera import models
from tests.support.simulation.cluster import Cluster, Node, sleep
from tests.support.simulation.scheduler import current_process
from tests.system.simulation.history import History

DURATIONS_SECONDS = (0, 0, 0.05, 0.5, 2, 4, 9)


@dataclass
class Effect:
    """One execution of a step or a plain handler. Its `value` is unique."""

    name: str
    value: str
    node: Node
    attempt: int
    key: str
    start: float
    has_failed: bool = False


class Effects:
    """The effects by name, in order."""

    def __init__(self, cluster: Cluster, history: History) -> None:
        self._cluster = cluster
        self._history = history
        self.log: dict[str, list[Effect]] = {}

    @contextmanager
    def running(self, name: str, lease: models.Lease, key: str = "", failures: float = 0) -> Iterator[str]:
        """Log an execution, and yield its value. The first `failures` executions that finish raise."""
        earlier = self.log.setdefault(name, [])
        value = f"{name}#{len(earlier)}"
        earlier.append(
            effect := Effect(name, value, current_process(), lease.attempts, key, self._cluster.now)
        )
        self._history.write(f"starts {value} with token {lease.fencing_token}")
        yield value
        effect.has_failed = sum(each.has_failed for each in earlier) < failures
        self._history.write(f"{'fails' if effect.has_failed else 'finishes'} {value}")
        if effect.has_failed:
            raise ConnectionError(value)

    def block(self) -> None:
        """Block the thread for the duration of an effect."""
        sleep(self._cluster.random.choice(DURATIONS_SECONDS))

    async def wait(self) -> None:
        """Wait for the duration of an effect."""
        await asyncio.sleep(self._cluster.random.choice(DURATIONS_SECONDS))
