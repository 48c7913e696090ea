"""Run an app's tasks attempt by attempt on a simulated clock, and log their effects."""

import asyncio
from collections import Counter

import tessera
from tests.support.waiting import until


class Pipeline:
    """One task of an app with default settings. `deploy` replaces its function."""

    def __init__(self, store, world):
        self.store, self.world = store, world
        self.app = tessera.App(store)
        self.effects, self.failures = [], Counter()
        self._children = []

    def effect(self, name):
        """Log a call. It fails as often as `failures` says, and otherwise has a unique result."""
        self.effects.append(name)
        if self.failures[name]:
            self.failures[name] -= 1
            raise ConnectionError(name)
        return f"{name}{self.effects.count(name)}"

    async def hang(self, name):
        self.effects.append(name)
        await asyncio.Event().wait()

    def child(self, function, **options):
        self._children.append((function, options))
        return self.app.task(function, **options)

    def deploy(self, function, **options):
        self.app = tessera.App(self.store)
        for child, declared in self._children:
            self.app.task(child, **declared)
        return self.app.task(function, name="flow", **options)

    def enqueue(self, function, *args, **options):
        self.handle = self.deploy(function, **options).enqueue(*args)

    def start(self, function, *args, **options):
        self.enqueue(function, *args, **options)
        return self.run()

    def run(self, seconds=0):
        """Let time pass, run every task that is ready, and return the pipeline's task."""
        self.world.pass_seconds(seconds)
        worker = self.app.worker()
        assert any(worker.run_once() is None for _ in range(2_000))
        return self.task

    def finish(self):
        """Let minutes pass until the task has ended."""
        assert any(self.run(60).state in ("done", "dead") for _ in range(50))
        return self.task

    def retry(self, on_change=None):
        self.handle.retry(on_change=on_change)
        return self.run()

    def run_past_stops(self, seconds):
        """Run a task that must stop, and keep its recorded results."""
        assert self.run(seconds).state == "dead"
        assert any(self.retry("reuse").state != "dead" for _ in range(5)), self.task.last_error

    def stop_worker_at(self, effect):
        """Run a worker until an effect has begun, and then stop it in the middle of its steps."""

        async def serve():
            serving = asyncio.create_task(self.app.serve(grace_seconds=0))
            await asyncio.to_thread(until, lambda: effect in self.effects)
            serving.cancel()
            await asyncio.wait([serving])

        asyncio.run(serve())

    def answer(self, text, value=True):
        (asked,) = [each for each in self.store.questions(open=True).questions if each.question == text]
        self.store.answer(asked.question_id, value)
        return self.run()

    @property
    def task(self):
        return self.store.task(self.handle.task_id, follow=True)

    @property
    def questions(self):
        return [each.question for each in self.store.questions(open=True).questions]

    @property
    def doubts(self):
        return [each.text for each in self.store.doubts(self.task.task_id).doubts]

    @property
    def result(self):
        return self.handle.result(timeout=0)
