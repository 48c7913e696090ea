"""A step's `retries` also bound the tries that end with their worker."""

import pytest


@pytest.mark.parametrize("retries", [0, 1])
def test_an_interrupted_try_counts_until_an_operator_retries(pipeline, retries):
    async def charge():
        if len(pipeline.effects) <= retries:
            await pipeline.hang(f"charge {len(pipeline.effects)}")
        return pipeline.effect("charged")

    async def flow(context):
        return await context.options(retries=retries).step("charge", charge)

    pipeline.enqueue(flow)
    for number in range(retries + 1):
        pipeline.stop_worker_at(f"charge {number}")

    assert f"retries={retries} allows no further try" in pipeline.finish().last_error
    assert "charged" not in pipeline.effects
    pipeline.retry()
    assert pipeline.result == "charged1"
