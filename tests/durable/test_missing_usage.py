"""A streamed call reports no usage by default, which must not bypass a budget silently."""

import pytest

from tessera.durable import record_cost
from tessera.durable.costs import usage


@pytest.mark.parametrize("is_reported", [False, True])
def test_a_completion_without_usage_is_logged_once_unless_its_cost_is_reported(pipeline, caplog, is_reported):
    def ask():
        if is_reported:
            record_cost(0.1)
        return {"object": "chat.completion", "model": "gpt-4o", "usage": None}

    def flow(context):
        for name in "ab":
            context.step(name, ask)

    usage.warn_once.cache_clear()

    assert pipeline.start(flow, budget_usd=1).state == ("done" if is_reported else "waiting")
    assert caplog.text.count("include_usage") == (0 if is_reported else 1)
