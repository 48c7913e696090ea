"""One real store, and simulated machines that reach it over an unreliable network."""

from __future__ import annotations

import gc
import logging
import math
import warnings
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import replace
from functools import partial
from itertools import count
from random import Random
from traceback import walk_stack
from types import FrameType
from typing import Any
from unittest.mock import patch

import tessera
from tessera.client.http_messages import Endpoint, Received, Wire
from tessera.core.errors import TesseraError, Unavailable
from tessera.core.limits import SECOND_US
from tessera.core.runtime import Runtime
from tessera.durable.costs import model_calls
from tessera.testing import World
from tessera.worker import Report, Worker, activity
from tests.support.simulation.loops import ScheduledLoop, SeededTask
from tests.support.simulation.scheduler import Ended, Process, Scheduler, current_process, unsimulated

LATENCIES_SECONDS = (0, 0, 0.001, 0.005, 0.08)
READ_TIMEOUT_SECONDS = 30
CLOCK_SKEW_SECONDS = 3_600
POLL_SECONDS = 0.25
UPLOADS = ("submit", "submit_batch", "submit_and_claim", "record_steps", "put_step_blob", "fan_out")


class Cluster:
    """The store and its clients.

    Attributes:
        store: The test's own connection, which is instant and never fails.
        observers: Called with each operation that the store runs, its request, and its response or error.
    """

    def __init__(self, url: str, seed: int) -> None:
        self.random = Random(seed)
        self.scheduler = Scheduler(self.random)
        self.sleep = self.scheduler.wait
        self.observers: list[Callable[[str, bytes, Any], None]] = []
        self.nodes: list[Node] = []
        numbers = count(1)
        self.runtime = Runtime(
            now_us=lambda: World.now_us + self.scheduler.now_us,
            elapsed_us=lambda: self.scheduler.now_us,
            sleep=self.sleep,
            uniform=self.random.uniform,
            token=lambda: f"secret-{next(numbers):08d}",
            new_id=lambda prefix: f"{prefix}{next(numbers):08d}",
            crash_point=len,
            scripted=True,
        )
        self._open = partial(tessera.open, url, runtime=self.runtime)
        self._opened = self._open()
        self.store = tessera.Tessera(self)

    @property
    def now(self) -> float:
        """The simulated seconds since the start."""
        return self.scheduler.now

    def node(self, *, has_watchdog: bool = True) -> Node:
        """Add a machine. A worker's watchdog wakes five times per second, which slows the simulation."""
        self.nodes.append(Node(self, f"node-{len(self.nodes)}", has_watchdog))
        return self.nodes[-1]

    def until(self, condition: Callable[[], object], seconds: float = 300) -> None:
        """Let time pass until `condition` is true. Raise `AssertionError` if that takes over `seconds`."""
        deadline = self.now + seconds
        while not condition():
            assert self.now < deadline, f"the condition was still false after {seconds} simulated seconds"
            self.sleep(POLL_SECONDS)

    def call(self, operation: str, request: bytes, body: Any = b"") -> Any:
        """Run an operation on the store."""
        if self.scheduler.has_ended:
            raise Ended
        with unsimulated():
            try:
                outcome = self._opened.door.call(operation, request, body)
            except TesseraError as error:
                outcome = error
        for observe in self.observers:
            observe(operation, request, outcome)
        if isinstance(outcome, TesseraError):
            raise outcome
        return outcome

    def restart_store(self) -> None:
        """Make the store forget everything that it keeps in memory."""
        with unsimulated():
            self._opened.close()
            self._opened = self._open()

    def verify(self) -> None:
        """Check the store's own invariants."""
        with unsimulated():
            findings = self._opened.verify().findings
        assert not findings, f"the store is inconsistent: {findings}"
        assert self.store.counts(recount=True).agree, "the store's counters differ from a recount"

    def close(self) -> None:
        """Close the store."""
        self._opened.close()


class Node(Process):
    """A process on its own machine, whose clocks differ from the store's.

    Attributes:
        store: Its connection to the store.
        loss: The chance that a request is lost or late, and also the chance that a response is lost.
        on_request: Called with the operation, both before the store runs it and afterwards.
        on_send: Called with each operation and its request, even if it never arrives.
        on_report: Called with each of `reports`.
        reports: The outcomes of its worker's attempts, if the node is the worker's listener.
    """

    def __init__(self, cluster: Cluster, name: str, has_watchdog: bool) -> None:
        super().__init__(cluster.scheduler, name)
        self._cluster, self._random = cluster, cluster.random
        shared = cluster.runtime
        skew_us = self._random.randint(-CLOCK_SKEW_SECONDS, CLOCK_SKEW_SECONDS) * SECOND_US
        self.runtime = replace(
            shared,
            now_us=lambda: shared.now_us() + skew_us,
            elapsed_us=lambda: shared.elapsed_us() + abs(skew_us),
            scripted=not has_watchdog,
        )
        self.store = tessera.Tessera(self)
        self.loss = 0.0
        self.on_request: Callable[[str], object] = lambda operation: None
        self.reports: list[Report] = []
        self.worker: Worker | None = None
        self._offline_until, self._is_silent = 0.0, False
        self.on_send: Callable[[str, bytes], object] = lambda operation, request: None
        self.on_report: Callable[[Report], object] = lambda report: None
        self._foreign = Received(404, {}, b"")
        self._foreign_until = self._foreign_uploads_until = 0.0
        self._slow_until = self._upload_seconds = 0.0
        self._uploads = 0  # that share the slow link

    @property
    def settings(self) -> dict[str, Any]:
        """The arguments for a worker on this node."""
        return {"name": self.name, "runtime": self.runtime, "listener": self}

    def run(self, create_worker: Callable[[], Worker]) -> None:
        """Start a worker as the process's main program. The process exits when the worker returns."""

        def main() -> None:
            try:
                self.worker = create_worker()
                self.worker.run()
            finally:
                self.is_alive = False

        self.spawn(main)

    def disconnect(self, seconds: float = math.inf, *, is_silent: bool = False) -> None:
        """Refuse the node's requests. If `is_silent`, they hang until they time out or the outage ends."""
        self._offline_until, self._is_silent = self.scheduler.now + seconds, is_silent

    def reconnect(self) -> None:
        """End the node's outage."""
        self.disconnect(0)

    def intercept(self, seconds: float, response: Received, *, only_uploads: bool = False) -> None:
        """Have a proxy send `response` in the store's place."""
        self._foreign = response
        self._foreign_uploads_until = self.scheduler.now + seconds
        self._foreign_until = 0 if only_uploads else self._foreign_uploads_until

    def throttle(self, seconds: float, *, upload_seconds: float) -> None:
        """Slow down the uploads that start within `seconds`. One takes `upload_seconds` if it is alone."""
        self._slow_until = self.scheduler.now + seconds
        self._upload_seconds = upload_seconds

    def call(self, operation: str, request: bytes, body: Any = b"") -> Any:
        """Send a request over the network."""
        self.on_send(operation, request)
        is_upload = operation in UPLOADS
        if is_upload and self.scheduler.now < self._slow_until:
            self._upload()
        if self.scheduler.now < (self._foreign_uploads_until if is_upload else self._foreign_until):
            return self._read_foreign_response(operation, request, body)
        deliver = partial(self._cluster.call, operation, request, body)
        if not self._travel():
            if self._random.random() < 0.5 and self.scheduler.now >= self._offline_until:
                Process(self.scheduler, f"{self.name} (late)").spawn(partial(self._deliver_late, deliver))
            raise Unavailable("the request was lost")
        self.on_request(operation)
        response = deliver()
        self.on_request(operation)
        if not self._travel():
            raise Unavailable("the response was lost")
        return response

    def settled(self, report: Report) -> None:
        self.reports.append(report)
        self.on_report(report)

    def cannot_claim(self, error: TesseraError) -> None:
        """Ignore the error, which the worker retries."""

    def _upload(self) -> None:
        self._uploads += 1
        remaining = self._upload_seconds
        while remaining > 0:
            self.scheduler.wait(1)
            remaining -= 1 / self._uploads
        self._uploads -= 1

    def _read_foreign_response(self, operation: str, request: bytes, body: Any) -> Any:
        """Let the real client interpret the proxy's response."""
        self.scheduler.wait(max(LATENCIES_SECONDS))
        wire = Wire(Endpoint("http://store.invalid"), None, self.runtime)
        wire.endpoint.has_contact = True
        return wire.decode(wire.request(operation, request, body), self._foreign)

    def _travel(self) -> bool:
        """Wait while a message crosses the network, and return whether it arrives."""
        if seconds := self._random.choice(LATENCIES_SECONDS):
            self.scheduler.wait(seconds)
        if (offline_seconds := self._offline_until - self.scheduler.now) > 0 and self._is_silent:
            self.scheduler.wait(min(offline_seconds, READ_TIMEOUT_SECONDS))
        return offline_seconds <= 0 and self._random.random() >= self.loss

    def _deliver_late(self, deliver: Callable[[], object]) -> None:
        self.scheduler.wait(READ_TIMEOUT_SECONDS * self._random.random() ** 3)  # usually soon
        with suppress(TesseraError):
            deliver()


def sleep(seconds: float) -> None:
    """Block the calling thread for simulated seconds."""
    current_process().scheduler.wait(seconds)


@contextmanager
def simulated(url: str, seed: int = 0) -> Iterator[Cluster]:
    """Open a store, and simulate the calling thread. Raise any error that another thread left unhandled."""
    # It starts a thread once per interpreter, which must not be part of one seed's history.
    model_calls.preload_prices()
    cluster = Cluster(url, seed)
    scheduler = cluster.scheduler
    with ExitStack() as stack:
        stack.callback(cluster.close)
        stack.enter_context(scheduler.installed())
        stack.enter_context(patch("asyncio.Task", SeededTask))
        stack.enter_context(patch("asyncio.events.new_event_loop", partial(ScheduledLoop, scheduler)))
        # So that a warning names the line that waits, instead of the scheduler.
        stack.enter_context(patch.object(activity, "walk_stack", _frames_outside_simulation))
        gc.disable()  # or finalizers would run at moments that depend on earlier tests
        stack.callback(gc.enable)
        try:
            yield cluster
            cluster.verify()
        finally:
            _end(cluster)
            if scheduler.errors:  # probably the cause of any other failure
                raise scheduler.errors[0]


def _frames_outside_simulation(top: FrameType) -> Iterator[tuple[FrameType, int]]:
    return (each for each in walk_stack(top) if each[0].f_globals.get("__package__") != __package__)


def _end(cluster: Cluster) -> None:
    """Unwind what is left of the processes. Real ones would vanish, so whatever they report is ignored."""
    with (
        warnings.catch_warnings(action="ignore"),
        patch("sys.unraisablehook", lambda _: None),
        patch.object(logging.Logger, "handle", lambda *_: None),
    ):
        cluster.scheduler.end()
        for node in cluster.nodes:
            node.worker = None
        gc.collect(0)
