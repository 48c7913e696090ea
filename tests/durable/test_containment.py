"""A task that exits or leaves threads behind, a new key and a proxy's size limit cost no other work."""

import asyncio
import signal
import sys
import threading
from contextlib import suppress

import pytest

import tessera
from tessera.core.errors import InvalidRequest
from tessera.worker import activity
from tessera.worker.activity import as_failure
from tests.support.waiting import until
from tests.support.workers import running
from tests.worker.conftest import Outage


@pytest.fixture
def gate():
    yield (event := threading.Event())
    event.set()


async def leave():
    sys.exit(2)


async def leave_in_subtask():
    await asyncio.gather(leave())


@pytest.mark.parametrize("function", [leave, leave_in_subtask, lambda: sys.exit(2)])
@pytest.mark.parametrize("place", ["task", "step", "def task", "def step"])
def test_exit_fails_only_its_attempt(pipeline, function, place):
    async def flow(context: tessera.TaskContext):
        await (context.step("leave", function) if place == "step" else function())

    def sync_flow(context: tessera.SyncTaskContext):
        return context.step("leave", function) if place == "def step" else asyncio.run(function())

    task = pipeline.start(sync_flow if "def" in place else flow, retries=0)
    assert (task.state, task.attempts) == ("dead", 1)
    assert task.last_error.endswith("SystemExit: 2")


def test_exit_of_a_signal_handler_is_not_a_failure():
    previous = signal.signal(signal.SIGUSR2, lambda *_: sys.exit(0))
    with pytest.raises(SystemExit) as raised:
        signal.raise_signal(signal.SIGUSR2)
    with pytest.raises(SystemExit):
        as_failure(raised.value)
    signal.signal(signal.SIGUSR2, previous)


def test_the_applications_task_factory_is_used_and_restored(pipeline):
    names = []

    def factory(loop, work, **options):
        names.append(getattr(work, "__name__", ""))
        return asyncio.Task(work, loop=loop, **options)

    async def serve():
        asyncio.get_running_loop().set_task_factory(factory)
        await pipeline.app.worker().serve(once=True)
        return asyncio.get_running_loop().get_task_factory()

    pipeline.enqueue(leave_in_subtask)
    assert asyncio.run(serve()) is factory
    assert "leave" in names


def test_claims_pause_while_too_many_threads_are_abandoned(store, gate, monkeypatch):
    monkeypatch.setattr(activity, "ABANDONED_THREADS_MAX", 2)
    monkeypatch.setattr(activity, "_abandoned", set())
    app = tessera.App(store)

    @app.task
    def flow(context: tessera.SyncTaskContext):
        with suppress(TimeoutError):
            context.options(timeout=0.01).step("call", gate.wait)

    ids = [flow.enqueue().task_id for _ in range(3)]
    with running(app.worker(parallel=1)) as run:
        until(lambda: store.task(ids[1]).state == "done")
        assert "too many threads" in run.problem()
        assert store.task(ids[2]).attempts == 0
        gate.set()
        until(lambda: store.task(ids[2]).state == "done")


def test_result_is_submitted_with_the_key_that_replaced_the_leases_key(store):
    store.define_queue("q")
    store.enqueue(queue="q", kind="k", brief={})
    old, new = store.issue_key(), store.issue_key()
    worker = tessera.Worker("q", tessera.Tessera(door := Outage(store.as_key(old.key).door)))

    @worker.handles()
    def rotate(lease, context):
        door._transport = store.as_key(new.key).door
        store.revoke_key(old.grant.key_id)

    assert worker.run_once().word == "done"


@pytest.mark.parametrize(("limit", "state"), [(1 << 20, "done"), (10_000, "dead")])
def test_result_over_a_proxys_limit_is_computed_once(pipeline, limit, state):
    class Proxy(Outage):
        def call(self, verb, ask, body=b""):
            if len(ask) + len(body) > limit:
                raise InvalidRequest("status 413")
            return super().call(verb, ask, body)

    async def flow(context: tessera.TaskContext):
        text = await context.step("large", lambda: pipeline.effect("a") * 1_000_000)
        await context.sleep(30)
        assert text == "a1" * 1_000_000

    pipeline.store = tessera.Tessera(Proxy(pipeline.store.door))
    pipeline.enqueue(flow)
    task = pipeline.finish()
    assert (task.state, pipeline.effects) == (state, ["a"])
    assert state == "done" or "413" in task.last_error
