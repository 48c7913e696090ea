"""Heartbeats keep a lease, and a handler that loses it or hangs is stopped."""

import asyncio
import threading
from contextlib import suppress

import pytest

import tessera
from tessera.core.errors import StaleLease
from tests.support.workers import named_line

pytestmark = pytest.mark.costly


def test_heartbeats_keep_a_lease(cluster, store, start_handler):
    task_id = start_handler(lambda lease, context: context.wait(100))
    cluster.until(lambda: store.task(task_id).state == "done")

    assert (store.task(task_id).fencing_token, store.task(task_id).failures) == (1, 0)


def test_an_idle_worker_claims_a_new_task_within_its_poll_interval(cluster, store, start_handler):
    start_handler(lambda lease, context: None)
    cluster.sleep(30)
    task_id = store.enqueue(queue="q", kind="k", brief={})
    cluster.sleep(1.5)

    assert store.task(task_id).state == "done"


@pytest.mark.parametrize("is_async", [True, False])
@pytest.mark.parametrize("cause", ["cancelled", "refused", "ignored"])
def test_a_handler_is_interrupted_before_its_lease_expires(
    cluster, store, node, start_handler, is_async, cause
):
    interrupted = []

    def in_thread(lease, context):
        assert 18 < context.seconds_left < 20
        with pytest.raises(StaleLease):
            context.wait(300)
        interrupted.append((context.lost, store.health().time))

    async def on_loop(lease, context):
        with pytest.raises(asyncio.CancelledError):
            await asyncio.sleep(300)
        interrupted.append((context.lost, store.health().time))

    task_id = start_handler(on_loop if is_async else in_thread)
    cluster.sleep(4)
    expires_at = store.task(task_id).expires_at
    if cause == "cancelled":
        store.cancel(task_id, "no longer needed")
    else:
        node.disconnect(is_silent=cause == "ignored")
    cluster.until(lambda: node.reports)

    ((was_lost, at),) = interrupted
    assert was_lost
    assert at < expires_at
    assert (node.reports[0].word, store.results(task_id)) == ("lost", [])


def test_a_program_that_prints_just_before_it_finishes_keeps_its_token(cluster, store, node, start_handler):
    def program(lease, context):
        started = cluster.now
        context.shows_life(lambda: cluster.now > started + 25)
        context.wait(44.5)

    store.define_queue("q", heartbeat_seconds=60, lease_seconds=45)
    task_id = start_handler(program)
    cluster.until(lambda: node.reports)

    assert (store.task(task_id).state, store.task(task_id).fencing_token) == ("done", 1)


def hang():
    threading.Event().wait()  # hangs


async def hang_on_loop():
    await asyncio.Event().wait()  # hangs


async def ignore_cancellations():
    while True:
        with suppress(asyncio.CancelledError):
            await asyncio.Event().wait()  # hangs


@pytest.mark.parametrize("function", [hang, hang_on_loop, ignore_cancellations])
@pytest.mark.parametrize("place", ["task", "step", "step with timeout"])
def test_hung_code_times_out_and_frees_its_slot(cluster, store, app, start_app, caplog, function, place):
    async def flow(context: tessera.TaskContext):
        await context.options(timeout=10 if "timeout" in place else None).step("call", function)

    hung = app.task(function if place == "task" else flow, name="hung", retries=0).enqueue()
    healthy = app.task(lambda: 1, name="healthy").enqueue()
    store.define_queue("default", lease_seconds=40)
    start_app(parallel=1)
    cluster.until(lambda: healthy.state() == "done")

    task = store.task(hung.task_id)
    assert (task.state, task.attempts) == ("dead", 1)
    assert ("did not finish within" if "timeout" in place else "`lease_seconds`") in task.last_error
    assert named_line(caplog.text).endswith("# hangs")
    assert ("step 'call' is at" in caplog.text) == (place != "task")
