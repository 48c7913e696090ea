"""A worker that is stopped finishes what it can within its grace period, and releases the rest."""

import asyncio
from concurrent.futures import ThreadPoolExecutor

import pytest

import tessera
from tessera.worker.worker import APP_GRACE_SECONDS, EXIT_SECONDS
from tests.support.simulation.cluster import sleep


def stop(cluster, node, **options):
    """Stop a node's worker, and return the seconds until it has exited."""
    start = cluster.now
    node.worker.stop(**options)
    cluster.until(lambda: not node.is_alive)
    return cluster.now - start


async def wait_on_loop(lease, context):
    await asyncio.sleep(300)


@pytest.mark.costly
@pytest.mark.parametrize(
    ("handler", "at_once", "seconds", "state"),
    [
        pytest.param(lambda lease, context: context.wait(300), False, 0, "ready", id="cooperative"),
        pytest.param(lambda lease, context: sleep(300), False, 5, "ready", id="deaf"),
        pytest.param(lambda lease, context: sleep(300), True, 0, "ready", id="deaf, at once"),
        pytest.param(wait_on_loop, False, 5, "ready", id="async"),
        pytest.param(lambda lease, context: sleep(5), False, 3, "done", id="just in time"),
    ],
)
def test_a_handler_gets_the_grace_period(
    cluster, store, node, start_handler, handler, at_once, seconds, state
):
    task_id = start_handler(handler)
    cluster.sleep(2)
    node.worker.stop()

    assert stop(cluster, node, at_once=at_once) == pytest.approx(seconds, abs=1)
    task = store.task(task_id)
    assert (task.state, task.failures, task.attempts) == (state, 0, 1)


def test_an_idle_worker_stops_immediately(cluster, node, start_handler):
    start_handler(lambda lease, context: None, poll_seconds=600)
    cluster.sleep(10)

    assert stop(cluster, node) < 1


@pytest.mark.parametrize("is_silent", [True, False])
def test_a_worker_stops_although_the_store_is_down(cluster, node, start_handler, is_silent):
    start_handler(wait_on_loop)
    cluster.sleep(2)
    node.disconnect(is_silent=is_silent)

    assert stop(cluster, node) <= 10


def test_a_delayed_result_is_reported_and_submitted_after_the_grace_period(
    cluster, store, node, start_handler
):
    delayed = []
    node.cannot_hand_in = lambda lease, seconds: delayed.append(lease.task_id)
    task_id = start_handler(lambda lease, context: node.disconnect(15) or "an hour's work")
    cluster.until(lambda: delayed, 3)

    assert stop(cluster, node) > 10
    assert (delayed, store.result(task_id, 0)) == ([task_id], "an hour's work")


@pytest.mark.costly
@pytest.mark.parametrize("outage_seconds", [50, 500])
def test_an_app_waits_for_the_store_within_its_grace_period(
    cluster, store, node, app, start_app, outage_seconds
):
    @app.task
    async def flow(context: tessera.TaskContext):
        await context.step("last", sleep, 10)

    task_id = flow.enqueue().task_id
    start_app()
    cluster.sleep(5)
    node.disconnect(outage_seconds)

    assert stop(cluster, node) < APP_GRACE_SECONDS + EXIT_SECONDS
    assert (store.task(task_id).state == "done") == (outage_seconds < APP_GRACE_SECONDS)


@pytest.mark.parametrize("how", ["group", "threads"])
def test_sibling_and_outer_steps_finish(cluster, store, node, app, start_app, how):
    effects = []

    def effect(name, seconds=0):
        sleep(seconds)
        effects.append(name)

    def outer(context):
        effect("slow", 20)
        context.step("inner", effect, "inner")

    async def async_outer(context):
        await asyncio.to_thread(effect, "slow", 20)
        await context.step("inner", effect, "inner")

    def chain(context):
        context.step("first", effect, "first", 10)
        context.step("second", effect, "second")

    async def async_chain(context):
        await context.step("first", effect, "first", 10)
        await context.step("second", effect, "second")

    async def flow(context: tessera.TaskContext):
        async with asyncio.TaskGroup() as group:
            group.create_task(async_chain(context))
            group.create_task(context.step("outer", async_outer, context))

    def sync_flow(context: tessera.SyncTaskContext):
        with ThreadPoolExecutor() as pool:
            for each in [pool.submit(chain, context), pool.submit(context.step, "outer", outer, context)]:
                each.result()

    task_id = app.task(flow if how == "group" else sync_flow).enqueue().task_id
    start_app()
    cluster.sleep(5)

    assert stop(cluster, node) < 20
    assert (store.task(task_id).state, effects) == ("ready", ["first", "slow", "inner"])
    assert app.worker().run_once().word == "done"
    assert (store.task(task_id).failures, effects[3:]) == (0, ["second"])


@pytest.mark.parametrize("fails", [False, True], ids=["sleep", "retry pause"])
def test_a_task_between_steps_is_released_immediately(cluster, store, node, app, start_app, fails):
    effects = []

    def effect():
        effects.append("a")
        if fails:
            raise ConnectionError

    @app.task
    async def flow(context: tessera.TaskContext):
        await context.options(retries=1, backoff=60).step("a", effect)
        await asyncio.sleep(600)

    task_id = flow.enqueue().task_id
    start_app()
    cluster.sleep(5)

    assert stop(cluster, node) < 1
    assert (effects, store.task(task_id).state, store.task(task_id).failures) == (["a"], "ready", 0)
