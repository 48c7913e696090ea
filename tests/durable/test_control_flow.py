"""A stop or a suspension is not the task's failure, and code that swallows one cannot hang a worker."""

import asyncio
import gc
import threading
from contextlib import suppress

import pytest

from tessera.errors import StaleLease, Unavailable
from tessera.worker import Stopped
from tests.support.simulation.cluster import sleep
from tests.support.workers import named_line


@pytest.fixture
def pipeline(simulated_pipeline):
    return simulated_pipeline


@pytest.fixture
def serve(cluster, pipeline):
    """Start a worker for a task function on a simulated machine."""

    def serve(function, **settings):
        node = cluster.node(has_watchdog=False)
        pipeline.store = node.store
        pipeline.enqueue(function)
        pipeline.store = cluster.store
        node.run(lambda: pipeline.app.worker(**node.settings, **settings))
        return node

    return serve


def in_style(style, function):
    """Return an async task function, or a synchronous one that runs it on its own event loop."""
    return function if style == "async" else lambda context: asyncio.run(function(context.asynchronous))


@pytest.mark.parametrize("style", ["async", "sync", "own loop"])
@pytest.mark.parametrize("event", [Stopped, StaleLease, Unavailable])
def test_an_interruption_is_caught_only_by_name(cluster, pipeline, serve, style, event):
    caught = []

    def refuse(operation):
        error = Unavailable()
        error.permanent = True
        raise error

    def interrupt():
        if event is Stopped:
            node.worker.stop()
        elif event is StaleLease:
            pipeline.handle.cancel()
        else:
            node.on_request = refuse
        sleep(0.01)

    async def on_loop(context):
        try:
            await context.step("a", interrupt)
            await context.step("b", pipeline.effect, "b")
        except Exception:
            caught.append(Exception)
        except (event, StaleLease, asyncio.CancelledError):
            caught.append(event)

    def in_thread(context):
        try:
            context.step("a", interrupt)
            context.step("b", pipeline.effect, "b")
        except Exception:
            caught.append(Exception)
        except event:
            caught.append(event)

    node = serve(in_thread if style == "sync" else in_style(style, on_loop))
    cluster.until(lambda: caught)

    assert (caught[0], pipeline.effects) == (event, [])


def test_a_retry_loop_does_not_delay_a_stop(cluster, pipeline, serve):
    def flow(context):
        while True:
            with suppress(Exception):
                context.step("stop", lambda: node.worker.stop())
            sleep(1)

    node = serve(flow)
    cluster.until(lambda: not node.is_alive, 5)

    assert (pipeline.task.state, pipeline.task.failures) == ("ready", 0)


@pytest.mark.costly
@pytest.mark.filterwarnings(
    "ignore::pytest.PytestUnraisableExceptionWarning"
)  # it swallows GeneratorExit too
@pytest.mark.parametrize("style", ["async", "sync", "own loop", "branch", "leftover branch"])
@pytest.mark.parametrize("pause", [0, 0.2])
def test_a_loop_that_swallows_a_suspension_fails(cluster, pipeline, monkeypatch, style, pause):
    monkeypatch.setattr("tessera.durable.running.stalls.BUSY_CALLS_MAX", 200)

    async def on_loop(context):
        while not cluster.scheduler.has_ended:
            with suppress(BaseException):
                await context.approval("Go?")
                break
            if pause:
                await asyncio.sleep(pause)

    def in_thread(context):
        while not cluster.scheduler.has_ended:
            with suppress(BaseException):
                context.approval("Go?")
                break
            if pause:
                sleep(pause)

    async def branch(context):
        async with asyncio.TaskGroup() as group:
            group.create_task(on_loop(context))

    async def leftover(context):
        await asyncio.wait([asyncio.create_task(on_loop(context))], timeout=0)
        await context.step("a", pipeline.effect, "a")

    flows = {"sync": in_thread, "branch": branch, "leftover branch": leftover}
    task = pipeline.start(flows.get(style) or in_style(style, on_loop))
    gc.collect(0)

    assert (task.state, task.attempts) == ("dead", 1)
    assert "keeps catching" in task.last_error
    assert 'context.approval("Go?")' in named_line(task.last_error)


@pytest.mark.costly
@pytest.mark.parametrize("style", ["async", "sync"])
def test_a_function_that_blocks_after_a_suspension_fails(pipeline, caplog, style):
    async def on_loop(context):
        with suppress(BaseException):
            await context.approval("Go?")
        await asyncio.Event().wait()

    def in_thread(context):
        with suppress(BaseException):
            context.approval("Go?")
        threading.Event().wait()

    task = pipeline.start(on_loop if style == "async" else in_thread)

    assert task.state == "dead"
    assert "10 s after it was suspended" in caplog.text
    assert "Event().wait()" in named_line(task.last_error)


def test_a_loop_that_waits_in_new_branches_fails(pipeline):
    async def ask(context):
        return await context.approval("Go?")

    async def flow(context):
        while True:
            with suppress(asyncio.CancelledError):
                return await asyncio.create_task(ask(context))
            await asyncio.sleep(0.3)

    assert "20 s after it was suspended" in pipeline.start(flow).last_error


def test_a_loop_that_gives_up_is_suspended(pipeline):
    def flow(context):
        for _ in range(5):
            with suppress(BaseException):
                return context.approval("Go?")
            sleep(10)
        return None

    pipeline.start(flow)
    pipeline.answer("Go?")

    assert pipeline.result is True


def test_a_cancelled_task_that_hangs_frees_its_slot(cluster, pipeline, serve, caplog):
    def hang():
        pipeline.effect("hang")
        threading.Event().wait()

    def flow(context):
        if not pipeline.effects:
            context.step("hang", hang)

    serve(flow, parallel=1)
    cluster.until(lambda: pipeline.effects)
    pipeline.handle.cancel()
    pipeline.enqueue(flow)
    cluster.until(lambda: pipeline.task.state == "done", 30)

    assert named_line(caplog.text) == "threading.Event().wait()"
