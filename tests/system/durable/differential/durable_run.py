"""Run a program as a durable task, on workers that are killed, stopped and redeployed at random points."""

from __future__ import annotations

import asyncio
import math
from random import Random
from typing import Any
from unittest.mock import patch

import tessera
from tessera.testing import World
from tessera.worker import Report, Worker
from tests.support.streams import events_of, shown
from tests.system.durable.differential.effects import Effect, EffectLog, Outside
from tests.system.durable.differential.loops import TICK_SECONDS, VirtualLoop
from tests.system.durable.differential.programs import Program

TASK = "main"
TICKS_MAX = 400
RUNS_MAX = 1000
DEPLOYMENTS_MAX = 4
QUIET_SECONDS = 1.2  # longer than any polling interval
QUEUE = {"heartbeat_seconds": TICK_SECONDS // 2, "miss_limit": 6, "backoff_base_seconds": 0}
POLLS = ("claim_batch", "heartbeat", "heartbeat_batch", "health")


class Killed(Exception):
    """The worker's process no longer exists."""


class MortalTransport:
    """A worker's connection to the store. The worker dies just before or after one of its requests."""

    def __init__(self, store: tessera.Tessera, outside: Outside, lifetime: float) -> None:
        self._store, self._outside, self._lifetime = store, outside, lifetime
        self.runtime = store.door.runtime
        self.is_mortal = False

    def call(self, operation: str, *request: Any) -> Any:
        self._age(operation)
        response = self._store.door.call(operation, *request)
        self._age(operation)
        return response

    def _age(self, operation: str) -> None:
        self._lifetime -= self.is_mortal and operation not in POLLS
        if self._lifetime < 0 and self._outside.is_alive:
            self._outside.die()
        if not self._outside.is_alive:
            raise Killed


class DurableRun:
    """Time passes in ticks. In each, the worker runs until nothing happens any more."""

    def __init__(self, program: Program, store: tessera.Tessera, world: World) -> None:
        self._program, self._store, self._world = program, store, world
        self._random = Random(f"faults {program.seed}")
        self._crashes_left = self._random.choice([0, 0, 1, 2, 3])
        self._asked: dict[str, Effect] = {}
        self._first_crash = math.inf
        self._runs = 0
        self._version = 0
        self.is_changed = False
        self.log = EffectLog()
        self.outages: set[int] = set()  # the ticks without a worker
        self.result: str | None = None
        self.error = ""

    @property
    def punctual_until(self) -> float:
        """The tick of the first crash, or failure that led to a replay. Both can delay any later event."""
        failures = [each.end for each in self.log.failures()]
        retried = [
            moment.tick
            for moment in failures
            if moment.position < max(self.log.last_retry, self.log.last_rerun)
        ]
        return min([self._first_crash, *retried])

    # The programs use results in `finally` blocks, and hold no locks there. An operator would accept that.
    @patch("tessera.durable.running.ending._abandoned_block", lambda calls: None)
    def finish(self) -> None:
        self._run_worker()
        while not self._has_ended():
            self._recover()
            self._version += 1
            self.is_changed |= self._program.differs(self._version)
            self.log.allows_reruns = self.is_changed and self._program.change == "rerun"
            self.log.write(f"version {self._version} is deployed")
            self._run_worker()
        try:
            self.result = self._store.result(TASK, timeout=0)
        except tessera.errors.TaskFailed as error:
            self.error = str(error)

    def settled(self, report: Report) -> None:
        if self._outside.is_alive:
            self._runs += 1
            self._outside.has_run &= report.lease.task_id != TASK
            moment = self.log.write(f"{report.lease.kind}: {report.word}")
            if (report.lease.task_id, report.word) == (TASK, "failed") and not self._has_ended():
                self.log.last_retry = moment.position

    def cannot_claim(self, error: Exception) -> None:
        raise error

    def _run_worker(self) -> None:
        self._outside = Outside(self.log, self._program.is_application)
        lifetime = self._random.randrange(50) if self._crashes_left > 0 else math.inf
        transport = MortalTransport(self._store, self._outside, lifetime)
        module = self._program.load(self._version, self._outside)
        app = tessera.App(tessera.Tessera(transport), **QUEUE)
        module.child = app.task(module.child, no_retry=ConnectionError)
        main = app.task(module.main, rerun_changed=self._program.change == "rerun")
        worker = app.worker(parallel=64, poll_seconds=0.7, grace_seconds=5, listener=self)
        if not self._version:
            budget = (
                {"budget_tokens": self._random.choice([2, 5, 1000])} if self._program.is_application else {}
            )
            main.options(task_id=TASK, **budget).enqueue()
            self._store.define_shared_limit("provider", at_once=1000)
        transport.is_mortal = True
        loop = VirtualLoop(self._world, Random(self._random.random()))
        try:
            loop.run_until_complete(self._supervise(worker, loop))
        finally:
            self._outside.die()
            loop.close()

    async def _supervise(self, worker: Worker, loop: VirtualLoop) -> None:
        """Pass ticks until the task ends or the worker is to be replaced."""
        serving = asyncio.create_task(worker.serve())
        while True:
            await self._until_quiet(loop)
            if not self._outside.is_alive:
                return self._crash("is killed during a request")
            assert not serving.done(), f"the worker failed: {serving.exception()!r}"
            if self._has_ended():
                return None
            chance = self._random.random()
            if self._crashes_left > 0 and chance < 0.1:
                return self._crash("is killed")
            if self._crashes_left > 0 and chance < 0.2:
                worker.stop()
                await asyncio.wait([serving], timeout=TICK_SECONDS / 4)
                self._find_questions()
                return self._crash("was stopped")
            if chance > 0.7 and self._version < DEPLOYMENTS_MAX and not self._leased():
                for _ in range(self._random.choice([0, 0, 2, 4])):
                    self._next_tick()
                    self.outages.add(self.log.tick)
                self.outages.discard(self.log.tick)
                return None
            self._next_tick()

    async def _until_quiet(self, loop: VirtualLoop) -> None:
        before = None
        while before != (before := (len(self.log.lines), len(self.log.trace))):
            assert self._runs < RUNS_MAX, "endless replays"
            await asyncio.sleep(QUIET_SECONDS)
            self._allow_more()
        while loop.requests_in_flight:
            assert self._runs < RUNS_MAX, "endless replays"
            await asyncio.sleep(0.01)
        self._find_questions()

    def _next_tick(self) -> None:
        assert self.log.tick < TICKS_MAX, "the task never ends"
        self.log.tick += 1
        self._world.pass_seconds(TICK_SECONDS - self._world.elapsed_us / 1e6 % TICK_SECONDS + 0.001)
        self._store.reap()
        for question_id, effect in self._asked.items():
            if effect.start.tick + effect.request.ticks == self.log.tick:
                if question_id.startswith("message") and not self._has_ended():
                    self._store.send_message(TASK, {"text": effect.text}, mailbox=question_id)
                    self.log.end(effect, "done")
                unanswered = self._store.questions(TASK, open=True).questions
                if any(each.question_id == question_id and not each.timed_out for each in unanswered):
                    self._store.answer(question_id, {"text": effect.text})
                    self.log.end(effect, "done")

    def _find_questions(self) -> None:
        for question in self._store.questions(TASK).questions if self.log.questions else ():
            if question.question_id not in self._asked and question.question in self.log.questions:
                self._asked[question.question_id] = self.log.start(self.log.questions[question.question])
        for label, request in self.log.questions.items():
            if label.startswith("message") and label not in self._asked:
                self._asked[label] = self.log.start(request)

    def _allow_more(self) -> None:
        """Raise a spent budget. The pause delays events and ends runs, as a crash does."""
        questions = self._store.questions(open=True).questions if self._program.is_application else []
        asked = [each for each in questions if each.question.startswith("This workflow has spent")]
        assert len(asked) <= 1, "two questions about one budget"
        for question in asked:
            self._store.answer(question.question_id, "allow")
            self.log.last_retry = self.log.write("the budget is raised").position
            self._first_crash = min(self._first_crash, self.log.tick)

    def stream_fault(self) -> str | None:
        """Check that a reader sees one whole execution of each step whose result was used, and no more."""
        texts = shown(events_of(self._store, TASK), "\n").split()
        steps = {
            label: each for label, each in self.log.effects.items() if label.startswith(("step", "item"))
        }
        whole = {f"{each.text}." for effects in steps.values() for each in effects if each.state == "done"}
        used = {f"{effects[-1].text}." for effects in steps.values() if effects[-1].is_received}
        labels = [text.partition("(")[0] for text in texts]
        is_right = used <= set(texts) <= whole and len(set(labels)) == len(labels)
        return None if is_right else f"the stream shows {texts}"

    def _crash(self, how: str) -> None:
        self.log.last_retry = self.log.write(f"the worker {how}").position
        self._crashes_left -= 1
        self._first_crash = min(self._first_crash, self.log.tick)

    def _recover(self) -> None:
        """Release a dead worker's leases, or let them expire if that cannot use up a task's retries."""
        self._store.reap()
        for task in self._leased():
            if task.failures or self._random.random() < 0.5:
                self._store.release(task.task_id, task.fencing_token)

    def _leased(self) -> list[Any]:
        return self._store.tasks(state="leased").tasks

    def _has_ended(self) -> bool:
        return self._store.task(TASK).state in ("done", "dead", "cancelled")
