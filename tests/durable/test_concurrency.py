"""Races, timeouts and waits in concurrent code."""

import asyncio
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import nullcontext, suppress
from importlib.util import find_spec

import anyio
import httpx
import pytest
import uvloop

from tessera.durable.scheduling import tasks
from tessera.durable.scheduling.tasks import Awaited, awaited_by
from tessera.testing import run_task, serving
from tests.support.waiting import until

HOUR = 3_600


async def race(**contestants):
    names = {asyncio.ensure_future(each): name for name, each in contestants.items()}
    done, pending = await asyncio.wait(names, return_when=asyncio.FIRST_COMPLETED)
    for loser in pending:
        loser.cancel()
    return [names[each] for each in done]


@pytest.fixture
def nap(pipeline):
    @pipeline.child
    async def nap(context, seconds: int) -> int:
        await context.sleep(seconds)
        return seconds

    return nap


def test_the_fast_child_wins_and_the_slow_one_is_cancelled(pipeline, nap):
    async def flow(context):
        winners = await race(slow=context.call(nap, 30), fast=context.call(nap, 1))
        await context.sleep(HOUR)
        return winners

    pipeline.start(flow)
    states = [pipeline.store.task(each).state for each in pipeline.run(1).children]
    pipeline.run(HOUR)

    assert (pipeline.result, states) == (["fast"], ["cancelled", "done"])


def test_a_requeue_does_not_bring_back_the_loser_of_a_race(pipeline, nap):
    @pipeline.child
    def flaky() -> str:
        return pipeline.effect("flaky")

    async def flow(context):
        await race(child=context.call(nap, HOUR), timer=context.sleep(1))
        await context.call(flaky)
        await context.sleep(HOUR)

    pipeline.failures["flaky"] = 3
    pipeline.start(flow)
    pipeline.store.requeue(pipeline.finish().task_id)

    assert sorted(pipeline.store.task(each).state for each in pipeline.run().children) == [
        "cancelled",
        "done",
    ]


def test_a_timer_fires_while_a_child_runs(pipeline, nap):
    async def flow(context):
        return await race(child=context.call(nap, 30), timer=context.sleep(1))

    pipeline.start(flow)
    pipeline.run(1)

    assert pipeline.result == ["timer"]


@pytest.mark.parametrize(("seconds", "winner"), [(5, "answer"), (15, "timer")])
def test_what_happened_first_wins_although_no_worker_was_running(pipeline, seconds, winner):
    async def flow(context):
        return await race(timer=context.sleep(10), answer=context.approval("Go?"))

    task = pipeline.start(flow)
    pipeline.world.pass_seconds(seconds)
    pipeline.store.resume(task.task_id, True)
    pipeline.run(HOUR)

    assert pipeline.result == [winner]


@pytest.mark.parametrize("kind", ["sleep", "child", "approval"])
def test_a_wait_ends_while_a_step_runs(pipeline, nap, kind):
    async def flow(context):
        method, *args = {
            "sleep": (context.sleep, 0.01),
            "child": (context.call, nap, 0),
            "approval": (context.approval, "Go?"),
        }[kind]
        return await race(step=context.step("slow", pipeline.hang, "slow"), wait=method(*args))

    pipeline.enqueue(flow)
    with pipeline.app.background():
        if kind == "approval":
            until(lambda: pipeline.questions)
            pipeline.store.resume(pipeline.task.task_id, True)
        until(lambda: pipeline.task.state == "done")

    assert (pipeline.result, pipeline.task.attempts) == (["wait"], 1)


def test_all_questions_are_open_while_a_child_runs(pipeline, nap):
    async def flow(context):
        return await asyncio.gather(context.approval("A?"), context.approval("B?"), context.call(nap, 5))

    pipeline.start(flow)
    assert pipeline.questions == ["A?", "B?"]
    pipeline.answer("B?", False)
    pipeline.run(5)
    assert pipeline.questions == ["A?"]
    pipeline.answer("A?")

    assert pipeline.result == [True, False, 5]


@pytest.mark.parametrize("timeout", [asyncio.timeout, anyio.fail_after])
def test_a_timeout_keeps_its_deadline_across_waits_and_is_not_waited_out_again(pipeline, nap, timeout):
    async def wait(context):
        await context.sleep(HOUR - 10)
        await asyncio.gather(context.call(nap, HOUR), context.approval("Go?"))

    async def flow(context):
        with suppress(TimeoutError):
            if timeout is asyncio.timeout:
                async with timeout(HOUR):
                    return await wait(context)
            with timeout(HOUR):
                return await wait(context)
        return await context.approval("Late?")

    pipeline.start(flow)
    pipeline.run(HOUR - 10)
    assert pipeline.questions == ["Go?"]
    pipeline.run(10)
    assert pipeline.questions == ["Late?"]
    pipeline.answer("Late?")

    assert pipeline.result is True


@pytest.mark.parametrize("run", [asyncio.run, uvloop.run])
def test_a_timeout_of_a_shielded_step_is_replayed(pipeline, run):
    limits = [HOUR, 0.01]

    async def flow(context):
        async def slow():
            await gate.wait()
            return pipeline.effect("slow")

        gate = asyncio.Event()
        step = asyncio.create_task(context.step("slow", slow))
        try:
            first = await asyncio.wait_for(asyncio.shield(step), limits.pop())
        except TimeoutError:
            first = "fallback"
        gate.set()
        await context.sleep(HOUR)
        return [first, await step]

    async def serve():
        await pipeline.app.serve(once=True)
        assert "call_soon" not in vars(asyncio.get_running_loop())

    pipeline.enqueue(flow)
    for _ in range(2):
        run(serve())
        pipeline.world.pass_seconds(HOUR)

    assert pipeline.result == ["fallback", "slow1"]


def test_a_race_ends_the_same_way_at_any_depth(pipeline):
    async def nested(context, depth):
        if depth:
            return await asyncio.gather(nested(context, depth - 1))
        return await context.step("fast", pipeline.effect, "fast")

    async def flow(context):
        gate = asyncio.Event()
        slow = asyncio.ensure_future(context.step("slow", gate.wait))
        winners = await race(slow=asyncio.shield(slow), fast=nested(context, 100))
        gate.set()
        await context.sleep(HOUR)
        return winners

    pipeline.start(flow)
    pipeline.run(HOUR)

    assert pipeline.result == ["fast"]


@pytest.mark.costly
@pytest.mark.parametrize("delay", ["sleep", "thread", "executor", "process", "http"])
def test_a_wait_does_not_hold_up_a_branch_that_awaits_something_else(pipeline, tmp_path, delay):
    async def notify(context):
        if delay == "sleep":
            await asyncio.sleep(0.05)
        elif delay == "thread":
            await asyncio.to_thread(threading.Event().wait, 0.05)
        elif delay == "executor":
            await asyncio.wait(
                [asyncio.get_running_loop().run_in_executor(None, threading.Event().wait, 0.05)]
            )
        elif delay == "process":
            await (await asyncio.create_subprocess_exec("sleep", "0.05")).wait()
        else:
            async with httpx.AsyncClient(verify=False) as client:
                await client.get(service.url)
        return await context.step("mail", pipeline.effect, "mail")

    async def flow(context):
        return await asyncio.gather(context.approval("Go?"), notify(context))

    with serving(tmp_path / "other.db") if delay == "http" else nullcontext() as service:
        assert (pipeline.start(flow).state, pipeline.effects) == ("waiting", ["mail"])
        pipeline.answer("Go?")

    assert pipeline.result == [True, "mail1"]


def test_a_branch_that_never_continues_gets_a_warning(pipeline, monkeypatch, caplog):
    monkeypatch.setattr(tasks, "PATIENCE_SECONDS", 0.01)

    async def reader():
        await asyncio.get_running_loop().create_future()

    async def flow(context):
        await asyncio.gather(context.approval("Go?"), reader())

    assert pipeline.start(flow).state == "waiting"
    assert "reader has awaited something outside a step" in caplog.text


@pytest.mark.costly
def test_a_ticking_branch_lets_the_task_rest(pipeline):
    async def tick():
        while True:
            await asyncio.sleep(5)

    async def flow(context):
        return await race(tick=tick(), sleep=context.sleep(24 * HOUR))

    assert run_task(pipeline.deploy(flow)).result == ["sleep"]


def test_a_function_may_poll_its_own_step(pipeline):
    async def flow(context):
        step = asyncio.create_task(context.step("a", pipeline.effect, "a"))
        while not step.done():
            await asyncio.sleep(0)
        await context.sleep(HOUR)
        return step.result()

    pipeline.start(flow)
    pipeline.run(HOUR)

    assert pipeline.result == "a1"


@pytest.mark.costly
def test_children_do_not_cost_a_replay_each(pipeline, nap):
    async def flow(context):
        mapped, _ = await asyncio.gather(context.map(nap, [0] * 30), context.call(nap, HOUR))
        return len(mapped + await asyncio.gather(*(context.call(nap, 0) for _ in range(30))))

    pipeline.start(flow)

    assert (pipeline.run(HOUR).attempts, pipeline.result) == (4, 60)


def test_of_two_identical_steps_only_the_interrupted_one_runs_again(pipeline):
    async def draw():
        return await pipeline.hang("hang") if not pipeline.effects else pipeline.effect("draw")

    async def branch(context, name):
        return await context.step("use", pipeline.effect, f"{name} {await context.step('draw', draw)}:")

    async def flow(context):
        return await asyncio.gather(branch(context, "a"), branch(context, "b"))

    pipeline.enqueue(flow)
    pipeline.stop_worker_at("b draw1:")
    pipeline.run()

    assert [each.partition(":")[0] for each in pipeline.result] == ["a draw2", "b draw1"]


def test_branches_under_a_semaphore_may_start_in_another_order(pipeline):
    names = list("abc")

    async def branch(context, slots, name):
        async with slots:
            return await context.step("ask", lambda: pipeline.effect(name))

    async def flow(context):
        slots = asyncio.Semaphore(1)
        return await asyncio.gather(*(branch(context, slots, name) for name in names))

    pipeline.failures["b"] = 1
    pipeline.start(flow)
    names[:] = "dcba"
    pipeline.finish()

    assert pipeline.result == ["d1", "c1", "b2", "a1"]


def test_identical_steps_in_threads_keep_their_results(pipeline):
    names = list("abc")

    def flow(context):
        def invoice(name):
            return name + context.step("number", pipeline.effect, "#")

        with ThreadPoolExecutor(1) as pool:
            invoices = sorted(pool.map(invoice, names))
        context.sleep(1)
        return invoices

    pipeline.start(flow)
    names.reverse()
    pipeline.run(1)

    assert pipeline.result == ["a#1", "b#2", "c#3"]


def test_a_timeout_stays_with_its_step_when_the_order_changes(pipeline):
    names = ["slow", "fast"]

    async def ask(name):
        return await pipeline.hang(name) if name == "slow" else pipeline.effect(name)

    async def flow(context):
        results = {}
        for name in names:
            with suppress(TimeoutError):
                async with asyncio.timeout(0.01 if name == "slow" else HOUR):
                    results[name] = await context.step("ask", ask, name)
        await context.sleep(HOUR)
        return results

    pipeline.start(flow)
    names.reverse()
    pipeline.run(HOUR)

    assert pipeline.result == {"fast": "fast1"}


def test_what_a_step_streamed_before_its_timeout_is_replayed(pipeline):
    async def flow(context):
        async def stream(chunks):
            chunks.append("partial")
            deadline.reschedule(0)
            await pipeline.hang("stream")

        received = []
        with suppress(TimeoutError):
            async with asyncio.timeout(HOUR) as deadline:
                await context.step("stream", stream, received)
        await context.sleep(HOUR)
        return received

    pipeline.start(flow)
    pipeline.run(HOUR)

    assert (pipeline.result, pipeline.effects) == (["partial"], ["stream"])


def test_steps_and_branches_may_change_the_same_value(pipeline):
    async def add(total):
        total["n"] += 1

    async def branch(context, total):
        await context.step("add", add, total)
        total["n"] += 100

    async def flow(context):
        total = {"n": 0}
        await asyncio.gather(*(branch(context, total) for _ in range(3)))
        await context.sleep(HOUR)
        return total

    pipeline.start(flow)
    pipeline.run(HOUR)

    assert pipeline.result == {"n": 303}


@pytest.mark.parametrize("module", ["helpers.mail", "agents.mail"])
def test_the_name_of_an_applications_package_does_not_decide_what_it_awaits(module, tmp_path):
    scope = {"__name__": module, "__file__": f"{tmp_path}/{module.replace('.', '/')}.py"}

    assert asyncio.run(classify_await(scope)) is Awaited.EXTERNAL


@pytest.mark.external
def test_the_agents_sdk_awaits_only_its_own_branches():
    scope = {"__name__": "agents.run", "__file__": find_spec("agents").origin}

    assert asyncio.run(classify_await(scope)) is Awaited.BRANCH


async def classify_await(scope):
    exec("async def wait(future): await future", scope)
    task = asyncio.create_task(scope["wait"](asyncio.Future()))
    await asyncio.sleep(0)
    return awaited_by(task, [task], lambda value: False)
