"""A task that exits, hangs or is stopped, and a store that is down, cost no other work."""

import asyncio
import signal
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

import pytest

import tessera
from tessera.core.errors import InvalidRequest
from tessera.worker import activity
from tessera.worker.guarded_tasks import as_failure
from tests.support.waiting import until
from tests.support.workers import named_line, running
from tests.worker.conftest import Outage


@pytest.fixture(autouse=True)
def _short_waits(monkeypatch):
    monkeypatch.setattr("tessera.worker.held_lease.RETRY_SECONDS", 0.001)
    monkeypatch.setattr("tessera.worker.slots.RETRY_SECONDS", 0.01)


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


def hanging(how, gate, started):
    def sync():
        started.set()
        gate.wait()  # hangs

    async def awaiting():
        started.set()
        await asyncio.Event().wait()  # hangs

    async def deaf():
        started.set()
        while True:
            with suppress(asyncio.CancelledError):
                await asyncio.Event().wait()  # hangs

    return {"sync": sync, "async": awaiting, "deaf": deaf}[how]


@pytest.mark.parametrize("how", ["sync", "async", "deaf"])
@pytest.mark.parametrize("place", ["task", "step", "step with timeout"])
def test_hung_code_times_out_and_frees_its_slot(store, world, gate, caplog, monkeypatch, how, place):
    monkeypatch.setattr(activity, "CLEANUP_SECONDS", 0.05)
    app, started = tessera.App(store, lease_seconds=1, heartbeat_seconds=1), threading.Event()
    hang = hanging(how, gate, started)

    async def flow(context: tessera.TaskContext):
        await context.options(timeout=0.3 if "timeout" in place else None).step("call", hang)

    hung = app.task(hang if place == "task" else flow, name="hung", retries=0).enqueue()
    healthy = app.task(lambda: 1, name="healthy").enqueue()
    with running(app.worker(parallel=1, runtime=world.runtime())):
        until(started.is_set)
        world.pass_seconds(0 if "timeout" in place else 0.9)
        until(lambda: store.task(healthy.task_id).state == "done")

    task = store.task(hung.task_id)
    assert (task.state, task.attempts) == ("dead", 1)
    assert ("did not finish within" if "timeout" in place else "`lease_seconds`") in task.last_error
    assert named_line(caplog.text).endswith("# hangs")
    assert ("step 'call' is at" in caplog.text) == (place != "task")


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


@pytest.mark.parametrize("is_async", [True, False])
@pytest.mark.parametrize("ends_meanwhile", [True, False])
def test_outage_repeats_no_step_and_costs_no_retry(store, world, gate, is_async, ends_meanwhile):
    outage, effects = Outage(store.door), []
    app = tessera.App(tessera.Tessera(outage), heartbeat_seconds=1)

    def effect(name):
        effects.append(name)
        gate.wait()

    async def flow(context: tessera.TaskContext):
        for name in "ab":
            await context.step(name, effect, name)

    def sync_flow(context: tessera.SyncTaskContext):
        for name in "ab":
            context.step(name, effect, name)

    task_id = app.task(flow if is_async else sync_flow, retries=0).enqueue().task_id
    with running(app.worker(parallel=1, runtime=world.runtime())):
        until(lambda: effects)
        outage.times = -1
        world.pass_seconds(24 * 3600)
        if ends_meanwhile:
            gate.set()
        until(lambda: outage.times < -30)
        assert effects == ["a"]
        assert store.claim(store.task(task_id).queue, "rival") is None
        outage.end()
        until(lambda: store.task(task_id).fencing_token > 1)
        gate.set()
        until(lambda: store.task(task_id).state == "done")
    assert (effects, store.task(task_id).failures) == (["a", "b"], 0)


def test_step_is_cancelled_once_a_rival_has_its_task(store, world):
    outage, effects = Outage(store.door), []
    app = tessera.App(tessera.Tessera(outage), queue="q", heartbeat_seconds=1)

    async def call():
        effects.append("started")
        try:
            await asyncio.Event().wait()
        finally:
            effects.append("cancelled")

    @app.task
    async def flow(context: tessera.TaskContext):
        await context.step("call", call)

    flow.enqueue()
    with running(app.worker(parallel=1, runtime=world.runtime())):
        until(lambda: effects)
        outage.times = -1
        until(lambda: world.pass_seconds(100) or store.claim("q", "rival"))
        outage.end()
        until(lambda: "cancelled" in effects)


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


@pytest.mark.parametrize("asks", [False, True])
def test_plain_result_survives_an_outage_unless_the_handler_knew(store, world, gate, asks):
    store.define_queue("q", heartbeat_seconds=1, backoff_base_seconds=0)
    outage, task_id, runs = Outage(store.door), store.enqueue(queue="q", kind="k", brief={}), []
    worker = tessera.Worker("q", tessera.Tessera(outage), runtime=world.runtime())

    @worker.handles()
    def work(lease, context):
        runs.append(lease)
        gate.wait()
        return "partial" if asks and context.lost else "whole"

    with running(worker):
        until(lambda: runs)
        outage.times = -1
        world.pass_seconds(100)
        until(lambda: outage.times < -3)
        gate.set()
        until(lambda: not any(task_id in each.name for each in threading.enumerate()))
        calls = outage.times
        until(lambda: outage.times < calls - 20)
        outage.end()
        until(lambda: store.task(task_id).state == "done")
    assert (store.result(task_id), len(runs), store.task(task_id).failures) == ("whole", 1 + asks, 1)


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


@pytest.mark.parametrize("how", ["group", "threads"])
def test_stop_lets_sibling_and_outer_steps_finish(pipeline, how):
    def first(context):
        pipeline.effect("first")
        until(lambda: context._execution.worker.stopping)

    def slow(context):
        pipeline.effect("slow")
        until(lambda: context._execution.interruption)

    def outer(context):
        slow(context)
        context.step("inner", pipeline.effect, "inner")

    async def async_outer(context):
        await asyncio.to_thread(slow, context)
        await context.step("inner", pipeline.effect, "inner")

    def chain(context):
        context.step("first", first, context)
        context.step("second", pipeline.effect, "second")

    async def async_chain(context):
        await context.step("first", first, context)
        await context.step("second", pipeline.effect, "second")

    async def flow(context: tessera.TaskContext):
        async with asyncio.TaskGroup() as group:
            group.create_task(async_chain(context))
            group.create_task(context.step("outer", async_outer, context))

    def sync_flow(context: tessera.SyncTaskContext):
        with ThreadPoolExecutor() as pool:
            for each in [pool.submit(chain, context), pool.submit(context.step, "outer", outer, context)]:
                each.result()

    pipeline.enqueue(flow if how == "group" else sync_flow)
    with running(worker := pipeline.app.worker(grace_seconds=600)):
        until(lambda: len(pipeline.effects) == 2)
        worker.stop()
        until(lambda: pipeline.task.state == "ready")
    assert sorted(pipeline.effects) == ["first", "inner", "slow"]
    assert (pipeline.run().state, pipeline.task.failures, pipeline.effects[3:]) == ("done", 0, ["second"])


@pytest.mark.parametrize("failures", [0, 1], ids=["sleep", "retry pause"])
def test_stop_releases_a_task_between_steps(pipeline, failures, monkeypatch):
    monkeypatch.setattr("tessera.durable.step_options.StepOptions.pause", lambda *_: 600)

    async def flow(context: tessera.TaskContext):
        await context.options(retries=1).step("a", pipeline.effect, "a")
        await asyncio.sleep(600)

    pipeline.failures["a"] = failures
    pipeline.enqueue(flow)
    with running(worker := pipeline.app.worker(grace_seconds=600)):
        until(lambda: any(each.name == "a" for each in pipeline.store.steps(pipeline.task.task_id).steps))
        worker.stop()
        until(lambda: pipeline.task.state == "ready")
    assert (pipeline.effects, pipeline.task.failures) == (["a"], 0)


def test_stopping_worker_waits_for_the_store(store, world):
    outage = Outage(store.door)
    app = tessera.App(tessera.Tessera(outage))

    def last():
        outage.times = -1
        world.pass_seconds(100)
        worker.stop()

    @app.task
    async def flow(context: tessera.TaskContext):
        await context.step("last", last)

    task_id = flow.enqueue().task_id
    with running(worker := app.worker(parallel=1, grace_seconds=600, runtime=world.runtime())):
        until(lambda: outage.times < -30)
        outage.end()
        until(lambda: store.task(task_id).state == "done")
