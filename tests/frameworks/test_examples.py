"""The examples for the OpenAI Agents SDK and LangGraph, with a kill in every model call and tool call."""

import pytest

from examples import langgraph_agent, openai_agents
from tests.frameworks.crashes import Crashes


@pytest.mark.parametrize("approved", [True, False])
@pytest.mark.parametrize("example", [openai_agents, langgraph_agent])
def test_only_the_interrupted_call_is_repeated(example, approved, tmp_path, monkeypatch):
    crashes, largest = Crashes(tmp_path, kills=approved), tmp_path / "largest"
    reply, fetch_order, pay_back = example.reply, example.fetch_order, example.pay_back
    log = Crashes(tmp_path, kills=approved).call  # a replay would notice the changing counts in `crashes`

    def logged_reply(messages):
        log(f"model {len(messages)}")
        largest.write_text(str(messages))
        return reply(messages)

    monkeypatch.setattr(example, "reply", logged_reply)
    monkeypatch.setattr(example, "fetch_order", lambda order: log("fetch") or fetch_order(order))
    monkeypatch.setattr(example, "pay_back", lambda order: log("pay") or pay_back(order))

    output, steps = crashes.finish(example.app, example.support, "Where is order 7?", answer=approved)

    calls = ["model 1", "fetch", "model 3", *["pay"] * approved, "model 5"]
    assert crashes.calls == [call for call in calls for _ in range(2 if approved else 1)]
    assert (len(steps), crashes.kills) == (len(calls), len(calls) if approved else 0)
    assert (output == "Order 7 is refunded.") is approved
    [question] = crashes.questions
    assert "refund" in question
    assert "7" in question
    assert largest.stat().st_size > 64 << 10
