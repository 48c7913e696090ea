"""A handle reports what its workflow waits for, and a spent budget holds back only what it should."""

import asyncio
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

import pytest

import tessera
from tessera.core.paging import all_pages
from tessera.durable import record_cost
from tessera.errors import NotFound
from tests.support.simulation.cluster import sleep


def reasons(handle):
    return [(each.reason, each.name) for each in handle.waits()]


@pytest.mark.parametrize("is_retried", [False, True])
def test_a_handle_answers_its_descendants_only_on_request(pipeline, is_retried):
    @pipeline.child
    async def level(context, depth: int) -> bool:
        return await (context.call(level, depth - 1) if depth else context.approval("Publish?"))

    async def flow(context):
        return await context.call(level, 2)

    pipeline.start(flow)
    handle, other = pipeline.handle, pipeline.app.tasks["flow"].enqueue()
    if is_retried:
        handle.cancel()
        pipeline.store.requeue_tasks([handle.task_id])
    pipeline.run()

    (wait,) = asyncio.run(handle.waits_async())
    assert (wait.reason, wait.kind, wait.question.question) == ("question", "level", "Publish?")
    assert (handle.questions(), handle.questions(children=True)) == ([], [wait.question])
    question_id = wait.question.question_id
    for stranger, children in ((handle, False), (other, True)):
        with pytest.raises(NotFound):
            stranger.answer(question_id, True, children=children)
    for _ in range(2):
        asyncio.run(handle.answer_async(question_id, True, children=True))
    pipeline.run()
    assert (pipeline.result, handle.waits()) == (True, [])


def test_timers_messages_and_retries(pipeline):
    @pipeline.child
    async def part(context, number: int):
        if number == 2:
            raise ConnectionError
        await (context.receive(str, mailbox="chat") if number else context.sleep(60))

    async def flow(context):
        await context.map(part, range(3))

    pipeline.enqueue(flow)
    handle = pipeline.handle
    assert reasons(handle) == [("queue", "default")]
    pipeline.run()

    assert reasons(handle) == [("timer", None), ("message", "chat"), ("retry", None)]
    assert [bool(each.until) for each in handle.waits()] == [True, False, True]
    pages = all_pages(pipeline.store.workflow_waits, handle.task_id, limit=1)
    assert [each for page in pages for each in page.waits] == handle.waits()


def test_limits_are_reported_until_the_step_gives_up(cluster):
    app = tessera.App(cluster.store)
    limit = app.limit("llm", per_minute=1)

    @app.task
    async def flow(context):
        with suppress(TimeoutError):
            async with asyncio.timeout(10):
                for _ in range(2):
                    await context.options(uses=limit).step("ask", asyncio.sleep, 0)
        await context.step("fall back", asyncio.sleep, 10)

    handles = [flow.enqueue() for _ in range(2)]
    with app.background():
        cluster.sleep(5)
        assert {each.state() for each in handles} == {"leased", "ready"}
        assert [reasons(each) for each in handles] == [[("limit", "llm")]] * 2
        (in_place,) = (each for each in handles if each.state() == "leased")
        cluster.sleep(10)
        assert reasons(in_place) == []


@pytest.mark.parametrize("label", [None, "tenant=a"])
def test_a_budget_is_allowed_only_explicitly(pipeline, label):
    async def flow(context):
        await context.step("ask", record_cost, 2)
        await context.step("save", pipeline.effect, "save")

    pipeline.store.define_budget("tenant", usd=1 if label else 100)
    task = pipeline.deploy(flow, budget_usd=100 if label else 1)
    other, _, handle = (task.options(labels={"tenant": name}).enqueue() for name in "baa")
    pipeline.handle = handle
    pipeline.run()

    assert (reasons(handle), handle.questions(children=True)) == ([("budget", label)], [])
    question_id = handle.waits()[0].question.question_id
    with pytest.raises(NotFound):
        handle.answer(question_id, "allow", children=True)
    with pytest.raises(NotFound):
        other.allow_budget(question_id)
    for _ in range(2):
        asyncio.run(handle.allow_budget_async(question_id))
    assert reasons(handle) == [("queue", "default")]


@pytest.mark.costly
@pytest.mark.parametrize("uses", [[], "disk"], ids=str)
@pytest.mark.parametrize("in_threads", [False, True])
def test_every_paid_result_is_saved(simulated_pipeline, uses, in_threads):
    pipeline = simulated_pipeline

    def ask(seconds):
        sleep(seconds)
        record_cost(2)

    def steps(context, number):
        yield context.step("ask", ask, 2 * number)
        yield context.options(ignore_budget=True, uses=uses).step("save", pipeline.effect, f"save{number}")
        yield context.step("more", pipeline.effect, f"more{number}")

    async def branch(context, number):
        for step in steps(context, number):
            await step

    async def gathered(context):
        await asyncio.gather(*(branch(context, number) for number in (1, 2, 3)))

    def pooled(context):
        with ThreadPoolExecutor() as pool:
            list(pool.map(lambda number: list(steps(context, number)), (1, 2, 3)))

    assert pipeline.start(pooled if in_threads else gathered, budget_usd=1).wait_reason == "budget"
    assert pipeline.effects == ["save1", "save2", "save3"]


def test_a_new_task_of_a_spent_label_waits_before_its_first_step(pipeline):
    async def flow(context, usd: float):
        await context.options(ignore_budget=True).step("export", record_cost, usd)

    pipeline.store.define_budget("tenant", usd=1)
    task = pipeline.deploy(flow).options(labels={"tenant": "a"})
    for usd, wait_reason in ((2, None), (0, "budget")):
        pipeline.handle = task.enqueue(usd)
        assert pipeline.run().wait_reason == wait_reason
    assert len(pipeline.questions) == 1
