"""The manual's advice on retries, parsing and LangChain is true."""

import re
from types import SimpleNamespace
from unittest.mock import Mock

import pytest
from langchain_core.language_models import BaseChatModel
from langchain_core.messages import AIMessage
from langchain_core.outputs import ChatGeneration, ChatResult
from langgraph.graph import START, StateGraph
from pydantic import BaseModel

import tessera
from tessera.durable.options import StepOptions
from tessera.testing import run_task
from tests.system.manual.blocks import ROOT, block

TUTORIAL = "docs/tutorials/durable.md"


class Reply(BaseModel):
    text: str


class Model(BaseChatModel):
    @property
    def _llm_type(self):
        return "scripted"

    def bind_tools(self, tools, **options):
        return self

    def _generate(self, messages, stop=None, run_manager=None, **options):
        message = AIMessage(
            run_manager.metadata.get("langgraph_node", ""),
            tool_calls=[{"name": "Reply", "args": {"text": "Hi"}, "id": "call"}],
            usage_metadata={"input_tokens": 100, "output_tokens": 10, "total_tokens": 110},
            response_metadata={"model_name": "gpt-4o"},
        )
        return ChatResult(generations=[ChatGeneration(message=message)])


model = Model()


@pytest.fixture
def app():
    return tessera.App()


def test_a_step_gets_the_nodes_config_without_an_argument(app):
    @app.task
    async def flow(context, passes_config):
        async def node(state, config):
            arguments = ["Hello", config] if passes_config else ["Hello"]
            return {"node": (await context.step("model", model.ainvoke, *arguments)).content}

        return await StateGraph(dict).add_node(node).add_edge(START, "node").compile().ainvoke({})

    assert run_task(flow, False, check_replay="every_step").result == {"node": "node"}
    with pytest.raises(AssertionError, match="CodeChanged"):
        run_task(flow, True)


def test_structured_output_is_charged_with_include_raw(app):
    @app.task(budget_usd=1)
    def flow(context, raw):
        reply = context.step("ask", model.with_structured_output(Reply, include_raw=raw).invoke, "Hello")
        return (reply["parsed"] if raw else reply).text

    run = run_task(flow, True)
    assert (run.result, run.cost_usd > 0, run.doubts) == ("Hi", True, [])
    assert run_task(flow, False).cost_usd == 0


@pytest.mark.parametrize(("own", "tries"), [(None, 4), (ValueError, 1)])
def test_a_step_with_retries_needs_its_own_no_retry(app, own, tries):
    @app.task(no_retry=ValueError)
    def flow(context):
        context.options(retries=3, no_retry=own).step("ask", str)

    failing = Mock(side_effect=ValueError("invalid"))
    with pytest.raises(ValueError, match="invalid"):
        run_task(flow, fake_steps={"ask": failing})
    assert failing.call_count == tries


def test_the_tutorials_retries_outlast_an_outage():
    text = (ROOT / TUTORIAL).read_text()
    retries = int(re.search(r"(?s)options\(retries=(\d+)\).* at least two and a half minutes", text)[1])
    shortest = SimpleNamespace(uniform=min, now_us=int)

    assert sum(StepOptions().pause(n + 1, ConnectionError(), shortest) for n in range(retries)) >= 150


def test_parsing_inside_the_step_asks_again(app):
    @app.task
    def flow(context):
        return context.step("ask", names["ask_for_reply"], "Hello").text

    names = {"Reply": Reply, "ask_model": Mock(side_effect=["Sure!", '{"text": "Hi"}'])}
    exec(block("docs/guides/failures.md", "def ask_for_reply"), names)

    assert run_task(flow).result == "Hi"
