"""Retries of steps and tasks, and clean-up after a failure or a cancellation."""

import asyncio
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import asynccontextmanager, suppress

import pytest

from tessera.durable import idempotency_key
from tessera.testing import run_task
from tests.support.waiting import until


@pytest.fixture(params=["except", "sync", "with", "gather", "group"])
def order(request, pipeline):
    """A task function that charges, generates, and refunds if generating fails."""

    async def plain(context):
        await context.step("charge", pipeline.effect, "charge")
        try:
            await context.step("generate", pipeline.effect, "generate")
        except Exception:
            await context.step("refund", pipeline.effect, "refund")
            raise

    def sync(context):
        context.step("charge", pipeline.effect, "charge")
        try:
            context.step("generate", pipeline.effect, "generate")
        except Exception:
            context.step("refund", pipeline.effect, "refund")
            raise

    @asynccontextmanager
    async def charged(context):
        await context.step("charge", pipeline.effect, "charge")
        is_delivered = False
        try:
            yield
            is_delivered = True
        finally:
            if not is_delivered:
                await context.step("refund", pipeline.effect, "refund")

    async def managed(context):
        async with charged(context):
            await context.step("generate", pipeline.effect, "generate")

    async def gathered(context):
        await asyncio.gather(plain(context), context.sleep(1))

    async def grouped(context):
        async with charged(context), asyncio.TaskGroup() as group:
            group.create_task(context.step("generate", pipeline.effect, "generate"))

    return {"except": plain, "sync": sync, "with": managed, "gather": gathered, "group": grouped}[
        request.param
    ]


@pytest.mark.costly
def test_a_step_is_retried_before_its_compensation(pipeline, order):
    pipeline.failures["generate"] = 2
    pipeline.start(order)

    assert (pipeline.finish().state, pipeline.effects) == ("done", ["charge", *["generate"] * 3])


@pytest.mark.costly
def test_a_failure_stands_after_its_compensation(pipeline, order):
    pipeline.failures["generate"] = 3
    pipeline.start(order)
    pipeline.store.requeue(pipeline.finish().task_id)

    assert "'generate' is not retried" in pipeline.finish().last_error
    assert pipeline.effects == ["charge", *["generate"] * 3, "refund"]


def test_cleanup_runs_in_order_if_outer_code_catches_the_failure(pipeline):
    async def flow(context):
        with suppress(ConnectionError):
            try:
                await context.step("use", pipeline.effect, "use")
            finally:
                await context.step("delete", pipeline.effect, "delete")
        await context.step("report", pipeline.effect, "report")

    pipeline.failures["use"] = 1

    assert (pipeline.start(flow).state, pipeline.effects) == ("done", ["use", "delete", "report"])


def test_an_interrupted_fallback_is_resumed(pipeline):
    async def fallback():
        return "paid" if "fallback" in pipeline.effects else await pipeline.hang("fallback")

    async def flow(context):
        try:
            return await context.step("primary", pipeline.effect, "primary")
        except ConnectionError:
            return await context.step("fallback", fallback)

    pipeline.failures["primary"] = 1
    pipeline.enqueue(flow)
    pipeline.stop_worker_at("fallback")
    pipeline.run()

    assert (pipeline.result, pipeline.effects) == ("paid", ["primary", "fallback"])


@pytest.mark.parametrize("style", ["background", "semaphore", "threads"])
def test_unrelated_steps_do_not_make_a_failure_stand(pipeline, style):
    async def background(context):
        first = asyncio.create_task(context.step("a", pipeline.effect, "a"))
        for name in "bc":
            await context.step(name, pipeline.effect, name)
        await first

    async def semaphore(context):
        async def ask(name):
            async with slots:
                await context.step("ask", pipeline.effect, name)

        slots = asyncio.Semaphore(1)
        for error in filter(None, await asyncio.gather(*map(ask, "abc"), return_exceptions=True)):
            raise error

    def threads(context):
        with ThreadPoolExecutor(1) as pool:
            futures = [pool.submit(context.step, "ask", pipeline.effect, name) for name in "abc"]
        return [each.result() for each in futures]

    pipeline.failures["a"] = 1
    pipeline.start({"background": background, "semaphore": semaphore, "threads": threads}[style])

    assert (pipeline.finish().state, sorted(pipeline.effects)) == ("done", list("aabc"))


def test_scattered_failures_do_not_kill_a_task_that_makes_progress(pipeline):
    async def flow(context):
        return [await context.step("ask", pipeline.effect, name) for name in "abcde"]

    pipeline.failures.update("aabbccddee")
    pipeline.start(flow)
    pipeline.finish()

    assert pipeline.result == ["a3", "b3", "c3", "d3", "e3"]


@pytest.mark.parametrize("is_async", [True, False])
def test_a_step_has_its_own_retries_and_timeout(simulated_pipeline, is_async):
    pipeline, keys, released = simulated_pipeline, [], threading.Event()

    def ask(timeout):
        keys.append(idempotency_key())
        return released.wait(60) if len(keys) == 1 else pipeline.effect(timeout)

    def in_thread(context):
        return context.options(retries=5, timeout=1, backoff=0).step("ask", ask, timeout="a")

    async def on_loop(context):
        return await in_thread(context)

    pipeline.failures["a"] = 3
    task = pipeline.start(on_loop if is_async else in_thread)
    released.set()

    assert (pipeline.result, task.attempts, len(set(keys))) == ("a4", 1, 1)
    errors = [step.error for step in pipeline.store.steps(task.task_id).steps if step.error]
    assert errors == ["TimeoutError: step 'ask' did not finish within 1 s", *["ConnectionError: a"] * 3]


@pytest.mark.parametrize(("options", "calls"), [({"retries": 1}, 2), ({"no_retry": ConnectionError}, 1)])
def test_a_step_s_retries_replace_those_of_the_task(pipeline, options, calls):
    async def flow(context):
        return await context.options(backoff=0, **options).step("ask", pipeline.effect, "a")

    pipeline.failures["a"] = calls
    assert pipeline.start(flow).state == "dead"
    pipeline.store.requeue(pipeline.task.task_id)
    pipeline.run()

    assert pipeline.result == f"a{calls + 1}"


def test_a_rate_limit_pauses_a_step_that_has_no_retries_left(pipeline):
    async def flow(context):
        try:
            return await context.options(retries=0).step("ask", pipeline.effect, "a")
        finally:
            await context.step("log", pipeline.effect, "log")

    pipeline.failures["a"] = 5
    pipeline.start(flow, uses=pipeline.app.limit("provider", pause_on=ConnectionError))

    assert (pipeline.finish().state, pipeline.effects) == ("done", [*"aaaaaa", "log"])


def test_backoff_takes_no_time_in_a_unit_test(pipeline):
    async def flow(context):
        return await context.options(retries=1, backoff=3_600).step("ask", pipeline.effect, "a")

    pipeline.failures["a"] = 1

    assert run_task(pipeline.deploy(flow)).result == "a2"


@pytest.mark.costly
def test_the_siblings_of_a_failed_child_finish(pipeline):
    @pipeline.child
    async def part(context, name: str) -> str:
        await context.sleep(0 if name == "a" else 600)
        return await context.step("ask", pipeline.effect, name)

    async def flow(context):
        return await asyncio.gather(context.call(part, "a"), context.call(part, "b"))

    pipeline.failures["a"] = 3
    pipeline.start(flow)
    assert (pipeline.finish().state, pipeline.effects) == ("dead", list("aaab"))
    pipeline.store.requeue(pipeline.task.task_id)
    pipeline.finish()

    assert pipeline.result == ["a4", "b1"]


@pytest.mark.costly
@pytest.mark.parametrize("style", ["async", "sync", "child", "branch"])
def test_a_cancelled_task_cleans_up(pipeline, style):
    async def on_loop(context):
        name = await context.step("upload", pipeline.effect, context.task_id)
        try:
            await context.approval("Use it?")
        finally:
            await context.sleep(1)
            await context.step("delete", pipeline.effect, f"delete {name}")

    def in_thread(context):
        name = context.step("upload", pipeline.effect, context.task_id)
        try:
            context.approval("Use it?")
        finally:
            context.sleep(1)
            context.step("delete", pipeline.effect, f"delete {name}")

    async def parent(context):
        await context.call(child)

    async def branch(context):
        await asyncio.gather(context.sleep(3_600), on_loop(context))

    child = pipeline.child(on_loop)
    pipeline.start({"async": on_loop, "sync": in_thread, "child": parent, "branch": branch}[style])
    (name,) = pipeline.effects
    pipeline.handle.cancel()
    pipeline.run()

    assert (pipeline.run(1).state, pipeline.effects) == ("cancelled", [name, f"delete {name}1"])
    assert {task.state for task in pipeline.store.tasks().tasks} == {"cancelled", "done"}


def test_a_task_that_is_cancelled_in_a_step_only_cleans_up(pipeline):
    async def flow(context):
        await asyncio.to_thread(threading.Event().wait, 0.05)
        with suppress(BaseException):
            try:
                await context.step("use", pipeline.hang, "use")
            finally:
                await context.step("delete", pipeline.effect, "delete")
        await context.step("publish", pipeline.effect, "publish")

    pipeline.enqueue(flow)
    with pipeline.app.background():
        until(lambda: pipeline.effects)
        pipeline.handle.cancel()
    pipeline.run(60)

    assert pipeline.effects == ["use", "delete"]


def test_a_cancelled_task_without_cleanup_leaves_no_other_task(pipeline):
    pipeline.start(lambda context: context.sleep(60))
    pipeline.handle.cancel()

    assert len(pipeline.store.tasks().tasks) == 1


def test_cancelling_a_failing_task_does_not_repeat_its_failure(pipeline):
    def flow(context):
        context.step("a", pipeline.effect, "a")
        raise ValueError("not good enough")

    pipeline.start(flow)
    pipeline.handle.cancel()
    pipeline.run()

    assert {task.state for task in pipeline.store.tasks().tasks} <= {"cancelled", "done"}


def test_the_loser_of_a_race_cleans_up_after_the_function_has_returned(pipeline):
    async def loser(context):
        try:
            await context.approval("Go?")
        finally:
            await context.step("delete", pipeline.effect, "delete")

    async def flow(context):
        await asyncio.wait([asyncio.create_task(loser(context))], timeout=60)

    pipeline.start(flow)
    assert pipeline.effects == []

    assert (pipeline.run(60).state, pipeline.effects) == ("done", ["delete"])


def test_a_step_is_retried_before_its_cleanup_while_other_steps_run(pipeline):
    async def slow():
        return "slow" in pipeline.effects or await pipeline.hang("slow")

    async def use(context):
        try:
            await context.step("use", pipeline.effect, "use")
        finally:
            await context.step("delete", pipeline.effect, "delete")

    async def flow(context):
        async with asyncio.TaskGroup() as group:
            group.create_task(context.step("slow", slow))
            group.create_task(use(context))

    pipeline.failures["use"] = 1
    pipeline.start(flow)

    assert (pipeline.finish().state, pipeline.effects) == ("done", ["slow", "use", "use", "delete"])
