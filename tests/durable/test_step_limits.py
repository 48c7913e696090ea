"""A provider's limits count steps."""

import asyncio

import pytest

from tessera.durable import record_cost


@pytest.mark.parametrize("outcome", ["returns", "fails", "is cancelled"])
def test_concurrent_requests(simulated_pipeline, outcome):
    pipeline, running, counts = simulated_pipeline, set(), []

    async def ask(number):
        running.add(number)
        counts.append(len(running))
        try:
            await asyncio.sleep(60 if outcome == "is cancelled" else 0.03)
            if outcome == "fails":
                raise ValueError(number)
        finally:
            running.remove(number)

    async def flow(context):
        calls = context.options(uses="llm", timeout=0.03 if outcome == "is cancelled" else None)
        await asyncio.gather(*(calls.step("ask", ask, number) for number in range(7)), return_exceptions=True)

    pipeline.store.define_shared_limit("llm", at_once=2)

    assert pipeline.start(flow).state == "done"
    assert (len(counts), max(counts)) == (7, 2)


@pytest.mark.parametrize("limit", [{"per_minute": 3}, {"tokens_per_minute": 3_500}], ids=str)
def test_calls_wait_for_the_next_minute(pipeline, limit):
    minute, minutes = 0, []

    def ask(_):
        minutes.append(minute)
        record_cost(input_tokens=1_000)

    async def clock():
        nonlocal minute
        while len(minutes) < 7:
            while len(minutes) < min(3 * (minute + 1), 7):
                await asyncio.sleep(0.01)
            await asyncio.sleep(0.2)
            minute += 1
            pipeline.world.pass_seconds(61)

    async def flow(context):
        calls = context.options(uses=llm)
        await asyncio.gather(context.step("clock", clock), *(calls.step("ask", ask, n) for n in range(7)))

    task = pipeline.deploy(flow)
    llm = pipeline.app.limit("llm", **limit)
    pipeline.handle = task.enqueue()

    assert pipeline.run().state == "done"
    assert minutes == [0, 0, 0, 1, 1, 1, 2]
