"""The watchdog stands in for an event loop that a step blocks."""

import asyncio

import pytest

import tessera
from tests.support.simulation.cluster import sleep
from tests.support.workers import named_line

pytestmark = pytest.mark.costly


def test_a_blocking_call_loses_no_lease_and_times_out_no_other_step(cluster, store, app, start_app, caplog):
    async def block():
        await asyncio.sleep(2)
        sleep(50)  # blocks

    async def wait():
        for _ in range(8):
            await asyncio.sleep(1)

    @app.task
    async def blocker(context: tessera.TaskContext):
        await context.step("sdk", block)

    @app.task
    async def healthy(context: tessera.TaskContext):
        await context.options(timeout=10).step("wait", wait)

    handles = [healthy.enqueue(), blocker.enqueue()]
    start_app()
    for each in handles:
        each.result(timeout=100)

    assert [store.task(each.task_id).fencing_token for each in handles] == [1, 1]
    (warning,) = [each for each in caplog.messages if "step 'sdk' is at" in each]
    assert warning.startswith(handles[1].task_id)
    assert named_line(warning).endswith("# blocks")


@pytest.mark.parametrize("limit", ["`lease_seconds`", "timed out", "grace period"])
def test_a_loop_that_stays_blocked_fails_only_the_culprit(cluster, store, node, app, start_app, limit):
    async def block():
        sleep(80)  # blocks

    @app.task(retries=0)
    async def healthy():
        await asyncio.sleep(10)

    @app.task(retries=0)
    async def blocker(context: tessera.TaskContext):
        await context.options(timeout=10 if limit == "timed out" else None).step("sdk", block)

    innocent = healthy.enqueue().task_id
    culprit = blocker.enqueue().task_id
    stuck = []
    store.define_queue("default", lease_seconds=40 if "lease" in limit else 3_600)
    start_app()
    cluster.sleep(5)
    run = node.worker._current_run
    run.watchdog._on_stuck = stuck.append
    if "grace" in limit:
        node.worker.stop()
    cluster.until(lambda: stuck)

    assert stuck == [run.problem()]
    assert (store.task(innocent).state, store.task(innocent).failures) == ("ready", 0)
    assert store.task(culprit).state == "dead"
    assert limit in store.task(culprit).last_error
    assert named_line(store.task(culprit).last_error).endswith("# blocks")
    if "grace" not in limit:
        cluster.until(lambda: store.task(innocent).state == "done" and run.problem() is None)
