"""A step that waits for a limit holds up no other work, and tenants take turns."""

import asyncio
from concurrent.futures import ThreadPoolExecutor

import pytest

from tessera.durable import record_cost
from tests.support.simulation.cluster import sleep

pytestmark = pytest.mark.costly


def ask(seconds):
    sleep(seconds)
    record_cost(input_tokens=1_000)


async def single(context, seconds: float = 1):
    await context.options(uses="llm").step("ask", ask, seconds)


async def gathered(context, count: int = 1):
    await asyncio.gather(*(context.options(uses="llm").step("ask", ask, 1) for _ in range(count)))


def blocking(context):
    context.options(uses="llm").step("ask", ask, 1)


def pooled(context):
    with ThreadPoolExecutor() as pool:
        pool.submit(blocking, context).result()


def on_own_loop(context):
    async def main():
        blocking(context)

    asyncio.run(main())


def urgent():
    return "done"


def finish(cluster, handles, seconds):
    cluster.until(lambda: all(cluster.store.task(each.task_id).state == "done" for each in handles), seconds)


@pytest.fixture
def node(cluster):
    return cluster.node(has_watchdog=False)


@pytest.mark.parametrize("function", [single, gathered, blocking, pooled, on_own_loop])
def test_waiting_steps_give_up_their_workers(cluster, app, start_app, function):
    store = cluster.store
    task = app.task(function)
    other = app.task(urgent)
    app.limit("llm", per_minute=6)
    handles = [task.enqueue() for _ in range(24)]
    start_app()
    cluster.sleep(10)

    assert [each.wait_reason for each in store.tasks(state="ready").tasks] == ["limit:llm"] * 18
    assert [(each.resource, each.waiting) for each in store.limits("default").steps] == [("llm", 18)]
    finish(cluster, [other.enqueue()], 3)
    finish(cluster, handles, 190)
    assert cluster.now > 180
    assert {each.cost().tokens for each in handles} == {1_000}


def test_a_slow_store_does_not_prolong_the_polling(cluster, node, app, start_app):
    store = cluster.store
    requests = []
    task = app.task(single)
    app.limit("llm", at_once=1)
    task.enqueue(1_000)
    start_app()
    cluster.sleep(10)
    node.on_request = lambda operation: sleep(1)
    cluster.observers.append(lambda operation, *_: requests.append(operation))

    handle = task.enqueue()
    cluster.until(lambda: store.task(handle.task_id).wait_reason == "limit:llm")

    assert requests.count("start_step") <= 3


@pytest.mark.parametrize("backlog", ["tasks", "steps"])
def test_tenants_take_turns(cluster, app, start_app, backlog):
    task = app.task(gathered)
    app.limit("llm", at_once=1)
    for count in [1] * 40 if backlog == "tasks" else [40]:
        task.options(uses="tenant:a").enqueue(count)
    start_app()
    cluster.sleep(10)

    finish(cluster, [task.options(uses="tenant:b").enqueue()], 10)


def test_a_long_line_keeps_the_limit_busy_with_few_replays(cluster, app, start_app):
    task = app.task(single)
    app.limit("llm", at_once=4)
    handles = [task.enqueue(5) for _ in range(80)]
    start_app()

    finish(cluster, handles[::-1], 80 * 5 / 4 * 1.3)
    assert sum(each.attempts for each in cluster.store.tasks().tasks) < 80 * 5


@pytest.mark.parametrize("change", ["cancel", "raise", "remove"])
def test_a_line_moves_on_after_a_change(cluster, app, start_app, change):
    store = cluster.store
    task = app.task(single)
    app.limit("llm", at_once=1)
    first = task.enqueue(1_000)
    handles = [task.options(delay=2 + number).enqueue() for number in range(5)]
    start_app()
    cluster.sleep(25)  # a worker that has just started restores its declarations
    if change == "raise":
        store.define_shared_limit("llm", at_once=10)
    elif change == "remove":
        store.remove_shared_limit("llm")
    else:
        store.define_shared_limit("llm", at_once=2)
        for each in handles[:-1]:
            each.cancel("no longer needed")
        handles = handles[-1:]

    finish(cluster, handles, 45)
    assert store.task(first.task_id).state == "leased"


@pytest.mark.parametrize("event", ["message", "timeout"])
def test_a_suspended_step_can_be_stopped(cluster, app, start_app, event):
    @app.task
    async def chat(context):
        await single(context)
        await context.sleep(3)
        reply = asyncio.create_task(single(context))
        stop = asyncio.ensure_future(context.receive(str))
        await asyncio.wait([reply, stop], timeout=20, return_when=asyncio.FIRST_COMPLETED)
        reply.cancel()

    app.limit("llm", per_minute=1)
    handle = chat.enqueue()
    start_app()
    cluster.sleep(10)
    assert cluster.store.task(handle.task_id).wait_reason == "limit:llm"
    if event == "message":
        handle.send("stop")

    finish(cluster, [handle], 3 if event == "message" else 19)
    assert handle.cost().tokens == 1_000


def test_a_task_with_a_lock_keeps_it_while_it_waits(cluster, app, start_app):
    app.limit("llm", per_minute=1)
    handle = app.task(gathered, alone="db").enqueue(2)
    start_app()

    finish(cluster, [handle], 70)
    assert cluster.store.task(handle.task_id).attempts == 1


def test_a_generous_token_limit_starts_the_first_calls_together(cluster, app, start_app):
    task = app.task(single)
    app.limit("llm", tokens_per_minute=200_000)
    start_app()
    for _ in ("ever", "after a quiet minute"):
        finish(cluster, [task.enqueue(9) for _ in range(4)], 13)
        cluster.sleep(100)
