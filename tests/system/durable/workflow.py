"""A workflow with every kind of step and wait, and a worker that sends itself a signal at a chosen point."""

from __future__ import annotations

import json
import logging
import os
import signal
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager, nullcontext
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import tessera
from tessera.core.limits import SECOND_US
from tessera.durable import idempotency_key
from tessera.storage import forks
from tests.support.waiting import until
from tests.system.durable.requests import watch_requests

STEPS = ("draft", "check", "part 0", "part 1", "merge", "publish")
LEASE_SECONDS = 600
WRITES = {"record_steps", "update_waits", "submit"}


@dataclass(frozen=True)
class Case:
    """One run of the workflow, in its own queue. The workflow's task has the queue's name as its id."""

    directory: Path
    style: str  # "sync" or "async"
    number: int

    @property
    def queue(self) -> str:
        """The name of the queue."""
        return f"{self.style}-{self.number}"

    def append(self, log: str, entry: Any) -> None:
        """Add an entry to a log that survives the process."""
        with (self.directory / f"{self.queue}.{log}").open("a") as file:
            file.write(json.dumps(entry) + "\n")

    def read(self, log: str) -> list[Any]:
        """Return a log's entries."""
        path = self.directory / f"{self.queue}.{log}"
        return [json.loads(line) for line in path.read_text().splitlines()] if path.exists() else []


class Workflow:
    """The app of one case. It sends its process `signal_number` at `target`, a point's name or number."""

    def __init__(
        self, case: Case, store: tessera.Tessera, target: str | int | None = None, signal_number: int = 0
    ) -> None:
        self.case, self._target, self._signal_number = case, target, signal_number
        self._passed: Counter[str] = Counter()
        self._frozen_us = 0
        self.app = tessera.App(store, queue=case.queue)
        (self._define_sync if case.style == "sync" else self._define_async)()

    def finish(self, owner: tessera.Tessera) -> None:
        """Work until the task has ended, and answer its question."""
        real = self.app.store.door.runtime
        runtime = replace(real, elapsed_us=lambda: real.elapsed_us() + self._frozen_us)
        worker, task_id = self.app.worker(parallel=1, runtime=runtime), self.case.queue

        def has_ended() -> bool:
            while (task := owner.task(task_id)).state not in ("done", "dead"):
                if task.wait_reason == "input":
                    owner.resume(task_id, "approved")
                elif (report := worker.run_once()) is None:
                    return False
                else:
                    self.case.append("reports", report.word)
            return True

        until(has_ended)

    def reach(self, point: str) -> None:
        """Pass a point at which the process can be killed or frozen."""
        self._passed[point] += 1
        if self._target in (self._passed.total(), f"{point} #{self._passed[point]}"):
            self.case.append("signals", point)
            with _between_transactions() if self._signal_number == signal.SIGSTOP else nullcontext():
                signal.raise_signal(self._signal_number)
            self._frozen_us = LEASE_SECONDS * SECOND_US  # by its own clock, it was frozen for a whole lease

    @contextmanager
    def around_request(self, operation: str) -> Iterator[None]:
        """Pass a point before and after each request that changes a task."""
        if operation in WRITES:
            self.reach(f"before {operation}")
        yield
        if operation in WRITES:
            self.reach(f"after {operation}")

    def effect(self, name: str) -> str:
        """Log a call to the outside world, and return a result that no other call returns."""
        result = f"{name} by {os.getpid()} at {time.monotonic_ns()}"
        self.case.append("effects", {"name": name, "key": idempotency_key(), "result": result})
        self.reach("inside a step")
        return result

    def _define_sync(self) -> None:
        @self.app.task(name="part")
        def part(context: tessera.SyncTaskContext, number: int) -> str:
            return context.step(f"part {number}", self.effect, f"part {number}")

        @self.app.task(name="whole")
        def whole(context: tessera.SyncTaskContext) -> list[str]:
            results = [context.step("draft", self.effect, "draft")]
            self.reach("between steps")
            results.append(context.step("check", self.effect, "check"))
            results += context.map(part, range(2))
            context.sleep(0.02)
            results.append(context.step("merge", self.effect, "merge"))
            answer = context.approval("Publish?", str)
            return [*results, context.step("publish", self.effect, "publish"), answer]

    def _define_async(self) -> None:
        async def effect(name: str) -> str:
            return self.effect(name)

        @self.app.task(name="part")
        async def part(context: tessera.TaskContext, number: int) -> str:
            return await context.step(f"part {number}", effect, f"part {number}")

        @self.app.task(name="whole")
        async def whole(context: tessera.TaskContext) -> list[str]:
            results = [await context.step("draft", effect, "draft")]
            self.reach("between steps")
            results.append(await context.step("check", effect, "check"))
            results += await context.map(part, range(2))
            await context.sleep(0.02)
            results.append(await context.step("merge", self.effect, "merge"))
            answer = await context.approval("Publish?", str)
            return [*results, await context.step("publish", effect, "publish"), answer]


@contextmanager
def _between_transactions() -> Iterator[None]:
    """Pause this process's stores as for a fork, so that no other thread has SQLite's write lock.

    On a slow machine, the watchdog writes too. Frozen with the lock, it would block every other worker.
    """
    forks._before()
    try:
        yield
    finally:
        forks._in_parent()


def work(
    case: Case, url: str, key: str | None, owner_url: str, target: str | int, signal_number: int
) -> None:
    """Be a case's first worker. Call this in a new process."""
    logging.disable()
    with tessera.open(url, key=key) as store, tessera.open(owner_url) if key else nullcontext(store) as owner:
        workflow = Workflow(case, store, target, signal_number)
        watch_requests(workflow.around_request)
        workflow.finish(owner)
