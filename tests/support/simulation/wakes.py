"""The real wake service and bridge, with simulated agents in place of terminals."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from pathlib import Path
from types import SimpleNamespace
from typing import Any

from tessera.team.waking.bridge import Bridge
from tessera.team.waking.rules import Rule, queue_rule
from tessera.wake import states
from tessera.wake.endpoints import ALIVE, Liveness
from tessera.wake.errors import NoService
from tessera.wake.gita import Registry
from tessera.wake.server.service import Service
from tests.support.simulation.cluster import Cluster, Node
from tests.support.simulation.scheduler import Process, unsimulated
from tests.wake.conftest import repositories


class Agent:
    """An endpoint that takes one turn for each wake.

    Attributes:
        is_native: Its status is known, as that of a session is. Otherwise only a delivery finds it busy.
        woken_at: The times at which it received wakes.
    """

    program = "simulated"

    def __init__(self, host: WakeHost, turn: Callable[[Agent], object], *, is_native: bool) -> None:
        self._host, self._turn, self.is_native = host, turn, is_native
        self.node = host.cluster.node()
        self.name, self.status = self.node.name, "idle"
        self.woken_at: list[float] = []
        self.unread: str | None = None

    async def identify(self):
        return ALIVE if self.node.is_alive else Liveness(states.GONE, "owner_ended")

    async def ready(self, message):
        return None if self.status == "idle" and self.node.is_alive else states.BUSY

    async def write(self, delivery, gate):
        self.status, self.unread = "busy", delivery.message.message_id
        self.woken_at.append(self._host.cluster.now)
        return states.Result(states.WRITTEN)

    def take_turn(self) -> None:
        self._turn(self)
        self.status = "idle"


class _Service(Service):
    async def run_blocking(self, work, *args):
        return work(*args)


class WakeHost:
    """A machine with a wake service for the repository `api`. It is also that service's client.

    Attributes:
        loss: The chance that a request is lost, and also the chance that a response is lost.
        on_request: Called with each operation that the service has run for a client.
    """

    def __init__(self, cluster: Cluster, directory: Path) -> None:
        self.cluster, self.directory = cluster, directory
        self.agents: dict[str, Agent] = {}  # by endpoint id
        self.loss = self.down_until = 0.0
        self.on_request: Callable[[str], object] = lambda op: None
        self._loop = asyncio.SelectorEventLoop()
        runtime = cluster.runtime
        self._service = service = _Service(
            directory, Registry(repositories(directory, "api"), runtime), runtime
        )
        service.dispatcher._endpoint = lambda row: self.agents[row.endpoint_id]
        service.sessions.scan = service.sessions.scan_briefly = _find_nothing
        service.sessions.programs = {Agent.program: SimpleNamespace(taken=_find_nothing)}
        service.sessions.of_endpoint = lambda key: self.agents[key] if self.agents[key].is_native else None
        self._run(service.start())
        self._process = Process(cluster.scheduler, "wakes")
        self._process.spawn(self._deliver)

    def add_agent(self, turn: Callable[[Agent], object] = id, *, is_native: bool = True) -> Agent:
        """Start an idle agent. By default, it ignores its wakes."""
        agent = Agent(self, turn, is_native=is_native)
        fields = {"name": agent.name, "repos": ["api"], "kind": "file", "target": {"path": "/unused"}}
        self.agents[self.handle("register", **fields)["endpoint_id"]] = agent
        return agent

    def start_bridge(self, *rules: Rule) -> Node:
        """Start a bridge, by default for any agent and the queue `q`."""
        node, rules = self.cluster.node(), rules or [queue_rule("q", "api")]
        node.spawn(Bridge(node.store, "store", self, rules, self.directory, self.cluster.runtime).run)
        return node

    def wakes(self, **filters: Any) -> list[dict[str, Any]]:
        """Return the stored wakes."""
        return self.handle("history", limit=200, include_body=True, **filters)["messages"]

    def handle(self, op: str, **fields: Any) -> dict[str, Any]:
        """Run an operation without faults."""
        return self._run(self._service.handle({"op": op, "protocol": "0.1", **fields}))

    def call(self, op: str, **fields: Any) -> dict[str, Any]:
        """Run an operation as `Client.call` does."""
        if self.cluster.now < self.down_until or self.cluster.random.random() < self.loss:
            raise NoService
        response = self.handle(op, **fields)
        self.on_request(op)
        if self.cluster.random.random() < self.loss:
            raise NoService
        return response

    def close(self) -> None:
        self._process.kill()
        self._run(self._service.close())
        self._loop.close()

    def wait_for_deliveries(self) -> None:
        self.cluster.sleep(max(1, self.down_until - self.cluster.now))

    def _run(self, work):
        with unsimulated():
            return self._loop.run_until_complete(work)

    def _deliver(self) -> None:
        while True:
            self.wait_for_deliveries()
            self._run(self._service.dispatcher.step())
            self._run(self._service.dispatcher.idle())
            for agent in self.agents.values():
                if agent.unread is not None:
                    self.handle("ack", message_id=agent.unread)
                    agent.unread = None
                    agent.node.spawn(agent.take_turn)


async def _find_nothing(*_, **__):
    return ()
