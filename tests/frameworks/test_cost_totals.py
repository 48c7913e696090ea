"""A total is right or marked as incomplete: hosted tools, nested and repeated responses, batches."""

import asyncio
from copy import deepcopy
from dataclasses import dataclass

import agents
import pydantic_ai
import pytest
from anthropic.types import Message
from anthropic.types.messages import MessageBatchIndividualResponse
from google.genai.interactions import Interaction
from google.genai.types import BatchJob, GenerateContentResponse
from langchain_core.messages import AIMessage, HumanMessage
from openai.types import Completion, CreateEmbeddingResponse, ImagesResponse
from openai.types.audio import Transcription
from openai.types.chat import ChatCompletion
from openai.types.responses import Response
from pydantic import TypeAdapter

from tessera import App
from tessera.durable import record_cost
from tessera.durable.costs.model_calls import calls_in
from tessera.durable.costs.responses import responses_in
from tessera.testing import run_task
from tests.frameworks.response_costs import CHAT, SONNET, cost_of, listed

TOKENS = {"input_tokens": 1_000, "output_tokens": 100}
USD = 0.0035  # for those tokens of gpt-4o
FLASH = "gemini-3-flash-preview"
SEARCH = {"type": "web_search_call", "id": "s", "status": "completed", "action": {"type": "search"}}
QUERIES = {"webSearchQueries": ["a", "b", "", "a"]}


@dataclass
class Answer:
    response: ChatCompletion


def chat(number=0, **fields):
    header = {"id": f"chat-{number}", "object": "chat.completion", "model": "gpt-4o", "choices": []}
    return ChatCompletion.construct(**header | fields, usage=CHAT)


def response(*output, **fields):
    header = {"id": "resp", "object": "response", "model": "gpt-4o", "status": "completed", "created_at": 1}
    usage = TOKENS | {"input_tokens_details": {"cached_tokens": 0}}
    return Response.construct(**header | fields, output=list(output), usage=usage)


def gemini(grounding=None, model=FLASH, output_tokens=100):
    usage = {"promptTokenCount": 1_000, "candidatesTokenCount": output_tokens}
    candidates = [{"groundingMetadata": grounding}]
    return GenerateContentResponse(
        responseId="g", modelVersion=model, usageMetadata=usage, candidates=candidates
    )


def interaction(tool):
    counts = [{"type": tool, "count": 3}]
    usage = {"total_input_tokens": 1_000, "total_output_tokens": 100, "grounding_tool_count": counts}
    return Interaction(id="i", status="completed", model=FLASH, usage=usage)


def claude(tool=None, **usage):
    content = [{"type": "server_tool_use", "id": "t", "name": tool, "input": {}}] if tool else []
    return Message(
        id="m", type="message", role="assistant", model=SONNET, content=content, usage=TOKENS | usage
    )


def message(number, content="", **metadata):
    usage = TOKENS | {"total_tokens": 1_100}
    metadata["model_name"] = "gpt-4o"
    return AIMessage(content, id=f"m{number}", usage_metadata=usage, response_metadata=metadata)


def total(function, check_replay="every_step"):
    """Return what a task function costs, in calls of gpt-4o, and the number of its unpriced calls."""
    run = run_task(App().task(function, name="flow"), check_replay=check_replay)
    return round(run.cost_usd / USD, 6), run.unpriced_calls


HOSTED = {
    "searches": (response(*[SEARCH] * 20, SEARCH | {"action": {"type": "open_page"}}), 0.2),
    "reported searches": (response(SEARCH, tool_usage={"web_search": {"num_requests": 3}}), 0.03),
    "file search": (response({"type": "file_search_call"}), 0.0025),
    "own tools": (response({"type": "function_call", "name": "web_search"}, {"type": "shell_call"}), 0),
    "interpreter": (response({"type": "code_interpreter_call"}), None),
    "image": (response({"type": "image_generation_call"}), None),
    "shell": (
        response({"type": "shell_call", "environment": {"type": "container_reference", "container_id": "c"}}),
        None,
    ),
    "preview": (response(SEARCH, tools=[{"type": "web_search_preview"}]), None),
    "search model": (chat(model="gpt-4o-search-preview"), None),
    "per query": (gemini(QUERIES), 0.028),
    "per prompt": (gemini(QUERIES, "gemini-2.5-flash"), 0.035),
    "not grounded": (gemini({}), 0),
    "maps": (gemini({"groundingChunks": [{"maps": {"title": "Oslo"}}]}), None),
    "interaction": (interaction("google_search"), 0.042),
    "interaction with maps": (interaction("google_maps"), None),
    "claude": (
        claude("web_search", server_tool_use={"web_search_requests": 1, "web_fetch_requests": 0}),
        0.01,
    ),
    "claude's container": (claude("code_execution"), None),
    "langchain": (message(0, [SEARCH]), 0.01),
}


@pytest.mark.parametrize("name", HOSTED)
def test_a_hosted_tool_is_charged_or_unpriced(name):
    sdk, fee = HOSTED[name]
    model = getattr(sdk, "model", None) or getattr(sdk, "model_version", "gpt-4o")

    for step in (lambda: sdk, lambda: sdk.model_dump(by_alias=True), lambda: record_cost(sdk) or [sdk]):
        cost = cost_of(step)
        assert cost.usd - (fee or 0) == listed(model, **TOKENS)
        assert (cost.tokens, len(cost.unpriced_models)) == (1_100, int(fee is None))


def test_searches_count_however_the_tokens_are_reported():
    searched = response(SEARCH)
    of_agents = agents.ModelResponse(searched.output, agents.Usage(**TOKENS), "r")
    of_pydantic_ai = pydantic_ai.ModelResponse(
        [pydantic_ai.NativeToolCallPart("web_search")],
        usage=pydantic_ai.RequestUsage(**TOKENS),
        model_name="gpt-4o",
    )

    for step in (
        lambda: record_cost(of_agents, model="gpt-4o"),
        lambda: record_cost(of_pydantic_ai),
        lambda: record_cost(**TOKENS) or searched,
        lambda: record_cost(searched.usage, model="gpt-4o") or searched,
        lambda: record_cost(USD + 0.01) or searched,
    ):
        assert cost_of(step).usd == pytest.approx(USD + 0.01)


TWO_CALLS = {
    "list": lambda a, b: [a, b],
    "tuple": lambda a, b: ("text", 1, a, b),
    "deep": lambda a, b: {"pages": [{"reply": a.model_dump()}], "answer": Answer(b)},
    "repeated": lambda a, b: {"best": a, "all": [a, b], "json": b.model_dump()},
    "one recorded": lambda a, b: record_cost(a) or [a, b],
    "list recorded": lambda a, b: record_cost([a, b]) or [a, b],
    "usage recorded": lambda a, b: record_cost(a.usage, model="gpt-4o") or [a, b],
    "dollars recorded": lambda a, b: record_cost(2 * USD) or [a, b],
    "same id": lambda a, b: [a, deepcopy(a)],
    "no id": lambda a, b: [chat(id=None).model_dump() for _ in range(2)],
    "langchain": lambda a, b: [message(1), message(2)],
}


@pytest.mark.parametrize("name", TWO_CALLS)
def test_nested_responses_are_charged_once(name):
    def ask():
        return TWO_CALLS[name](chat(1), chat(2))

    def flow(context):
        replies = context.step("outer", lambda: {"inner": context.step("inner", ask)})
        context.step("argument", lambda value: [value], replies)
        context.step("captured", lambda: replies)
        context.step("copied", deepcopy, replies)

    assert total(flow) == (2, 0)


SUMMED = TOKENS | {"total_tokens": 1_100}
BEDROCK = {"usage": {"inputTokens": 1_000, "outputTokens": 100}}
ENVELOPES = {
    "chat": chat(),
    "completion": Completion.construct(object="text_completion", choices=[], usage=CHAT),
    "response": response(),
    "embedding": CreateEmbeddingResponse.construct(object="list", data=[], usage={"prompt_tokens": 5}),
    "image": ImagesResponse.construct(created=1, data=[], usage=SUMMED),
    "transcription": Transcription(text="", usage=SUMMED | {"type": "tokens"}),
    "claude": claude(),
    "gemini": gemini(),
    "blocked prompt": gemini().model_copy(update={"candidates": None}),
    "interaction": interaction("google_search"),
    "bedrock": BEDROCK | {"output": {"message": {"content": []}}, "stopReason": "end_turn"},
    "bedrock's stream": BEDROCK | {"metrics": {"latencyMs": 5}},
    "cohere": {"id": "c", "finish_reason": "COMPLETE", "message": {}, "usage": {"billed_units": TOKENS}},
    "langchain": message(1),
    "pydantic ai": pydantic_ai.ModelResponse([], usage=pydantic_ai.RequestUsage(**TOKENS)),
    "agents": agents.ModelResponse([], agents.Usage(**TOKENS), None),
}


@pytest.mark.parametrize("name", ENVELOPES)
def test_a_nested_response_is_recognised_in_every_form(name):
    sdk = ENVELOPES[name]
    dump = TypeAdapter(type(sdk)).dump_python

    for form in (sdk, dump(sdk), dump(sdk, mode="json", by_alias=True, exclude_none=True)):
        (found,) = responses_in({"replies": [form]})
        assert not found.is_doubtful
        assert found.calls[0].tokens == calls_in(sdk)[0].tokens != (0, 0)


def test_a_response_of_another_task_is_passed_on_for_free():
    def extend(state):
        state["replies"].append(chat(2))
        return state

    def flow(context):
        state = {"replies": [chat(1)]}
        context.step("pick", lambda: state["replies"][0])
        context.step("dump", lambda: [each.model_dump() for each in state["replies"]])
        context.step("copy", deepcopy, state["replies"][0])
        context.step("dump one", state["replies"][0].model_dump)
        context.step("cache", lambda: record_cost(0) or [chat(3), chat(4)])
        context.step("extend", extend, state)

    assert total(flow) == (1, 0)


def test_a_list_that_is_recorded_afterwards_is_charged_once():
    def flow(context):
        first, second = context.step("ask", lambda: [chat(1), chat(2)])
        record_cost(first)
        context.step("record", record_cost, second)

    assert total(flow) == (2, 0)


def test_a_conversation_may_hold_old_replies():
    def conversation():
        return [HumanMessage("a"), message(1), HumanMessage("b"), message(2)]

    def known(context):
        context.step("ask", lambda: [message(1), message(2)])
        context.step("load", conversation)

    assert total(known) == (2, 0)
    assert total(lambda context: len(context.step("load", conversation))) == (0, 1)
    assert total(
        lambda context: len(context.step("ask", lambda: record_cost(message(2)) or conversation()))
    ) == (1, 0)


def test_the_chunks_of_a_stream_are_one_call():
    assert cost_of(lambda: [gemini(output_tokens=n) for n in (10, 50, 100)]).usd == listed(FLASH, **TOKENS)


@pytest.mark.parametrize("check_replay", [True, "every_step"])
def test_a_retrieved_response_is_charged_once(check_replay):
    failures = [OSError()]

    def fail_once():
        record_cost(response())
        if failures:
            raise failures.pop()

    async def flow(context):
        await context.step("poll", fail_once)
        await context.step("retrieve", lambda: response().model_dump())
        await asyncio.gather(*(context.step("other", response, id="other") for _ in range(2)))

    assert total(flow, check_replay) == (2, 0)


def test_identical_chat_completions_are_separate_calls():
    assert total(lambda context: [context.step("ask", chat).id for _ in range(3)]) == (3, 0)


def test_a_local_model_has_no_hosted_price():
    usage = pydantic_ai.RequestUsage(**TOKENS)
    for reply in (
        *(chat(model=name) for name in ("deepseek-r1:8b", "ollama/deepseek-r1", "deepseek-r1-q4.gguf")),
        *(chat(system_fingerprint=each) for each in ("fp_ollama", "b6700-3df2244d")),
        message(0, model_provider="ollama"),
        pydantic_ai.ModelResponse([], usage=usage, model_name="deepseek-r1:8b"),
    ):
        cost = cost_of(lambda reply=reply: record_cost(reply))
        assert (cost.usd, cost.tokens, len(cost.unpriced_models)) == (0, 1_100, 1)

    assert cost_of(lambda: record_cost(chat(), provider="local")).unpriced_models == ["gpt-4o"]
    free = cost_of(lambda: record_cost(0) or chat(model="deepseek-r1:8b"))
    assert (free.usd, free.tokens, free.unpriced_models) == (0, 1_100, [])


def test_a_batch_has_its_own_price():
    def line(model):
        return {"custom_id": "1", "response": {"status_code": 200, "body": chat(model=model).model_dump()}}

    def usd(make):
        return cost_of(make).usd

    result = {"type": "succeeded", "message": claude()}
    halves = {model: listed(model, times=0.5, **TOKENS) for model in (SONNET, FLASH, "gpt-4o")}

    assert usd(lambda: [line("gpt-4o")]) == usd(lambda: record_cost(line("gpt-4o"))) == halves["gpt-4o"]
    assert usd(lambda: claude(service_tier="batch")) == halves[SONNET]
    assert usd(lambda: [MessageBatchIndividualResponse(custom_id="1", result=result)]) == halves[SONNET]
    assert (
        usd(lambda: BatchJob(model=FLASH, dest={"inlined_responses": [{"response": gemini()}]}))
        == halves[FLASH]
    )
    assert usd(lambda: {"key": "1", "response": gemini().model_dump(by_alias=True)}) == halves[FLASH]
    assert cost_of(lambda: line("deepseek-chat")).unpriced_models == ["deepseek-chat"]
