"""The pipelines. The archives' histories were recorded from this code, so recreate them after any edit."""

# ruff: noqa: B023 - each lambda is called before its loop continues

from __future__ import annotations

import asyncio
import heapq
import os
import signal
import time
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from datetime import UTC, datetime
from functools import partial
from pathlib import Path
from random import random
from tempfile import TemporaryDirectory
from typing import Any
from uuid import uuid4

from langchain_core.messages import AIMessage, HumanMessage
from pydantic import BaseModel
from pydantic_ai import Agent, RunContext
from pydantic_ai.messages import ModelMessage, ModelResponse, TextPart, ToolCallPart
from pydantic_ai.models.function import AgentInfo, FunctionModel

import tessera
from tessera import SyncTaskContext, TaskContext
from tessera.durable import idempotency_key
from tessera.durable.pydantic_ai import TesseraDurability

RESUMED = Path("resumed")  # exists after the upgrade
LOG = Path("calls.log")  # the driver replaces it for each pipeline
ABC = ["A", "B", "C"]
BY_ITEM = {"a": "A", "b": "B", "c": "C"}
app = tessera.App(backoff_base_seconds=0)
RESULTS: dict[str, Any] = {}


def pipeline(result: Any) -> Callable[[Any], Any]:
    """Declare a task that must return `result`, in a queue with the task's name."""

    def declare(function: Any) -> Any:
        RESULTS[function.__name__] = result
        return app.task(function, queue=function.__name__)

    return declare


async def publish(context: TaskContext, value: Any) -> Any:
    """End a pipeline with two waits, so that a history written by both versions is replayed."""
    await context.approval("Publish?")
    await context.step("publish", shout, "publish")
    await context.approval("Close?")
    return value


def publish_sync(context: SyncTaskContext, value: Any) -> Any:
    context.approval("Publish?")
    context.step("publish", shout, "publish")
    context.approval("Close?")
    return value


def reordered(items: Iterable[Any]) -> list[Any]:
    """Return the items in another order after the upgrade, as a set or a query might."""
    first, *others = items
    return [*others, first] if RESUMED.exists() else [first, *others]


def rotated_key() -> str:
    return "new-key" if RESUMED.exists() else "old-key"


def shout(text: str) -> str:
    with LOG.open("a") as log:
        log.write(f"{text}\n")
    return text.upper()


async def respond(messages: list[ModelMessage], info: AgentInfo) -> ModelResponse:
    turn = sum(isinstance(message, ModelResponse) for message in messages)
    shout(f"request {turn}")
    if turn == 2:
        return ModelResponse([TextPart(messages[-1].parts[0].content)])
    return ModelResponse([ToolCallPart("refund" if turn else "look_up", {"order": 2}, f"call-{turn}")])


def ask(text: str, *details: object, **options: object) -> str:
    return shout(text)


def append(items: list[str], text: str) -> None:
    items.append(shout(text))


def put(entries: dict[str, str], text: str) -> str:
    entries[text] = shout(text)
    return entries[text]


def take_note(owner: Any, text: str) -> None:
    owner.notes.append(shout(text))
    owner.count += 1


def describe(document: Document) -> str:
    return shout(document.title)


def charge(*details: object, **options: object) -> str:
    shout(f"charge {idempotency_key()}")
    if not RESUMED.exists():
        os.kill(os.getpid(), signal.SIGKILL)
    return "paid"


@dataclass
class Record:
    notes: list[str] = field(default_factory=list)
    count: int = 0
    elapsed: float = 0

    take_note = take_note


class Model(BaseModel):
    notes: list[str] = []
    count: int = 0

    take_note = take_note


class Document:
    def __init__(self, title: str) -> None:
        self.title, self.notes, self.count = title, [], 0
        self.created_at = time.time()

    take_note, describe, charge = take_note, describe, charge


class Client:
    def __init__(self, model: str = "small") -> None:
        self.model, self.api_key, self.requests = model, rotated_key(), 0

    def ask(self, text: str) -> str:
        self.requests += 1
        return shout(text)


@dataclass
class Dependencies:
    customer: str
    client: Client


CLIENT = Client()
DOCUMENTS = [Document(title) for title in "abc"]
SETTINGS = {"model": "small", "stop": ["."]}
CACHE: dict[str, str] = {}
support = Agent(
    FunctionModel(respond), name="support", deps_type=Dependencies, capabilities=[TesseraDurability()]
)


@support.tool
def look_up(run: RunContext[Dependencies], order: int) -> str:
    return run.deps.client.ask(f"look up {order}")


@support.tool(requires_approval=True)
def refund(run: RunContext[Dependencies], order: int) -> str:
    return shout(f"refund {order} to {run.deps.customer}")


async def change_in_each_way(context: TaskContext, owner: Any) -> Any:
    await context.step("argument", take_note, owner, "a")
    await context.step("captured", lambda: take_note(owner, "b"))
    await context.step("method", owner.take_note, "c")
    return await publish(context, [owner.notes, owner.count])


@pipeline("A")
async def captured_time(context: TaskContext) -> Any:
    began = time.time()
    now = datetime.now(UTC)
    return await publish(context, await context.step("ask", lambda: ask("a", began, now)))


@pipeline("A")
def captured_id(context: SyncTaskContext) -> Any:
    trace = uuid4().hex
    return publish_sync(context, context.step("ask", lambda: ask("a", trace)))


@pipeline("A")
async def captured_path(context: TaskContext) -> Any:
    with TemporaryDirectory() as directory:
        result = await context.step("ask", lambda: ask("a", directory))
    return await publish(context, result)


@pipeline("A")
async def captured_key(context: TaskContext) -> Any:
    api_key = rotated_key()
    return await publish(context, await context.step("ask", lambda: ask("a", api_key)))


@pipeline("A")
async def captured_measurement(context: TaskContext) -> Any:
    record = Record(elapsed=time.perf_counter())
    elapsed = round(record.elapsed, 6)
    return await publish(context, await context.step("ask", lambda: ask("a", elapsed, record)))


@pipeline(BY_ITEM)
async def captured_in_loop(context: TaskContext) -> Any:
    api_key = rotated_key()
    began = time.time()
    results = {}
    for item in "abc":
        trace = uuid4()
        elapsed = time.time() - began + random()  # a few microseconds could equal a recorded value
        results[item] = await context.step("ask", lambda: ask(item, api_key, began, trace, elapsed))
        if item == "b":
            await context.approval("Continue?")
    return await publish(context, results)


@pipeline(BY_ITEM)
async def captured_in_reordered_loop(context: TaskContext) -> Any:
    api_key = rotated_key()
    began = time.time()
    results = {}
    for item in reordered("abc"):
        trace = uuid4()
        elapsed = time.time() - began + random()  # a few microseconds could equal a recorded value
        results[item] = await context.step("ask", lambda: ask(item, api_key, began, trace, elapsed))
    return await publish(context, results)


@pipeline(BY_ITEM)
def captured_before_reordered_loop(context: SyncTaskContext) -> Any:
    api_key = rotated_key()
    began = time.time()
    results = {item: context.step("ask", lambda: ask(item, api_key, began)) for item in reordered("abc")}
    return publish_sync(context, results)


@pipeline(BY_ITEM)
async def captured_in_gather(context: TaskContext) -> Any:
    api_key = rotated_key()
    began = time.time()

    async def branch(item: str) -> tuple[str, str]:
        trace = uuid4().hex
        return item, await context.step("ask", lambda: ask(item, api_key, began, trace))

    return await publish(context, dict(await asyncio.gather(*map(branch, "abc"))))


@pipeline(BY_ITEM)
async def captured_in_reordered_gather(context: TaskContext) -> Any:
    api_key = rotated_key()
    began = time.time()

    async def branch(item: str) -> tuple[str, str]:
        trace = uuid4().hex
        return item, await context.step("ask", lambda: ask(item, api_key, began, trace))

    return await publish(context, dict(await asyncio.gather(*map(branch, reordered("abc")))))


@pipeline(ABC)
async def captured_in_equal_calls(context: TaskContext) -> Any:
    def poll(began: float) -> str:
        return shout("abc"[len(results)])

    results = []
    for _ in range(3):
        began = time.time()
        results.append(await context.step("poll", lambda: poll(began)))
    return await publish(context, results)


@pipeline([*ABC, "D"])
async def changed_list(context: TaskContext) -> Any:
    items = []
    await context.step("argument", append, items, "a")
    await context.step("captured", lambda: append(items, "b"))
    await context.step("keyword", append, text="c", items=items)
    await context.step("method", items.append, "D")
    return await publish(context, items)


@pipeline(ABC)
def changed_list_in_loop(context: SyncTaskContext) -> Any:
    items = []
    for item in "abc":
        context.step("append", lambda: append(items, item))
        if item == "b":
            context.approval("Continue?")
    return publish_sync(context, items)


@pipeline("B")
async def changed_unused_list(context: TaskContext) -> Any:
    await context.step("append", append, [], "a")
    return await publish(context, await context.step("ask", ask, "b"))


@pipeline(ABC)
async def changed_heap(context: TaskContext) -> Any:
    heap = ["B", "C"]
    await context.step("push", heapq.heappush, heap, await context.step("ask", ask, "a"))
    return await publish(context, sorted(heap))


@pipeline({"a": "A", "inner": {"b": "B"}})
async def changed_dict(context: TaskContext) -> Any:
    entries = {"inner": {}, "old": ""}
    await context.step("argument", put, entries, "a")
    await context.step("captured", lambda: put(entries["inner"], "b"))
    await context.step("method", entries.pop, "old")
    return await publish(context, entries)


@pipeline([ABC, 3])
async def changed_dataclass(context: TaskContext) -> Any:
    return await change_in_each_way(context, Record())


@pipeline([ABC, 3])
async def changed_model(context: TaskContext) -> Any:
    return await change_in_each_way(context, Model())


@pipeline([ABC, 3])
async def changed_object(context: TaskContext) -> Any:
    return await change_in_each_way(context, Document("a"))


@pipeline("ABC")
async def changed_nonlocal(context: TaskContext) -> Any:
    text = ""

    async def add(item: str) -> None:
        nonlocal text
        text += shout(item)

    for item in "abc":
        await context.step("add", add, item)
    return await publish(context, text)


@pipeline(ABC)
async def changed_nonlocal_in_gather(context: TaskContext) -> Any:
    text = ""

    async def add(item: str) -> None:
        nonlocal text
        text += shout(item)

    await asyncio.gather(*(context.step("add", add, item) for item in "abc"))
    return await publish(context, sorted(text))


@pipeline(ABC)
async def changed_argument_in_gather(context: TaskContext) -> Any:
    items = []
    await asyncio.gather(*(context.step("append", append, items, item) for item in "abc"))
    return await publish(context, sorted(items))


@pipeline(BY_ITEM)
async def changed_capture_in_gather(context: TaskContext) -> Any:
    entries = {}
    await asyncio.gather(*(context.step("put", lambda item=item: put(entries, item)) for item in "abc"))
    return await publish(context, entries)


@pipeline(ABC)
async def changed_in_overlapping_steps(context: TaskContext) -> Any:
    items, barrier = [], asyncio.Barrier(3)

    async def add(item: str) -> None:
        await barrier.wait()
        items.append(shout(item))

    await asyncio.gather(*(context.step("add", add, item) for item in "abc"))
    return await publish(context, sorted(items))


@pipeline([ABC, 3])
async def changed_self_in_gather(context: TaskContext) -> Any:
    record = Record()
    await asyncio.gather(*(context.step("note", record.take_note, item) for item in "abc"))
    return await publish(context, [sorted(record.notes), record.count])


@pipeline(ABC)
async def changed_separately_in_gather(context: TaskContext) -> Any:
    owners = {"a": Record(), "b": Model(), "c": Document("c")}
    await asyncio.gather(*(context.step("note", take_note, owners[item], item) for item in "abc"))
    return await publish(context, [note for owner in owners.values() for note in owner.notes])


@pipeline(ABC)
def changed_capture_in_threads(context: SyncTaskContext) -> Any:
    items = []
    with ThreadPoolExecutor(3) as pool:
        list(pool.map(lambda item: context.step("append", lambda: items.append(shout(item))), "abc"))
    return publish_sync(context, sorted(items))


@pipeline(BY_ITEM)
def changed_argument_in_threads(context: SyncTaskContext) -> Any:
    entries = {}
    with ThreadPoolExecutor(3) as pool:
        list(pool.map(lambda item: context.step("put", put, entries, item), "abc"))
    return publish_sync(context, entries)


@pipeline(ABC)
def changed_separately_in_threads(context: SyncTaskContext) -> Any:
    owners = {"a": Record(), "b": Model(), "c": Document("c")}
    with ThreadPoolExecutor(3) as pool:
        list(pool.map(lambda item: context.step("note", owners[item].take_note, item), "abc"))
    return publish_sync(context, [note for owner in owners.values() for note in owner.notes])


@pipeline(BY_ITEM)
async def loop_over_objects(context: TaskContext) -> Any:
    results = {}
    for document in map(Document, "abc"):
        results[document.title] = await context.step("describe", describe, document)
    return await publish(context, results)


@pipeline(BY_ITEM)
async def loop_over_captured_objects(context: TaskContext) -> Any:
    results = {}
    for document in [Document(title) for title in "abc"]:
        results[document.title] = await context.step("describe", lambda: describe(document))
    return await publish(context, results)


@pipeline(BY_ITEM)
async def loop_over_reordered_objects(context: TaskContext) -> Any:
    results = {}
    for document in reordered(map(Document, "abc")):
        results[document.title] = await context.step("describe", describe, document)
    return await publish(context, results)


@pipeline(BY_ITEM)
async def loop_over_reordered_methods(context: TaskContext) -> Any:
    results = {}
    for document in reordered(map(Document, "abc")):
        results[document.title] = await context.step("describe", document.describe)
    return await publish(context, results)


@pipeline(BY_ITEM)
async def loop_over_global_objects(context: TaskContext) -> Any:
    results = {}
    for document in DOCUMENTS:
        results[document.title] = await context.step("describe", document.describe)
    return await publish(context, results)


@pipeline(BY_ITEM)
async def loop_over_reordered_global_objects(context: TaskContext) -> Any:
    results = {}
    for document in reordered(DOCUMENTS):
        results[document.title] = await context.step("describe", describe, document)
    return await publish(context, results)


@pipeline(ABC)
async def object_with_key(context: TaskContext) -> Any:
    client = Client()
    results = [
        await context.step("argument", ask, "a", client),
        await context.step("captured", lambda: client.ask("b")),
        await context.step("method", client.ask, "c"),
    ]
    return await publish(context, results)


@pipeline(ABC)
async def global_client(context: TaskContext) -> Any:
    return await publish(context, [await context.step("ask", CLIENT.ask, item) for item in "abc"])


@pipeline("A")
async def global_dict(context: TaskContext) -> Any:
    return await publish(context, await context.step("ask", ask, "a", SETTINGS))


@pipeline("A")
async def changed_global_dict(context: TaskContext) -> Any:
    return await publish(context, await context.step("put", put, CACHE, "a"))


@pipeline("A")
async def own_id(context: TaskContext) -> Any:
    return await publish(
        context, await context.step("ask", ask, "a", context.task_id, {"path": f"out/{context.task_id}"})
    )


@pipeline(ABC)
async def keyword_arguments(context: TaskContext) -> Any:
    results = [
        await context.step("ask", ask, text="a"),
        await context.step("ask", ask, "b", stop=["."], record=Record(count=1), api_key="fixed"),
        await context.step("ask", partial(ask, model="small"), text="c"),
    ]
    return await publish(context, results)


@pipeline(["a", "A", "b", "B"])
async def langchain_messages(context: TaskContext) -> Any:
    def reply(messages: list[Any]) -> AIMessage:
        return AIMessage(shout(messages[-1].content))

    messages = []
    for item in "ab":
        messages.append(HumanMessage(item))
        messages.append(await context.step("reply", reply, messages))
    return await publish(context, [message.content for message in messages])


@pipeline("AB")
async def langchain_generated_ids(context: TaskContext) -> Any:
    messages = [HumanMessage("a", id=str(uuid4()))]
    first = await context.step("argument", ask, "a", messages)
    return await publish(context, first + await context.step("captured", lambda: ask("b", messages)))


@pipeline("paid")
async def killed_with_data(context: TaskContext) -> Any:
    return await publish(
        context, await context.step("charge", charge, Record(count=1), SETTINGS, context.task_id, amount=7)
    )


@pipeline("paid")
def killed_with_keyword(context: SyncTaskContext) -> Any:
    def pay(amount: int, currency: str = "EUR") -> str:
        return charge(amount, currency)

    return publish_sync(context, context.step("charge", pay, amount=7))


@pipeline("paid")
async def killed_with_object(context: TaskContext) -> Any:
    return await publish(context, await context.step("charge", Document("a").charge, Client()))


@pipeline("paid")
async def killed_with_captures(context: TaskContext) -> Any:
    api_key = rotated_key()
    began = time.time()
    amount = 7
    return await publish(context, await context.step("charge", lambda: charge(amount, api_key, began)))


@pipeline(["A", "paid", "C"])
def killed_in_loop(context: SyncTaskContext) -> Any:
    results = []
    for item in "abc":
        began = time.time()
        results.append(context.step("pay", lambda: charge(began) if item == "b" else ask(item)))
    return publish_sync(context, results)


@pipeline([["A"], "paid"])
async def killed_after_change(context: TaskContext) -> Any:
    items = []
    await context.step("append", append, items, "a")
    return await publish(context, [items, *await asyncio.gather(context.step("charge", charge, items))])


@pipeline("REFUND 2 TO ADA")
async def agent_with_dependencies(context: TaskContext) -> Any:
    run = await support.run("Refund my orders.", deps=Dependencies("Ada", Client()))
    return await publish(context, run.output)
