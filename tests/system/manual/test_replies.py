"""The chats keep a reply that has reached the output limit, and a raw response has a recipe."""

import json
import re

import pytest
from openai import AsyncOpenAI, OpenAI

import tessera
from examples.offline_model import USAGE, Completions
from tessera.durable.costs import model_calls
from tessera.testing import World, run_task, temporary_store
from tessera.worker import Failed
from tests.system.manual.blocks import ROOT
from tests.system.manual.patterns import CHAT, RAW_RESPONSE

HALF_A_CALL = {
    "index": 0,
    "id": "c",
    "type": "function",
    "function": {"name": "Research", "arguments": '{"top'},
}


def script(model, *endings):
    """Make each reply "Once upon", with a last delta and a finish reason. Return the list of requests."""
    requests = []

    class Scripted(Completions):
        def do_POST(self):  # noqa: N802 - the base class's name
            delta, reason = endings[len(requests) % len(endings)]
            requests.append(json.loads(self.rfile.read(int(self.headers["Content-Length"]))))
            header = {"id": "c", "object": "chat.completion.chunk", "created": 1, "model": "gpt-4o"}
            self.send_response(200)
            self.end_headers()
            for chunk in (
                {"choices": [{"index": 0, "delta": {"role": "assistant", "content": "Once upon"}}]},
                {"choices": [{"index": 0, "delta": delta, "finish_reason": reason}]},
                {"choices": [], "usage": USAGE},
            ):
                self.wfile.write(f"data: {json.dumps(header | chunk)}\n\n".encode())

    model.RequestHandlerClass = Scripted
    return requests


def price(calls):
    return pytest.approx(calls * model_calls.list_price("gpt-4o", input_tokens=900, output_tokens=100))


@pytest.fixture
def example_chat(import_source):
    """A function that sends messages to the chat example, and returns the cost once it waits for more."""
    chat = import_source("conversation", (ROOT / "examples/chat/conversation.py").read_text()).chat

    def send(*messages):
        with temporary_store(World()) as store:
            with pytest.raises(AssertionError, match="waits for a message"):
                run_task(chat, [], send_messages=messages, check_replay="every_step", store=store)
            return store.costs().total_usd

    return send


@pytest.mark.parametrize("reason", ["length", "content_filter"])
def test_the_guide_keeps_a_truncated_reply(model, load, reason):
    requests, chat = script(model, ({}, reason)), load(CHAT)

    with temporary_store(World()) as store, chat.app.using(store):
        run = run_task(chat.options(task_id="chat"), send_messages=["a", "b", "bye"], store=store)
        events = [(event.type, event.data) for event in chat.handle("chat").stream()]

    assert events == [("chunk", "Once upon")] * 2
    assert (len(requests), run.cost_usd, run.unpriced_calls) == (2, price(2), 0)


@pytest.mark.parametrize("delta", [{}, {"tool_calls": [HALF_A_CALL]}])
def test_the_example_keeps_a_truncated_reply(model, example_chat, delta):
    requests = script(model, (delta, "length"))

    assert example_chat("a", "b") == price(2)
    assert [each["messages"][1:2] for each in requests] == [
        [],
        [{"role": "assistant", "content": "Once upon"}],
    ]


def test_the_example_reports_invalid_arguments_to_the_model(model, example_chat):
    requests = script(model, ({"tool_calls": [HALF_A_CALL]}, "tool_calls"), ({}, "stop"))

    assert example_chat("a") == price(2)
    assert "Invalid arguments" in requests[1]["messages"][-1]["content"]


@pytest.mark.parametrize("client", [OpenAI, AsyncOpenAI])
def test_the_error_for_a_raw_response_points_to_the_recipe(load, client):
    create = client().chat.completions.with_raw_response.create

    @tessera.App().task
    async def ask(context):
        await context.step("ask", create, model="gpt-4o", messages=[{"role": "user", "content": "Ann"}])

    with temporary_store(World()) as store:
        with pytest.raises(Failed, match=r"raw\.parse\(\)") as raised:
            run_task(ask, store=store)
        assert store.costs().unpriced == 1

    heading, page = re.search(r'See "(.+)" in (\S+\.md)', str(raised.value)).groups()
    assert f"## {heading}\n" in (ROOT / page).read_text(encoding="utf-8")
    assert run_task(load(RAW_RESPONSE)).cost_usd == price(1)
