"""The pipelines. The archive's histories were recorded from this code, so recreate it after any edit."""

from __future__ import annotations

import asyncio
import os
import signal
from collections.abc import Callable
from dataclasses import dataclass
from datetime import date
from decimal import Decimal
from pathlib import Path
from typing import Any

from pydantic import BaseModel
from pydantic_ai import Agent
from pydantic_ai.messages import ModelMessage, ModelResponse, TextPart, ToolCallPart
from pydantic_ai.models.function import AgentInfo, FunctionModel

import tessera
from tessera import SyncTaskContext, TaskContext
from tessera.durable import ApprovalTimeout, current_context, idempotency_key, record_cost
from tessera.durable.pydantic_ai import TesseraDurability
from tessera.errors import TaskFailed

HOUR, DAY = 3600, 86_400
app = tessera.App(queue="children", backoff_base_seconds=0)
RESULTS: dict[str, Any] = {}


def pipeline(result: Any, **options: Any) -> Callable[[Any], Any]:
    """Declare a task that must return `result`, in a queue with the task's name."""

    def declare(function: Any) -> Any:
        RESULTS[function.__name__] = result
        return app.task(function, queue=function.__name__, **options)

    return declare


def log_call(text: str) -> int:
    """Append a line to the queue's log in the working directory, and return how often it now occurs."""
    path = Path(f"{current_context().lease.queue}.log")
    with path.open("a") as log:
        log.write(f"{text}\n")
    return path.read_text().splitlines().count(text)


def shout(text: str) -> str:
    log_call(text)
    return text.upper()


def fail_once(text: str) -> str:
    if log_call(text) == 1:
        raise ConnectionError(f"{text} is unavailable")
    return text.upper()


async def hang() -> None:
    await asyncio.Event().wait()


async def publish(context: TaskContext, value: Any) -> Any:
    """End a pipeline with several waits, so that a history written by both versions is replayed."""
    assert await context.approval("Publish?")
    await context.step("publish", shout, f"publish {value}")
    await context.sleep(HOUR)
    assert await context.approval("Close?")
    await context.step("close", shout, "close")
    return value


def publish_sync(context: SyncTaskContext, value: Any) -> Any:
    assert context.approval("Publish?")
    context.step("publish", shout, f"publish {value}")
    context.sleep(HOUR)
    assert context.approval("Close?")
    return value


@app.task
async def child(context: TaskContext, text: str) -> str:
    if text == "invalid":
        raise tessera.worker.Failed(shout(text), retry=False)
    return await context.step("shout", shout, text)


@app.task
async def slow_child(context: TaskContext, text: str, days: int) -> str:
    result = await context.step("shout", shout, f"{text}{days}")
    if days:
        await context.sleep(days * DAY)
    return result


@pipeline("A")
async def parked(context: TaskContext) -> Any:
    return await publish(context, await context.step("draft", shout, "a"))


@pipeline(["A", ["S1", "S2"], "b is unavailable"])
def parked_sync(context: SyncTaskContext) -> Any:
    results = [context.step("draft", shout, "a"), context.map(child, ["s1", "s2"])]
    try:
        context.step("primary", fail_once, "b")
    except ConnectionError as error:
        results.append(str(error))
    return publish_sync(context, results)


@pipeline("A")
async def answered(context: TaskContext) -> Any:
    return await publish(context, await context.step("draft", shout, "a"))


@pipeline([[False, 1], [False, 2], [True, 3], [True, 4]])
async def several_approvals(context: TaskContext) -> Any:
    turns = [[await context.approval("More?"), await context.step("count", log_call, "a")] for _ in range(4)]
    return await publish(context, turns)


async def ask_briefly(context: TaskContext, seconds: float) -> Any:
    try:
        return await context.approval("Anyone?", timeout=seconds)
    except ApprovalTimeout:
        return await publish(context, await context.step("escalate", shout, "late"))


@pipeline("LATE")
async def timed_out_approval(context: TaskContext) -> Any:
    return await ask_briefly(context, 60)


@pipeline("LATE")
async def expiring_approval(context: TaskContext) -> Any:
    return await ask_briefly(context, DAY)


@pipeline("A")
async def sleeping(context: TaskContext) -> Any:
    await context.sleep(60)
    draft = await context.step("draft", shout, "a")
    await context.sleep(DAY)
    return await publish(context, draft)


@pipeline("A")
def sleeping_sync(context: SyncTaskContext) -> Any:
    draft = context.step("draft", shout, "a")
    context.sleep(DAY)
    return publish_sync(context, draft)


@app.task
async def part(context: TaskContext, days: int) -> str:
    return await context.call(slow_child, "m", days)


@pipeline(["M2", "M0", "M1"])
async def mid_map(context: TaskContext) -> Any:
    return await publish(context, await context.map(part, [2, 0, 1]))


@pipeline(["A1", True, "A2", "A3"])
async def after_map(context: TaskContext) -> Any:
    first, failed, last = await context.map(child, ["a1", "invalid", "a2"], return_exceptions=True)
    results = await publish(context, [first, isinstance(failed, TaskFailed), last])
    return [*results, await context.call(child, "a3")]


@pipeline(["A TRUE", "B NONE", "C G", "D TRUE"])
async def gathered(context: TaskContext) -> Any:
    async def branch(text: str, wait: Callable[[], Any]) -> str:
        draft = await context.step("draft", shout, text)
        return await context.step("send", shout, f"{draft} {await wait()}")

    results = await asyncio.gather(
        branch("a", lambda: context.approval("Send a?")),
        branch("b", lambda: context.sleep(DAY)),
        branch("c", lambda: context.call(child, "g")),
        branch("d", lambda: context.approval("Send d?")),
    )
    return await publish(context, results)


@pipeline(["G1", "G0"])
async def gathered_children(context: TaskContext) -> Any:
    calls = [context.call(slow_child, "g", days) for days in (1, 0)]
    return await publish(context, await asyncio.gather(*calls))


@pipeline("FAST")
async def race(context: TaskContext) -> Any:
    steps = context.step("slow", hang), context.step("fast", shout, "fast")
    (winner,), (loser,) = await asyncio.wait(map(asyncio.create_task, steps), return_when="FIRST_COMPLETED")
    loser.cancel()
    return await publish(context, winner.result())


@pipeline(["FAST", "SLOW"])
async def completion_order(context: TaskContext) -> Any:
    has_winner, order = asyncio.Event(), []

    async def slow(text: str) -> str:
        await has_winner.wait()
        return shout(text)

    async def branch(function: Any, text: str) -> None:
        order.append(await context.step(text, function, text))
        has_winner.set()

    await asyncio.gather(branch(slow, "slow"), branch(shout, "fast"))
    return await publish(context, order)


@pipeline("A IS UNAVAILABLE")
async def caught_failure(context: TaskContext) -> Any:
    try:
        draft = await context.step("primary", fail_once, "a")
    except ConnectionError as error:
        draft = await context.step("fallback", shout, str(error))
    return await publish(context, draft)


async def draft_and_edit(context: TaskContext) -> Any:
    draft = await context.step("draft", shout, "a")
    return await publish(context, draft + await context.step("edit", fail_once, "b"))


@pipeline("AB")
async def withdrawn_failure(context: TaskContext) -> Any:
    return await draft_and_edit(context)


@pipeline("AB")
async def awaiting_retry(context: TaskContext) -> Any:
    return await draft_and_edit(context)


@pipeline("AB", retries=0)
async def requeued(context: TaskContext) -> Any:
    await context.approval("Start?")
    await context.call(child, "r")
    return await draft_and_edit(context)


@pipeline("AB", retries=0)
async def dead(context: TaskContext) -> Any:
    await context.approval("Start?")
    await context.call(child, "d")
    return await draft_and_edit(context)


@pipeline("LATE")
async def caught_timeout(context: TaskContext) -> Any:
    try:
        async with asyncio.timeout(0.05):
            draft = await context.step("slow", hang)
    except TimeoutError:
        draft = await context.step("fallback", shout, "late")
    return await publish(context, draft)


@pipeline(["DE", "FR", "ES", "IT"])
async def lambdas(context: TaskContext) -> Any:
    results = []
    for language in ("de", "fr", "es", "it"):
        results.append(await context.step("translate", lambda: shout(language)))  # noqa: B023 - awaited here
        if language == "fr":
            await context.approval("Continue?")
    return await publish(context, results)


async def outer(text: str, second: Any) -> str:
    context = current_context()
    return await context.step("inner", shout, f"{text}1") + await context.step("inner", second, f"{text}2")


@pipeline("A1A2B1B2")
async def nested_steps(context: TaskContext) -> Any:
    first = await context.step("outer", outer, "a", shout)
    return await publish(context, first + await context.step("outer", outer, "b", fail_once))


@dataclass
class Line:
    price: Decimal
    tags: frozenset[str] = frozenset()


class Invoice(BaseModel):
    due: date
    lines: list[Line]
    note: str | None = None


def bill(line: Line) -> Invoice:
    log_call("bill")
    return Invoice(due=date(2030, 1, 2), lines=[line])


def unannotated(invoice):
    log_call("unannotated")
    return {"z": (invoice, b"\xff"), "a": {1, 2}}


@pipeline(["z", "a"])
async def typed_results(context: TaskContext) -> Any:
    line = Line(Decimal("1.50"), frozenset({"x", "y"}))
    invoice = await context.step("bill", bill, line)
    mixed = await context.step("wrap", unannotated, invoice=invoice)
    assert invoice == Invoice(due=date(2030, 1, 2), lines=[line])
    assert mixed == {"z": (invoice, b"\xff"), "a": {1, 2}}
    return await publish(context, list(mixed))


@pipeline(2_000_000)
async def blob_result(context: TaskContext) -> Any:
    text = await context.step("download", lambda: shout("a") * 2_000_000)
    return await publish(context, text.count("A"))


@pipeline(None)
async def follow_up(context: TaskContext) -> Any:
    await context.enqueue(child.options(delay=DAY), "follow-up")
    return await publish(context, None)


@pipeline(None)
async def costs(context: TaskContext) -> Any:
    context.cost(0.25, model="example-1")
    await context.step("paid", record_cost, 1.0, model="example-1")
    context.cost(0.25, model="example-1")
    await publish(context, None)
    context.cost(0.25, model="example-1")


def charge(amount: int) -> int:
    if log_call("charge") == 1:
        log_call(idempotency_key())
        os.kill(os.getpid(), signal.SIGKILL)
    log_call(idempotency_key())
    return amount


@pipeline(7)
async def killed(context: TaskContext) -> Any:
    await context.step("draft", shout, "a")
    return await publish(context, await context.step("charge", charge, 7))


@pipeline(7)
def killed_in_first_step(context: SyncTaskContext) -> Any:
    return publish_sync(context, context.step("charge", charge, 7))


@pipeline([7])
async def killed_in_branch(context: TaskContext) -> Any:
    async def branch(amount: int) -> int:
        await context.step("draft", shout, "a")
        return await context.step("charge", lambda: charge(amount))

    return await publish(context, await asyncio.gather(branch(7)))


async def respond(messages: list[ModelMessage], info: AgentInfo) -> ModelResponse:
    turn = sum(isinstance(message, ModelResponse) for message in messages)
    log_call(f"request {turn}")
    if turn == 3:
        return ModelResponse([TextPart(messages[-1].parts[0].content)])
    return ModelResponse([ToolCallPart("refund" if turn else "look_up", {"order": turn}, f"call-{turn}")])


support = Agent(FunctionModel(respond), name="support", capabilities=[TesseraDurability()])


@support.tool_plain
def look_up(order: int) -> str:
    return shout(f"look up {order}")


@support.tool_plain(requires_approval=True)
def refund(order: int) -> str:
    return shout(f"refund {order}")


@pipeline("REFUND 2")
async def agent(context: TaskContext) -> Any:
    return await publish(context, (await support.run("Refund my orders.")).output)
