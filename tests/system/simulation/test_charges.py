"""Each way for a paid step to end early is charged, or marks the total as incomplete."""

import asyncio
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

import pytest

from tessera.durable import emit, record_cost
from tessera.durable.costs.usage import warn_once
from tests.support.simulation.cluster import sleep


def response(number=0):
    return {
        "id": f"r{number}",
        "model": "m",
        "usage": {"prompt_tokens": 1, "completion_tokens": 1, "cost": 1},
    }


@pytest.mark.costly
@pytest.mark.parametrize("ending", ["timeout", "cancellation"])
@pytest.mark.parametrize("is_async", [True, False])
def test_an_abandoned_thread_stops_at_its_next_chunk(cluster, app, start_app, caplog, ending, is_async):
    seconds = 3 if ending == "timeout" else None

    def reply():
        for _ in range(100):
            sleep(1)
            with suppress(Exception):
                emit("word")
        return response()

    async def chat(context):
        await context.options(timeout=seconds).step("reply", reply)

    def blocking_chat(context):
        context.options(timeout=seconds).step("reply", reply)

    handle = app.task(chat if is_async else blocking_chat, retries=0).enqueue()
    start_app()
    cluster.sleep(6)
    if ending == "cancellation":
        handle.cancel("stop")
    cluster.sleep(110)

    assert (handle.cost().usd, handle.cost().unpriced_models) == (0, ["unknown"])
    assert "interrupted before it reported any usage" in caplog.text


@pytest.mark.costly
def test_a_late_result_is_charged_and_keeps_its_permit(cluster, app, start_app):
    provider = app.limit("provider", at_once=1)

    def ask():
        sleep(100)
        return response()

    @app.task(retries=0)
    async def chat(context):
        await context.options(timeout=1, uses=provider).step("ask", ask)

    first = chat.enqueue()
    second = chat.options(delay=3).enqueue()
    start_app()
    cluster.sleep(95)

    assert cluster.store.task(first.task_id).state == "dead"
    assert cluster.store.steps(second.task_id).steps[-1].kind == "internal"
    cluster.until(lambda: cluster.store.task(second.task_id).state == "dead", 15)
    assert first.cost().usd == 1


@pytest.mark.costly
@pytest.mark.parametrize("is_async", [True, False])
def test_a_step_that_outlasts_the_grace_period_keeps_what_it_reported(
    cluster, node, app, start_app, is_async
):
    def ask():
        record_cost(3)
        sleep(1_000)

    async def chat(context):
        await context.step("ask", ask)

    def blocking_chat(context):
        context.step("ask", ask)

    handle = app.task(chat if is_async else blocking_chat).enqueue()
    start_app()
    cluster.sleep(3)
    node.worker.stop()
    cluster.until(lambda: not node.is_alive, 70)

    assert handle.cost().usd == 3


def test_a_response_is_charged_once_however_it_is_passed_on(cluster, app, start_app):
    def two_calls():
        record_cost(response(1))
        return response(2)

    def reported():
        record_cost(response(3))
        return response(3)

    @app.task
    def flow(context):
        context.step("two", two_calls)
        reply = context.step("outer", lambda: context.step("inner", reported))
        context.step("check", lambda value: value, reply)
        context.step("pick", lambda values: values[0], [reply])

    handle = flow.enqueue()
    start_app()
    cluster.until(lambda: cluster.store.task(handle.task_id).state == "done")

    assert handle.cost().usd == 3


def test_a_cost_from_a_thread_without_the_context_is_reported(cluster, app, start_app, caplog):
    async def ask():
        await asyncio.to_thread(record_cost, 1)
        with ThreadPoolExecutor() as pool:
            pool.submit(record_cost, 2)

    @app.task
    async def flow(context):
        await context.step("ask", ask)

    warn_once.cache_clear()
    handle = flow.enqueue()
    start_app()
    cluster.until(lambda: handle.cost().usd == 1)

    assert "copy_context" in caplog.text


def test_a_late_result_inside_another_step_is_the_only_charge(cluster, app, start_app):
    def ask():
        record_cost(model="m")
        sleep(5)
        return response()

    @app.task(retries=0, budget_usd=9)
    async def flow(context):
        async def outer():
            await context.step("ask", ask)

        await context.options(timeout=1).step("outer", outer)

    handle = flow.enqueue()
    start_app()
    cluster.sleep(10)

    assert (handle.cost().usd, handle.cost().unpriced_models) == (1, [])


def test_a_worker_names_the_thread_that_it_does_not_wait_for(cluster, node, app, start_app, caplog):
    @app.task(retries=0)
    async def never_paid(context):
        await context.options(timeout=1).step("ask", sleep, 1_000)

    never_paid.enqueue()
    start_app()
    cluster.sleep(3)
    node.worker.stop()
    cluster.until(lambda: not node.is_alive, 10)

    assert "step 'ask' is still running" in caplog.text
