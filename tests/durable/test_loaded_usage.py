"""Usage inside a step's result has a price only in a provider's envelope. Otherwise only its tokens count."""

from copy import deepcopy
from dataclasses import dataclass

import pytest
from pydantic_ai.usage import RequestUsage

from tessera.durable import record_cost

USD = 0.0035  # for one row


@dataclass
class Bill:
    model: str
    usage: dict


def row(**fields):
    return {"model": "gpt-4o", "usage": {"prompt_tokens": 1_000, "completion_tokens": 100}} | fields


def completion():
    return row(id="chat-1", object="chat.completion")


def outcome(pipeline, function, **budget):
    """Run a step and pass its result on. Return the number of charged rows, and the unpriced models."""

    def flow(context):
        rows = context.step("outer", lambda: context.step("load", function))
        context.sleep(60)
        context.step("copy", deepcopy, rows)

    pipeline.start(flow, **budget)
    task = pipeline.run(120)
    cost = pipeline.handle.cost()
    assert (task.state, pipeline.doubts) == ("done", [])
    return round(cost.usd / USD, 6), cost.unpriced_models


LOADED = {
    "rows": lambda: [row(customer=name) for name in "abc"],
    "deep": lambda: {"pages": ({"acme": row()},)},
    "dataclass": lambda: [Bill(**row())],
    "own tags": lambda: [row(id="1", type="invoice"), row(id="2", object="usage_record")],
    "request log": lambda: [row(id="chatcmpl-1", response_id="r", status="completed", created=1)],
    "message log": lambda: [row(id="msg_1", role="assistant", content=["Hi"])],
    "reply log": lambda: [row(id="chatcmpl-1", choices=["Hi"])],
    "chat log": lambda: [row(id=1, type="message", role="assistant", content="Hi")],
    "quiz": lambda: [row(id="1", choices=["a", {"text": "b"}], candidates=["a"], output=["a"])],
    "no model": lambda: [{"usage": {"inputTokens": 5, "outputTokens": 5}}],
    "gemini's counts": lambda: [{"model": "gemini-2.5-pro", "usage_metadata": {"prompt_token_count": 5}}],
}


@pytest.mark.parametrize("name", LOADED)
def test_loaded_data_costs_no_dollars(pipeline, name):
    charged, unpriced = outcome(pipeline, LOADED[name], budget_usd=0.1)

    assert (charged, len(unpriced)) == (0, 1)


@pytest.mark.parametrize("budget", [{"budget_usd": 0.002}, {"budget_tokens": 5_000}])
def test_a_steps_own_usage_records_count_once_against_the_tokens(pipeline, budget):
    def flow(context):
        for number in range(6):
            rows = context.step("outer", lambda number=number: context.step("ask", ask, number))
            context.step("copy", deepcopy, rows)

    def ask(number):
        return [row(id=f"a{number}", text="Hi"), row(id=f"b{number}", text="Hi")]

    assert pipeline.start(flow, **budget).wait_reason == "budget"
    assert pipeline.handle.cost().tokens == 3 * 2_200


def test_the_replies_in_a_conversation_count_against_the_token_ceiling(pipeline):
    def flow(context):
        for number in range(6):
            context.step(
                "chat", lambda number=number: [{"type": "human"}, completion() | {"id": str(number)}]
            )

    assert pipeline.start(flow, budget_usd=0.001).wait_reason == "budget"
    assert pipeline.handle.cost().tokens == 3 * 1_100


def wrapped():
    return [row(id="chat-1", raw=completion())]


CERTAIN = {
    "whole result": (lambda: row(id="1"), 1),
    "envelope": (lambda: [completion()], 1),
    "only choices": (lambda: [row(choices=[{"message": {"content": "Hi"}}])], 1),
    "declared free": (lambda: record_cost(0) or [row(), completion()], 0),
    "recorded": (lambda: record_cost([row(), row()]) or [row(), row()], 2),
    "named model": (lambda: record_cost(model="gpt-4o") or [row()], 1),
    "an SDK's usage": (lambda: [row(usage=RequestUsage(input_tokens=1_000, output_tokens=100))], 1),
    "summary": (lambda: record_cost(completion()) or [row()], 1),
    "wrapper": (wrapped, 1),
    "recorded wrapper": (lambda: record_cost(wrapped()) or wrapped(), 1),
    "recorded content": (lambda: record_cost(completion()) or wrapped(), 1),
    "no tokens": (lambda: [{"model": "Roadster", "usage": {"miles": 5}}], 0),
}


@pytest.mark.costly
@pytest.mark.parametrize("name", CERTAIN)
def test_usage_that_is_accounted_for_is_not_counted_again(pipeline, name):
    function, charged = CERTAIN[name]

    assert outcome(pipeline, function) == (charged, [])


GEMINI = {"modelVersion": "gemini-2.5-pro", "usageMetadata": {"promptTokenCount": 1_000}}
CLAUDE = {"model": "claude-sonnet-4-5", "usage": {"input_tokens": 1_000, "output_tokens": 100}}
BLOCKED = {"blockReason": "SAFETY"}
INCOMPLETE = {
    "blocked prompt": GEMINI | {"promptFeedback": BLOCKED},
    "blocked prompt's dump": {
        "model_version": "gemini-2.5-pro",
        "usage_metadata": {"prompt_token_count": 1_000},
        "prompt_feedback": BLOCKED,
        "candidates": None,
    },
    "last chunk": row(id="chatcmpl-1", choices=[]),
    "message without a type": CLAUDE | {"id": "msg_1", "content": [{"type": "text", "text": "Hi"}]},
}


@pytest.mark.parametrize("name", INCOMPLETE)
def test_a_providers_own_format_is_charged_inside_a_result(pipeline, name):
    charged, unpriced = outcome(pipeline, lambda: {"replies": [deepcopy(INCOMPLETE[name])]})

    assert charged > 0
    assert unpriced == []


def test_a_stream_that_repeats_its_usage_is_charged_once(pipeline):
    def stream():
        return [row(id="chatcmpl-1", choices=choices) for choices in ([{"delta": {"content": "Hi"}}], [])]

    assert outcome(pipeline, stream) == (1, [])


def test_only_the_response_among_rows_is_charged(pipeline):
    charged, unpriced = outcome(pipeline, lambda: [row(), completion(), row()])

    assert (charged, len(unpriced)) == (1, 1)


def test_the_question_of_a_budget_names_the_remedy_for_saved_responses(pipeline):
    def flow(context):
        context.step("count", len, context.step("load", lambda: [completion()]))

    pipeline.start(flow, budget_usd=0.001)

    assert "record_cost(0)" in pipeline.questions[0]
