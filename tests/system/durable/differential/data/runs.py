"""Run a program under plain Python, and as a durable task whose workers are killed and replaced."""

from __future__ import annotations

import asyncio
import inspect
import math
import re
from collections.abc import Coroutine, Iterable
from contextlib import closing, suppress
from random import Random
from typing import Any
from unittest.mock import patch

import tessera
from tessera.testing import World
from tessera.worker import Report, Worker
from tests.system.durable.differential.data.outside import Service
from tests.system.durable.differential.data.programs import DataProgram
from tests.system.durable.differential.durable_run import Killed, MortalTransport
from tests.system.durable.differential.loops import VirtualLoop
from tests.system.durable.differential.sources import Disguise, load, misleading_names, renamed

ATTEMPTS_MAX = 40
ATTEMPT_SECONDS_MAX = 300  # of virtual time
WAIT_SECONDS = 4000


class PlainSyncContext:
    """`SyncTaskContext` without durability."""

    def step(self, name: str, function: Any, /, *args: Any, **kwargs: Any) -> Any:
        return function(*args, **kwargs)

    def sleep(self, argument: object) -> None:
        """Return immediately."""

    approval = sleep


class PlainAsyncContext:
    """`TaskContext` without durability."""

    async def step(self, name: str, function: Any, /, *args: Any, **kwargs: Any) -> Any:
        result = function(*args, **kwargs)
        return await result if inspect.isawaitable(result) else result

    async def sleep(self, argument: object) -> None:
        """Return immediately."""

    approval = sleep


def run_virtually(coroutine: Coroutine[Any, Any, Any], world: World, random: Random) -> Any:
    """Run in virtual time. `as_completed` starts coroutines in a seeded order, instead of by address."""
    order = Random(random.random())

    def seeded_set(items: Iterable[Any] = ()) -> Any:
        items = list(items)
        return order.sample(items, len(items)) if any(map(inspect.iscoroutine, items)) else set(items)

    loop = VirtualLoop(world, Random(random.random()))
    with closing(loop), patch.object(asyncio.tasks, "set", seeded_set, create=True):
        return loop.run_until_complete(asyncio.wait_for(coroutine, ATTEMPT_SECONDS_MAX))


def run_plain(program: DataProgram) -> tuple[Any, set[str]]:
    """Return the result and the successful calls. Nothing fails transiently, because retries hide that."""
    service = Service(program, is_flaky=False)
    main = load(program.source, service).main
    if program.is_async:
        return run_virtually(main(PlainAsyncContext()), World(), Random(0)), service.done
    return main(PlainSyncContext()), service.done


class DataRun:
    """One durable task, from its first attempt to its end."""

    def __init__(
        self, program: DataProgram, disguise: Disguise, store: tessera.Tessera, world: World
    ) -> None:
        self._program, self._disguise, self._store, self._world = program, disguise, store, world
        self._random = Random(f"faults {program.seed}")
        self._name = f"task{disguise.value}"  # of the task and its queue
        self.source = program.source
        if Disguise.RENAMED in disguise:
            self.source = renamed(self.source, misleading_names(self.source, program.seed))
        self.service = Service(program, is_flaky=True)
        self._accepts = program.is_volatile and not (program.is_ambiguous or "shuffled" in program.source)
        self.result: Any = None
        self.error = ""

    def finish(self) -> None:
        try:
            self._run_attempts()
            self.result = self._store.result(self._name, timeout=0)
        except tessera.errors.TaskFailed as error:
            self.error = str(error)
        except TimeoutError:
            self.error = "the task never ends"

    def settled(self, report: Report) -> None:
        if self.service.is_alive:
            self.service.lines.append(f"the attempt ends: {report.word}")

    def cannot_claim(self, error: Exception) -> None:
        raise error

    def _run_attempts(self) -> None:
        service, store, random = self.service, self._store, self._random
        lifetimes = (random.randrange(1, 10) for _ in range(random.choice([0, 0, 1, 1, 2])))
        service.lifetime = next(lifetimes, math.inf)
        service.kills_midway = random.random() < 0.5
        app = self._deploy()
        app.tasks["main"].options(task_id=self._name).enqueue()
        for _ in range(ATTEMPTS_MAX):
            with suppress(Killed):
                self._attempt(app.worker(listener=self))
            task = store.task(self._name, follow=True)
            if (
                task.state == "dead"
                and re.search("differs.*--reuse-changed", task.last_error)
                and self._accepts
            ):
                service.settle()
                store.requeue(task.task_id, on_change="reuse")
                continue
            if task.state in ("done", "dead"):
                return
            if not service.is_alive:
                service.lines.append("the worker is killed")
                service.restart()
                service.lifetime = next(lifetimes, math.inf)
                store.release(task.task_id, task.fencing_token)
                app = self._deploy()
                continue
            service.settle()
            for question in store.questions(self._name, open=True).questions:
                store.answer(question.question_id, True)
            self._world.pass_seconds(WAIT_SECONDS)
            store.reap()
            if random.random() < 0.5:
                app = self._deploy()

    def _deploy(self) -> tessera.App:
        transport = MortalTransport(self._store, self.service, math.inf)
        app = tessera.App(tessera.Tessera(transport), queue=self._name, backoff_base_seconds=0)
        app.task(load(self.source, self.service, self._disguise).main, retries=5)
        return app

    def _attempt(self, worker: Worker) -> None:
        if self._program.is_async:
            run_virtually(worker.serve(once=True), self._world, self._random)
        else:
            worker.run_once()
