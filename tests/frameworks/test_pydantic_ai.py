"""Pydantic AI agents in task functions: what is recorded, what waits, and what a replay repeats."""

import asyncio
import os
from collections import Counter
from itertools import count

import pytest
from pydantic import BaseModel, Field
from pydantic_ai import (
    Agent,
    ApprovalRequired,
    DeferredToolRequests,
    ModelResponse,
    ModelRetry,
    RequestUsage,
    RunContext,
    TextOutput,
    TextPart,
    Tool,
    ToolCallPart,
    ToolReturnPart,
)
from pydantic_ai.models.function import FunctionModel
from pydantic_ai.models.test import TestModel as SchemaModel

import tessera
from tessera.durable import current_context
from tessera.durable.pydantic_ai import TesseraDurability
from tessera.testing import World, temporary_store
from tests.frameworks.crashes import Crashes


class Cart(BaseModel):
    items: list[str] = []


def tool_results(messages):
    return [part.content for item in messages for part in item.parts if isinstance(part, ToolReturnPart)]


def support_agent(log, **options):
    """An agent that looks something up, asks for a refund, and returns both results."""

    async def respond(messages, info):
        results = tool_results(messages)
        log(f"model {len(results)}")
        parts = [ToolCallPart("look_up"), ToolCallPart("refund", {"usd": 5}), TextPart(str(results))]
        usage = RequestUsage(input_tokens=1000, output_tokens=100)
        return ModelResponse([parts[len(results)]], usage=usage, provider_name="openai")

    model = FunctionModel(respond, model_name="gpt-4o")
    agent = Agent(model, name="support", capabilities=[TesseraDurability()], **options)

    @agent.tool
    def look_up(context: RunContext) -> str:
        log("look_up")
        return f"order of {context.deps}"

    @agent.tool_plain(requires_approval=True)
    async def refund(usd: int) -> str:
        log("refund")
        return f"paid {usd}"

    return agent


class Attempts:
    """Runs one task function attempt by attempt, on a simulated clock."""

    def __init__(self, store, world):
        self.store, self.world, self.calls = store, world, Counter()
        self.app = tessera.App(store, backoff_base_seconds=0)

    def log(self, name):
        self.calls[name] += 1

    def start(self, function):
        self.task_id = self.app.task(function).enqueue().task_id
        return self.run()

    def run(self):
        assert self.app.worker().run_once() is not None
        return self.store.task(self.task_id)

    def answer(self, approved=True):
        self.store.resume(self.task_id, approved)
        return self.run()

    @property
    def output(self):
        task = self.store.task(self.task_id)
        assert task.state == "done", task.last_error
        return self.store.result(self.task_id)


@pytest.fixture
def task():
    world = World()
    with temporary_store(world) as store:
        yield Attempts(store, world)


def run_sync(agent, *args, **kwargs):
    """Call `run_sync`, and close the event loop that it leaves in the thread."""
    with asyncio.Runner():
        return agent.run_sync(*args, **kwargs).output


@pytest.mark.parametrize("is_async", [True, False] if os.environ.get("TESSERA_LONG") else [True])
def test_a_kill_repeats_only_the_interrupted_call(tmp_path, is_async):
    crashes, app = Crashes(tmp_path), tessera.App()
    agent = support_agent(crashes.call)

    async def on_loop() -> str:
        return (await agent.run("help", deps="customer")).output

    def in_thread() -> str:
        return run_sync(agent, "help", deps="customer")

    output, steps = crashes.finish(app, app.task(on_loop if is_async else in_thread), answer=True)

    assert output == "['order of customer', 'paid 5']"
    calls = ["model 0", "look_up", "model 1", "refund", "model 2"]
    assert crashes.calls == [call for call in calls for _ in ("killed", "finished")]
    assert crashes.questions == ['Allow support to call refund with {"usd":5}?']
    model = ("support: model", "gpt-4o", 1000, 100, pytest.approx(0.0035))
    start, look_up, refund = (
        (f"support: {name}", None, None, None, None) for name in ("start", "tool look_up", "tool refund")
    )
    recorded = [
        (step.name, step.model, step.input_tokens, step.output_tokens, step.cost_usd) for step in steps
    ]
    assert recorded == [start, model, look_up, model, refund, model]


@pytest.mark.parametrize("is_delegate_durable", [False, True])
def test_a_replay_restores_what_tools_change_in_deps_and_usage(task, caplog, is_delegate_durable):
    agent = Agent(SchemaModel(), name="shop", capabilities=[TesseraDurability()])
    delegate = Agent(SchemaModel(), name="pick", capabilities=[TesseraDurability()] * is_delegate_durable)

    @agent.tool
    async def add(context: RunContext) -> None:
        task.log("add")
        await delegate.run("pick", usage=context.usage)
        context.deps.items.append("tea")

    async def order(context):
        cart = Cart()
        result = await agent.run("shop", deps=cart)
        await agent.run("again", deps=cart)
        await context.approval("Order?")
        return [cart.items, result.usage.requests]

    task.start(order)
    task.answer()

    assert (task.output, task.calls) == ([["tea", "tea"], 3], {"add": 2})
    assert "replay" not in caplog.text


def test_outside_a_task_the_agent_runs_normally(task):
    agent = support_agent(task.log, output_type=[str, DeferredToolRequests])

    outputs = [run_sync(agent, "help") for _ in range(2)]

    assert [call.tool_name for output in outputs for call in output.approvals] == ["refund", "refund"]
    assert task.calls["model 0"] == 2


def test_a_conversation_replays_despite_new_timestamps_and_instructions(task):
    clock = count()
    agent = support_agent(task.log, instructions=lambda: f"The time is {next(clock)}.")

    async def flow(context):
        first = await agent.run("help")
        second = await agent.run("thanks", message_history=first.all_messages())
        runs.append((second.run_id, second.conversation_id))
        await context.approval("Close?")
        return [second.output, len(second.new_messages())]

    runs = []
    task.start(flow)
    assert task.answer(False).park_reason == "Close?"
    task.answer()

    assert task.output == ["['order of None', 'The tool call was denied.']", 2]
    assert task.calls == {"model 0": 1, "look_up": 1, "model 1": 1, "model 2": 2}
    assert runs[0] == runs[1]


@pytest.mark.parametrize("changed", ["prompt", "deps", "later step", "synchronous"])
def test_changed_inputs_are_an_error_and_repeat_nothing(task, changed):
    agent, inputs = support_agent(task.log), Counter()

    async def on_loop(context):
        await agent.run(f"help {inputs['prompt']}", deps=inputs["deps"])
        await context.step("later", str, inputs["later step"])
        await context.approval("Close?")

    def in_thread(context):
        run_sync(agent, f"help {inputs['synchronous']}")
        context.approval("Close?")

    task.start(in_thread if changed == "synchronous" else on_loop)
    task.answer()
    inputs[changed] += 1

    assert "has changed since an earlier attempt" in task.answer().last_error
    assert set(task.calls.values()) == {1}


def reorder(runs):
    """Run coroutines concurrently, starting with the first. The next call starts with the last."""
    runs.reverse()
    return asyncio.gather(*(run() for run in runs))


def test_concurrent_runs_keep_their_results_in_any_order(task):
    agent, outputs = support_agent(task.log), {}

    async def serve(customer):
        outputs[customer] = (await agent.run("help", deps=customer)).output

    async def flow():
        await reorder(runs)

    runs = [lambda: serve("a"), lambda: serve("b")]
    task.start(flow)
    task.answer()
    task.answer()

    assert task.output is None
    assert outputs == {customer: f"['order of {customer}', 'paid 5']" for customer in "ab"}
    assert set(task.calls.values()) == {2}


@pytest.mark.parametrize("remedy", [None, "reuse", "rerun"])
def test_edited_instructions_stop_the_task_unless_they_are_dynamic(task, remedy):
    agent = support_agent(task.log, instructions=None if remedy else lambda: text)

    async def flow():
        await agent.run("help", instructions=text if remedy else None)

    text = "Be brief."
    task.start(flow)
    text = "Be kind."
    view = task.answer()
    if remedy:
        assert "step 'support: model' now has other instructions" in view.last_error
        task.task_id = task.store.requeue(view.task_id, on_change=remedy)
        task.run()
        for _ in task.store.questions(open=True).questions:
            task.answer()

    assert task.store.task(view.task_id, follow=True).state == "done"
    assert (max(task.calls.values()) > 1) == (remedy == "rerun")


def test_concurrent_runs_that_differ_only_in_instructions_are_not_swapped(task):
    agent = support_agent(task.log)

    async def flow():
        await reorder(runs)

    runs = [lambda: agent.run("help", instructions=["Be brief."]), lambda: agent.run("help")]
    task.start(flow)

    assert "now has other instructions" in task.answer().last_error


def test_tools_run_in_parallel_and_a_retry_repeats_only_the_failed_request(task):
    agent = Agent(SchemaModel(), name="outer", capabilities=[TesseraDurability()])
    helper = Agent(
        FunctionModel(lambda *_: answer("helper")), name="inner", capabilities=[TesseraDurability()]
    )

    def answer(name):
        task.log(name)
        return ModelResponse([TextPart(name)])

    @agent.tool
    async def delegate(context: RunContext) -> str:
        await asyncio.wait_for(started.wait(), 60)
        output = (await helper.run("work")).output
        task.log("delegate")
        if task.calls["delegate"] == 1:
            raise ConnectionError("reset")
        return output

    @agent.tool_plain
    async def other() -> str:
        task.log("other")
        started.set()
        return tessera.durable.idempotency_key()

    async def flow():
        return (await agent.run("go")).output

    started = asyncio.Event()
    assert task.start(flow).last_error == "ConnectionError: reset"
    task.run()

    assert '"delegate":"helper"' in task.output
    assert task.calls == {"other": 1, "helper": 1, "delegate": 2}


def test_a_stream_is_live_for_the_handler_and_replayed_for_the_caller(task):
    async def stream(messages, info):
        yield "one "
        task.log(f"model, after {len(live)} events")
        yield "two"

    async def handler(context, events):
        async for event in events:
            live.append(event)

    live, texts = [], []
    durability = TesseraDurability(event_stream_handler=handler)
    agent = Agent(FunctionModel(stream_function=stream), name="writer", capabilities=[durability])

    async def flow(context):
        async with agent.run_stream("go") as result:
            texts.append("".join([text async for text in result.stream_text(delta=True)]))
        await context.approval("Publish?")

    task.start(flow)
    events = len(live)
    task.answer()

    assert texts == ["one two", "one two"]
    assert task.calls == {"model, after 2 events": 1}
    assert len(live) == events
    [step] = [step for step in task.store.steps(task.task_id).steps if step.name == "writer: model stream"]
    assert step.output_tokens


class BatchModel(FunctionModel):
    """A model whose job is polled after an hour."""

    cancelled = False

    def continuation_delay(self, response):
        return 3600

    async def cancel_suspended_response(self, response):
        self.cancelled = True


@pytest.mark.parametrize("is_async", [True, False])
def test_waiting_for_a_batch_frees_the_worker_and_keeps_the_job(task, is_async):
    async def respond(messages, info):
        task.log("model")
        if task.calls["model"] == 1:
            return ModelResponse([], state="suspended", provider_response_id="job")
        return ModelResponse([TextPart("done")], provider_response_id="job")

    model = BatchModel(respond)
    agent = Agent(model, name="batch", capabilities=[TesseraDurability()])

    async def on_loop():
        return (await agent.run("go")).output

    def in_thread():
        return run_sync(agent, "go")

    assert task.start(on_loop if is_async else in_thread).last_error is None
    task.world.pass_seconds(3599)
    assert task.app.worker().run_once() is None
    task.world.pass_seconds(2)
    task.run()

    assert task.output == "done"
    assert task.calls == {"model": 2}
    assert not model.cancelled


def test_a_question_about_large_arguments_says_what_it_omits(task):
    def respond(messages, info):
        arguments = {"text": "é" * 100_000, "lines": [1] * 9000, "path": "a.txt"}
        return ModelResponse([ToolCallPart("write", arguments)])

    agent = Agent(FunctionModel(respond), name="editor", capabilities=[TesseraDurability()])

    @agent.tool_plain(requires_approval=True)
    def write(text: str, lines: list[int], path: str) -> None: ...

    async def flow():
        await agent.run("go")

    question = task.start(flow).park_reason

    assert "more bytes are not shown" in question
    assert '"path": "a.txt"' in question


def scripted(*calls):
    """A model that makes one call in each turn, and then repeats what it was told about them."""

    def respond(messages, info):
        turn = sum(isinstance(message, ModelResponse) for message in messages)
        told = [part for message in messages for part in message.parts if isinstance(part, ToolReturnPart)]
        text = TextPart(" | ".join(part.model_response_str() for part in told))
        return ModelResponse([ToolCallPart(*calls[turn], "same_id") if turn < len(calls) else text])

    return FunctionModel(respond)


class Deploys:
    """A shop agent whose `pay` tool can be replaced while its task waits for the approval of `close`."""

    def __init__(self, task, *payments):
        self.task, self.model = task, scripted(*(("pay", each) for each in payments), ("close", {}))

    def deploy(self, parameter="order", *, requires_approval=False):
        def pay():
            self.task.log("pay")
            return "paid"

        tools = [Tool(lambda: "closed", name="close", requires_approval=True)]
        if parameter == "currency":
            tools.append(Tool(lambda currency: pay(), name="pay"))
        elif parameter == "order":
            tools.append(Tool(lambda order: pay(), name="pay", requires_approval=requires_approval))
        self.agent = Agent(self.model, name="shop", tools=tools, capabilities=[TesseraDurability()])

    async def flow(self):
        return (await self.agent.run("go")).output


@pytest.mark.parametrize("approved", [True, False])
@pytest.mark.parametrize("is_answered_first", [True, False])
def test_an_answer_still_applies_after_a_tool_stops_requiring_approval(task, approved, is_answered_first):
    shop = Deploys(task, {"order": 7})
    shop.deploy(requires_approval=True)
    task.start(shop.flow)
    if not is_answered_first:
        shop.deploy()
    task.answer(approved)
    shop.deploy()
    task.answer()

    assert task.calls["pay"] == approved
    assert task.output == ("paid | closed" if approved else "The tool call was denied. | closed")


@pytest.mark.parametrize("parameter", ["currency", None])
def test_a_completed_call_is_not_reported_as_failed_after_its_tool_changes(task, parameter):
    shop = Deploys(task, {"order": 7})
    shop.deploy("order")
    task.start(shop.flow)
    shop.deploy(parameter)

    assert "tool 'pay' ran in an earlier attempt, but the same call is now" in task.answer().last_error

    shop.deploy("order")
    task.task_id = task.store.requeue(task.task_id)
    task.run()
    assert (task.output, task.calls["pay"]) == ("paid | closed", 1)


def test_a_rejected_call_does_not_run_after_its_tool_changes(task):
    shop = Deploys(task, {"currency": "EUR"}, {"order": 7})
    shop.deploy("order")
    task.start(shop.flow)
    shop.deploy("currency")

    assert "tool 'pay' was rejected in an earlier attempt, but now passes" in task.answer().last_error
    assert task.calls["pay"] == 1


def test_a_tool_that_asks_for_a_retry_or_for_approval_replays(task):
    def pay(context: RunContext, order: int):
        task.log(order)
        if order == 1:
            raise ModelRetry("wrong order")
        if not context.tool_call_approved:
            raise ApprovalRequired
        return "paid"

    model = scripted(("pay", {"order": 1}), ("pay", {"order": 2}), ("pay", {"order": 3}))
    agent = Agent(model, name="shop", tools=[pay], capabilities=[TesseraDurability()])

    async def flow(context):
        await agent.run("go")
        await context.approval("Close?")

    task.start(flow)
    task.answer(False)
    task.answer()

    assert task.answer().state == "done"
    assert task.calls == {1: 1, 2: 1, 3: 2}


def test_the_model_sees_the_field_aliases_of_a_tool_result(task):
    class Order(BaseModel):
        order_id: int = Field(alias="orderId")

    tools = [Tool(lambda: Order(orderId=7), name="look_up")]
    agent = Agent(scripted(("look_up", {})), name="shop", tools=tools, capabilities=[TesseraDurability()])

    async def flow():
        return (await agent.run("go")).output

    task.start(flow)

    assert task.output == run_sync(agent, "go") == '{"orderId":7}'


@pytest.mark.parametrize("as_text", [False, True])
@pytest.mark.parametrize("rejection", [ModelRetry, Cart.model_validate_json])
def test_an_output_function_runs_once_for_each_output(task, as_text, rejection):
    def send(context: RunContext[Cart], text: str) -> Cart:
        task.log(text)
        if text == "rude":
            raise rejection("be polite")
        context.deps.items.append(text)
        return Cart(items=["sent"])

    def respond(messages, info):
        text = "polite" if "be polite" in str(messages) else "rude"
        return ModelResponse([TextPart(text) if as_text else ToolCallPart("final_result", {"text": text})])

    output_type = TextOutput(send) if as_text else send
    capabilities = [TesseraDurability()]
    agent = Agent(FunctionModel(respond), name="mailer", output_type=output_type, capabilities=capabilities)

    async def flow(context):
        outbox = Cart()
        result = await agent.run("go", deps=outbox)
        await context.approval("Close?")
        return [result.output.items, outbox.items]

    task.start(flow)
    task.answer()

    assert (task.output, task.calls) == ([["sent"], ["polite"]], {"rude": 1, "polite": 1})


def test_a_step_in_an_output_function_runs_once(task):
    async def send(text: str) -> str:
        await current_context().step("send", task.log, text)
        return "sent"

    model = scripted(("final_result", {"text": "hello"}))
    agent = Agent(model, name="mailer", output_type=send, capabilities=[TesseraDurability()])

    async def flow(context):
        output = (await agent.run("go")).output
        await context.approval("Close?")
        return output

    task.start(flow)
    task.answer()

    assert (task.output, task.calls) == ("sent", {"hello": 1})
