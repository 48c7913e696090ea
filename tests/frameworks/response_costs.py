"""What Tessera charges for a model's response, and what the price list says."""

import pytest
from genai_prices import Usage, calc_price

from tessera.testing import World, temporary_store
from tests.durable.pipelines import Pipeline

SONNET, ON_BEDROCK = "claude-sonnet-4-5", "us.anthropic.claude-sonnet-4-5-20250929-v1:0"
CHAT = {"prompt_tokens": 1_000, "completion_tokens": 100}


def cost_of(step):
    world = World()
    with temporary_store(world) as store:

        def flow(context):
            context.step("ask", step)

        pipeline = Pipeline(store, world)
        task = pipeline.start(flow)
        assert task.state == "done", task.last_error
        return pipeline.handle.cost()


def listed(model, provider=None, times=1, **counts):
    return pytest.approx(times * float(calc_price(Usage(**counts), model, provider_id=provider).total_price))
