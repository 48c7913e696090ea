"""Responses cost what genai-prices computes for them, or what their provider reports.

`recorded_usage.json` has the usage of real responses, each with its provider and API. They come from the test
data of https://github.com/pydantic/genai-prices (MIT License, copyright Pydantic Services Inc.), except for
xAI's, which is from a published log. The responses in this file are constructed.
"""

import json
from pathlib import Path
from types import SimpleNamespace

import agents
import pydantic_ai
import pytest
from anthropic.types.beta import BetaMessage
from genai_prices import extract_usage
from google.genai.interactions import Interaction
from google.genai.types import GenerateContentResponse
from langchain_core.messages import AIMessage
from openai import LengthFinishReasonError
from openai.types import CreateEmbeddingResponse
from openai.types.chat import ChatCompletion
from openai.types.responses import Response
from pydantic_ai.models.function import FunctionModel

from tessera import App, CodingAgent
from tessera.durable import record_cost
from tessera.durable.costs import model_calls
from tessera.durable.costs.model_calls import ModelCall, calls_in
from tessera.durable.pydantic_ai import TesseraDurability
from tessera.testing import run_task
from tessera.testing.functions import FakeAgents
from tests.frameworks.response_costs import CHAT, ON_BEDROCK, SONNET, cost_of, listed

ONE_HOUR = dict(
    input_tokens=5,
    output_tokens=9,
    cache_creation_input_tokens=100_000,
    cache_creation={"ephemeral_1h_input_tokens": 100_000},
)
REASONING = CHAT | {"completion_tokens_details": {"reasoning_tokens": 3_000}, "total_tokens": 4_100}
RESPONSES = json.loads(Path(__file__).with_name("recorded_usage.json").read_text()) | {
    "anthropic-one-hour": ["anthropic", "default", {"model": SONNET, "usage": ONE_HOUR}],
    "xai-reasoning": ["x-ai", "chat", {"model": "grok-4", "usage": REASONING}],
    "groq": ["groq", "default", {"model": "openai/gpt-oss-120b", "usage": CHAT, "x_groq": {}}],
}
RESOLD = RESPONSES.pop("openrouter-grok")[2]
REPORTED = {"openrouter-cost": 0.00219855, "openrouter-own-key": 0.0003253, "xai-cost": 0.08483935}
SDK_TYPES = {
    "anthropic": BetaMessage.construct,
    "google": GenerateContentResponse,
    "aws": dict,
    "responses": Response.construct,
    "embeddings": CreateEmbeddingResponse.construct,
}


@pytest.mark.parametrize("form", ["json", "sdk", "dump", "record_cost"])
@pytest.mark.parametrize("name", RESPONSES)
def test_a_response_costs_what_the_library_computes(name, form):
    provider, flavor, body = RESPONSES[name]
    named = {"model": ON_BEDROCK} if provider == "aws" else {}
    sdk = (SDK_TYPES.get(provider) or SDK_TYPES.get(flavor, ChatCompletion.construct))(**body)
    iterations = [each for each in body.get("usage", {}).get("iterations", []) if each["type"] != "message"]
    parts = [
        body | named,
        *({"model": each.get("model", body["model"]), "usage": each} for each in iterations),
    ]

    def ask():
        if form == "record_cost":
            return record_cost(sdk, **named)
        if named:
            record_cost(sdk, **named)
            return sdk
        return {"json": body, "sdk": sdk, "dump": sdk.model_dump()}[form]

    cost = cost_of(ask)

    if name in REPORTED:
        usd, tokens = REPORTED[name], body["usage"]["total_tokens"]
    else:
        calls = [extract_usage(each, provider_id=provider, api_flavor=flavor) for each in parts]
        usd = sum(float(each.calc_price().total_price) for each in calls)
        tokens = sum(each.usage.input_tokens + each.usage.output_tokens for each in calls)
    assert (cost.usd, cost.tokens, cost.unpriced_models) == (pytest.approx(usd), tokens, [])


def test_a_reseller_includes_reasoning_in_the_output():
    expected = listed("grok-4", input_tokens=687, cache_read_tokens=682, output_tokens=240)

    assert cost_of(lambda: RESOLD | {"id": "gen-1", "provider": "xAI"}).usd == expected


def test_gemini_interactions():
    usage = dict(total_input_tokens=100, total_output_tokens=1_300, total_thought_tokens=50)
    usage["output_tokens_by_modality"] = [{"modality": "image", "tokens": 1_290}]
    body = dict(id="i", status="completed", model="gemini-2.5-flash-image", usage=usage)
    expected = listed(body["model"], input_tokens=100, output_tokens=1_350, output_image_tokens=1_290)

    assert cost_of(lambda: body).usd == expected
    assert cost_of(lambda: Interaction(**body)).usd == expected


def test_langchain():
    usage = dict(input_tokens=1_000, output_tokens=0, total_tokens=1_000)
    usage["input_token_details"] = {"cache_read": 600, "ephemeral_1h_input_tokens": 300}
    message = AIMessage("", usage_metadata=usage, response_metadata={"model_name": SONNET})
    cached = dict(cache_read_tokens=600, cache_write_tokens=300, cache_write_1h_tokens=300)

    assert cost_of(lambda: message).usd == listed(SONNET, input_tokens=1_000, **cached)


def test_calls_of_the_agents_sdk_do_not_add_up_to_a_long_context():
    details = {"cached_tokens": 47_500, "cache_write_tokens": 0}
    usage = agents.Usage(requests=1, input_tokens=50_000, total_tokens=50_000, input_tokens_details=details)
    responses, total = [agents.ModelResponse([], usage, None)] * 10, agents.Usage()
    for _ in responses:
        total.add(usage)
    model = "gemini-2.5-pro"
    expected = listed(model, times=10, input_tokens=50_000, cache_read_tokens=47_500)

    assert cost_of(lambda: [record_cost(each, model=model) for each in responses]).usd == expected
    assert cost_of(lambda: record_cost(total, model=model)).usd == expected
    assert cost_of(lambda: record_cost(model=model) or {"raw_responses": responses}).usd == expected


def test_a_run_of_pydantic_ai():
    counts = dict(input_tokens=1_000, cache_read_tokens=900, output_tokens=10)
    response = pydantic_ai.ModelResponse(
        [pydantic_ai.TextPart("Hi")], usage=pydantic_ai.RequestUsage(**counts)
    )
    agent = pydantic_ai.Agent(FunctionModel(lambda *_: response, model_name=SONNET))

    async def ask():
        record_cost(await agent.run("Hello"))

    assert cost_of(ask).usd == listed(SONNET, **counts)


def test_a_truncated_response():
    error = LengthFinishReasonError(completion=ChatCompletion.construct(model="gpt-4o", usage=CHAT))

    assert calls_in(error) == [ModelCall("gpt-4o", 1_000, 100, 0.0035)]


def test_a_service_tier_has_its_own_price():
    flex, default = (
        calls_in({"model": "gpt-5", "usage": CHAT, "service_tier": tier})[0] for tier in ("flex", "default")
    )

    assert flex.cost_usd == default.cost_usd / 2


def test_a_provider_is_not_guessed():
    model = "qwen/qwen3-32b"
    body, expected = (
        {"model": model, "usage": CHAT},
        listed(model, "groq", input_tokens=1_000, output_tokens=100),
    )

    assert cost_of(lambda: body).unpriced_models == [model]
    assert cost_of(lambda: record_cost(body, provider="groq")).usd == expected
    assert cost_of(lambda: record_cost(provider="groq") or body).usd == expected
    assert model_calls.list_price(f"groq/{model}", input_tokens=1_000, output_tokens=100) == expected
    assert model_calls.list_price("deepseek/deepseek-r1:free", input_tokens=1_000) == 0


def test_usage_without_a_model_counts_its_tokens():
    cost = cost_of(lambda: record_cost(SimpleNamespace(**CHAT)))

    assert (cost.tokens, cost.unpriced_models) == (1_100, ["unknown"])


@pytest.mark.parametrize("usage", [None, {"units": 3}, {"prompt_tokens": -1}, {"prompt_tokens": 0}])
def test_unreadable_usage_is_an_unknown_cost(usage):
    body = {"object": "chat.completion", "model": "gpt-4o", "usage": usage}

    assert cost_of(lambda: body).unpriced_models == ["gpt-4o"]


@pytest.mark.parametrize(
    "value",
    [
        CHAT,
        {"usage": {"cpu": 3, "cost": 5}},
        {"model": "Roadster", "usage": "daily"},
        {"type": "message", "model": "gpt-4o"},
        {"object": "response", "model": "gpt-4o", "status": "queued"},
        KeyError("usage"),
    ],
)
def test_other_values_are_not_calls(value):
    assert calls_in(value) == []


@pytest.mark.parametrize(
    ("reports", "usd"),
    [
        ([{"model": "gpt-4o", "output_tokens": 100_000}, {"usd": 3}], 3),
        ([{"usd": 3}, {"model": "gpt-4o", "output_tokens": 100_000}], 3),
        ([{"output_tokens": 100_000}, {"model": "gpt-4o"}], 1),
        ([{"usd": 3, "model": "search"}, {"model": "gpt-4o", "output_tokens": 100_000}], 4),
    ],
)
def test_a_call_may_be_reported_in_parts(reports, usd):
    cost = cost_of(lambda: [record_cost(**each) for each in reports])

    assert (cost.usd, cost.unpriced_models) == (usd, [])


def test_a_wrapped_error_carries_its_response():
    error = ValueError("no summary")
    error.__cause__ = LengthFinishReasonError(completion=ChatCompletion.construct(model="gpt-4o", usage=CHAT))

    assert calls_in(error) == calls_in(error.__cause__)


@pytest.mark.filterwarnings("ignore:The .exclude. attribute")
def test_a_durable_agent_inside_a_step_is_charged_once():
    counts = dict(input_tokens=1_000, cache_read_tokens=900, output_tokens=10)
    response = pydantic_ai.ModelResponse(
        [pydantic_ai.TextPart("Hi")], usage=pydantic_ai.RequestUsage(**counts)
    )
    model = FunctionModel(lambda *_: response, model_name=SONNET)
    agent = pydantic_ai.Agent(model, name="greeter", capabilities=[TesseraDurability()])

    @App(queue="chats").task
    async def chat(context):
        await context.step("greet", agent.run, "Hello")
        await context.step("other", record_cost, input_tokens=1)

    run = run_task(chat)

    assert (run.cost_usd, run.unpriced_calls) == (listed(SONNET, **counts), 1)


def test_the_work_of_an_agent_counts_its_unpriced_calls(monkeypatch):
    run_agent = FakeAgents._run
    monkeypatch.setattr(FakeAgents, "_run", lambda *arguments: run_agent(*arguments) | {"unpriced": 2})

    @App(queue="fixes").task
    async def fix(context):
        return (await CodingAgent("agents").run("Fix it")).unpriced_calls

    assert run_task(fix, fake_agent=lambda prompt: "Done").result == 2
