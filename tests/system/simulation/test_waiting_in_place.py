"""A task that has run a step is not unwound by a limit, and lends its slot while it waits."""

import asyncio
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from tessera.durable import StepStopped
from tests.support.simulation.cluster import sleep


def write(directory):
    for name in "ab":
        Path(directory, name).touch()


def count(directory):
    sleep(3)
    return len(list(Path(directory).iterdir()))


async def captured(context):
    with TemporaryDirectory() as directory:
        await context.step("write", lambda: write(directory))
        return await context.options(uses="llm").step("count", lambda: count(directory))


def blocking(context):
    with TemporaryDirectory() as directory:
        context.step("write", write, directory)
        return context.options(uses="llm").step("count", count, directory)


def pooled(context):
    with TemporaryDirectory() as directory, ThreadPoolExecutor() as pool:
        context.step("write", write, directory)
        return min(pool.map(lambda name: context.options(uses="llm").step(name, count, directory), "xy"))


async def gathered(context):
    return min(await asyncio.gather(captured(context), captured(context)))


async def replayed(context):
    await context.sleep(5)
    return await captured(context)


async def nested(context):
    return await context.step("outer", captured, context)


async def prepared(context, seconds: float = 1):
    await context.step("prepare", asyncio.sleep, 0)
    await context.options(uses="llm").step("ask", asyncio.sleep, seconds)


def urgent():
    return "done"


def finish(cluster, handles, seconds):
    cluster.until(lambda: all(each.state() == "done" for each in reversed(handles)), seconds)


def leased(cluster):
    return cluster.store.counts().queues["default"].leased


@pytest.fixture
def node(cluster):
    return cluster.node(has_watchdog=False)


@pytest.mark.parametrize("function", [captured, blocking, pooled, gathered, replayed, nested])
def test_temporary_files_outlast_the_wait(cluster, app, start_app, function):
    task = app.task(function)
    app.limit("llm", at_once=1)
    handles = [task.enqueue() for _ in range(4)]
    start_app(parallel=2)

    assert [each.result(60) for each in handles] == [2] * 4


@pytest.mark.costly
@pytest.mark.parametrize("function", [captured, blocking, pooled, gathered])
def test_a_backlog_is_bounded_and_leaves_room_for_other_functions(cluster, app, start_app, function):
    task = app.task(function)
    other = app.task(urgent)
    app.limit("llm", per_minute=1)
    for _ in range(30):
        task.enqueue()
    start_app(parallel=2, grace_seconds=1)
    cluster.sleep(20)

    assert 8 <= leased(cluster) <= 10
    finish(cluster, [other.enqueue()], 3)


@pytest.mark.costly
@pytest.mark.parametrize("limit", [{"per_minute": 1}, {"at_once": 1}], ids=str)
@pytest.mark.parametrize("has_lock", [False, True])
def test_a_worker_with_one_slot_runs_one_task_at_a_time(cluster, app, start_app, limit, has_lock):
    tenant = []

    @app.task
    async def flow(context, name: str):
        tenant[:] = [name]
        if not has_lock:  # either keeps the task from being suspended
            await context.step("prepare", asyncio.sleep, 0)
        with suppress(TimeoutError):  # the thread keeps its permit
            await context.options(uses="llm", timeout=1).step("slow", sleep, 5)
        return [await captured(context), *tenant]

    app.limit("llm", **limit)
    handles = [flow.options(alone=[name] if has_lock else []).enqueue(name) for name in "abc"]
    start_app(parallel=1)

    assert [each.result(400) for each in handles] == [[2, name] for name in "abc"]


@pytest.mark.costly
def test_a_task_in_the_only_slot_passes_suspended_tasks(cluster, app, start_app):
    @app.task
    async def flow(context):
        for _ in range(2):
            await context.options(uses="llm").step("ask", asyncio.sleep, 0)

    app.limit("llm", per_minute=3)
    handles = [flow.enqueue() for _ in range(9)]
    start_app(parallel=1)

    finish(cluster, handles, 5 * 60 + 20)


@pytest.mark.costly
def test_a_long_wait_in_the_only_slot_is_logged_once(cluster, app, start_app, caplog):
    task = app.task(prepared)
    app.limit("llm", at_once=1)
    handles = [task.enqueue(seconds) for seconds in (130, 130)]
    start_app(parallel=1)
    start_app(parallel=1)

    finish(cluster, handles, 270)
    assert caplog.text.count("raise `parallel`") == 1


def test_slots_that_claim_separately_are_lent(cluster, node, app):
    task = app.task(prepared)
    other = app.task(urgent)
    app.limit("llm", per_minute=1)
    for _ in range(3):
        task.enqueue()
    worker = app.worker(**node.settings, parallel=2)
    worker.ask_before_claims(lambda: asyncio.sleep(0, 0))
    node.run(lambda: worker)
    cluster.sleep(10)

    finish(cluster, [other.enqueue()], 3)


@pytest.mark.costly
def test_the_waiting_tasks_of_all_functions_are_bounded(cluster, app, start_app):
    app.limit("llm", per_minute=10)
    handles = [app.task(prepared, name=f"kind{number}").enqueue(0) for number in range(46)]
    start_app(parallel=2)
    cluster.sleep(20)

    assert leased(cluster) == 34
    cluster.store.remove_shared_limit("llm")
    finish(cluster, handles, 120)


@pytest.mark.costly
@pytest.mark.parametrize("gives_up", [False, True])
def test_no_more_tasks_run_steps_than_there_are_slots(cluster, app, start_app, gives_up):
    running = []
    counts = []

    async def work(seconds: float):
        running.append(seconds)
        counts.append(len(running))
        await asyncio.sleep(seconds)
        running.pop()

    @app.task
    async def flow(context):
        await context.step("prepare", lambda: work(0.1))
        with suppress(TimeoutError):
            async with asyncio.timeout(25 if gives_up else None):
                await context.options(uses="llm").step("ask", lambda: work(1))
        await context.step("save", lambda: work(1))

    app.limit("llm", per_minute=6)
    plain = app.task(work)
    handles = [flow.enqueue() for _ in range(12)] + [plain.enqueue(40) for _ in range(6)]
    start_app(parallel=2)

    finish(cluster, handles, 160)
    assert max(counts) == 2


@pytest.mark.costly
@pytest.mark.parametrize("options", [{}, {"at_once": 3}], ids=str)
def test_tasks_that_cannot_be_claimed_do_not_stall_the_line(cluster, app, start_app, options):
    @app.task(**options)
    async def flow(context):
        for _ in range(2):
            await context.options(uses="llm").step("ask", asyncio.sleep, 2)

    app.limit("llm", at_once=1)
    handles = [flow.enqueue() for _ in range(40)]
    start_app(parallel=2)

    finish(cluster, handles, 40 * 4 * 1.4)


@pytest.mark.costly
def test_a_long_line_keeps_the_limit_busy_with_few_requests(cluster, app, start_app):
    task = app.task(prepared)
    requests = []
    app.limit("llm", at_once=2)
    handles = [task.enqueue(0.5) for _ in range(100)]
    cluster.observers.append(lambda operation, *_: requests.append(operation))
    start_app()

    finish(cluster, handles, 100 * 0.5 / 2 * 1.4)
    assert requests.count("start_step") < 100 * 16


@pytest.mark.costly
def test_tenants_take_turns_at_the_bound(cluster, app, start_app):
    cluster.store.define_queue("default", turns_by="tenant")
    task = app.task(prepared)
    app.limit("llm", at_once=1)
    for _ in range(100):
        task.options(labels={"tenant": "large"}).enqueue()
    start_app(parallel=8)
    cluster.sleep(10)

    finish(cluster, [task.options(labels={"tenant": "small"}).enqueue()], 15)


@pytest.mark.costly
@pytest.mark.parametrize("in_step", [False, True])
def test_a_lock_that_the_borrower_needs_causes_no_deadlock(cluster, app, start_app, caplog, in_step):
    lock = asyncio.Lock()

    async def use_lock():
        async with lock:
            pass

    @app.task
    async def flow(context):
        if in_step:
            await context.step("use", use_lock)
        async with lock:
            await prepared(context)

    app.limit("llm", per_minute=2)
    handles = [flow.enqueue() for _ in range(6)]
    start_app(parallel=2)

    finish(cluster, handles, 700 if in_step else 140)
    assert caplog.text.count("gets an extra one") == 1


@pytest.mark.costly
@pytest.mark.parametrize("parallel", [1, 2])
def test_a_wait_is_not_a_timeout(cluster, app, start_app, parallel):
    cluster.store.define_queue("default", heartbeat_seconds=2, lease_seconds=20)
    task = app.task(prepared)
    app.limit("llm", per_minute=1)
    handles = [task.enqueue() for _ in range(3)]
    start_app(parallel=parallel)

    finish(cluster, handles, 130)
    assert {each.attempts for each in cluster.store.tasks().tasks} == {1}


@pytest.mark.costly
@pytest.mark.parametrize("function", [captured, blocking])
@pytest.mark.parametrize("event", ["cancel", "shutdown"])
@pytest.mark.parametrize(("parallel", "waiting"), [(1, 1), (2, 4)])
def test_an_interrupted_wait_ends_promptly(cluster, node, app, function, event, parallel, waiting):
    task = app.task(function)
    app.limit("llm", per_minute=1)
    handles = [task.enqueue() for _ in range(5)]
    worker = app.worker(**node.settings, parallel=parallel)
    node.run(lambda: worker)
    cluster.sleep(10)
    run = worker._current_run
    assert run.running == waiting

    if event == "shutdown":
        worker.stop()
    else:
        for each in handles:
            each.cancel()

    cluster.until(lambda: not run.running and not leased(cluster), 2 if event == "shutdown" else 10)
    assert not any(cluster.store.task(each.task_id).failures for each in handles)


def test_a_synchronous_step_can_be_stopped_while_it_waits(cluster, app, start_app):
    @app.task
    def chat(context):
        with suppress(StepStopped):
            for _ in range(2):
                context.options(uses="llm", stoppable=True).step("ask", sleep, 1)

    app.limit("llm", per_minute=1)
    handle = chat.enqueue()
    start_app()
    cluster.sleep(10)
    handle.stop()

    finish(cluster, [handle], 4)
