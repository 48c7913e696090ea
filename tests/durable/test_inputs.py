"""A replay returns a result only for the inputs that it was recorded for, and redoes changes to them."""

from __future__ import annotations

import asyncio
import json
import threading
from collections import Counter, OrderedDict, deque
from collections.abc import Callable
from dataclasses import dataclass, field, make_dataclass
from functools import cache, partial
from types import SimpleNamespace
from typing import Any
from unittest.mock import Mock
from uuid import UUID, uuid4

import msgspec
import numpy as np
import openai
import pandas as pd
import pytest
from pydantic import BaseModel, Field, create_model

import tessera
from tessera import App, TaskContext, TaskFailed
from tessera.durable.inputs import patches
from tessera.durable.inputs.comparison import Inputs
from tessera.durable.inputs.snapshot import Snapshot

pytestmark = pytest.mark.external


class Doc(BaseModel):
    text: str

    def shout(self) -> str:
        return self.text.upper()


class Page:
    def __init__(self, text: str) -> None:
        self.text, self.reads = text, 0

    def shout(self) -> str:
        self.reads += 1
        return self.text.upper()


class Chat:
    def __init__(self) -> None:
        self.messages: list[str] = []

    def say(self, text: str) -> None:
        self.client = openai.OpenAI(api_key="sk-private", base_url="http://127.0.0.1")
        self.client.close()
        self.messages.append(text)


@dataclass
class Service:
    name: str = ""
    calls: int = 0

    def call(self) -> str:
        self.calls += 1
        return self.name.upper()


def shouter(text: str) -> Callable[[], str]:
    return lambda: text.upper()


def call(function: Callable[[], str]) -> str:
    return function()


def ignore(*_values: object) -> None:
    pass


@pytest.fixture
def app(store: tessera.Tessera) -> App:
    return App(store, queue="q", backoff_base_seconds=0)


def replayed(app: App, function: Any, between: Callable[[], object] = ignore) -> Any:
    """Run a task up to its approval, call `between`, approve, and return the result of the replay."""
    handle = app.task(function).options(task_id="task").enqueue()
    list(iter(app.worker().run_once, None))
    assert app.store.task("task").state == "waiting", app.store.task("task").last_error
    between()
    app.store.resume("task", True)
    list(iter(app.worker().run_once, None))
    return handle.result(0)


SERVICES = {name: Service(name) for name in "abc"}
FORMS = ["closure", "default", "model", "object", "argument", "factory", "passed", "partial", "global"]


def looping(form: str, texts: list[str]) -> Any:
    async def shout_all(context: TaskContext) -> dict[str, str]:
        def closure() -> str:
            return text.upper()

        results = {}
        for text in texts:
            forms: dict[str, Any] = {
                "closure": [closure],
                "default": [lambda text=text: text.upper()],
                "model": [Doc(text=text).shout],
                "object": [Page(text.upper()).shout],
                "argument": [Page.shout, Page(text)],
                "factory": [shouter(text)],
                "passed": [call, closure],
                "partial": [call, partial(str.upper, text)],
                "global": [SERVICES[text].call],
            }
            results[text] = await context.step("shout", *forms[form])
        await context.approval("ok?")
        return results

    return shout_all


@pytest.mark.parametrize("later", ["cab", "bc"])
@pytest.mark.parametrize("form", FORMS)
def test_results_follow_their_items(app: App, form: str, later: str) -> None:
    """The replay visits the items in another order, or skips one."""
    texts = list("abc")
    result = replayed(app, looping(form, texts), partial(texts.__setitem__, slice(None), later))
    assert result == {text: text.upper() for text in later}


@pytest.mark.parametrize("form", FORMS)
def test_a_new_item_does_not_get_the_result_of_another(app: App, form: str) -> None:
    texts = ["a"]
    with pytest.raises(TaskFailed, match="differs"):
        replayed(app, looping(form, texts), partial(texts.__setitem__, 0, "b"))


def record(name: str = "Order", **defaults: Any) -> Any:
    return make_dataclass(name, [("text", str), *((key, Any, value) for key, value in defaults.items())])


def passing(values: list[Any]) -> Any:
    async def send(context: TaskContext) -> None:
        await context.step("send", ignore, 1, values[-1])
        await context.approval("ok?")

    return send


@pytest.mark.parametrize(
    ("before", "after"),
    [
        (record()("a"), record("Renamed", note=None)("a")),
        ({"k": [record(n=1)("a")]}, {"k": [record(n=1, id=field(default_factory=uuid4))("a")]}),
        (Doc(text="a"), create_model("Doc", __base__=Doc, id=(UUID, Field(default_factory=uuid4)))(text="a")),
        (
            record()("a"),
            msgspec.defstruct("S", ["text", ("id", Any, msgspec.field(default_factory=uuid4))])("a"),
        ),
        ({"b": (1, "é"), "a": {2: None}}, OrderedDict(a={2: None}, b=[1, "é"])),
        ({"b": (1, "é"), "aa": 0.5}, OrderedDict(aa=np.float64(0.5), b=deque([1, "é"]))),
        (["\ud800", 10**30, float("nan"), {1, "a"}], ["\ud800", 10**30, float("nan"), {"a", 1}]),
        (pd.DataFrame({"a": [1], "b": ["x"]}), pd.DataFrame({"a": [1], "b": ["x"]})),
        (threading.Lock(), threading.Lock()),
    ],
)
def test_harmless_changes(app: App, before: Any, after: Any) -> None:
    values = [before]
    replayed(app, passing(values), partial(values.append, after))
    assert Inputs.of_data(before).digest == Inputs.of_data(after).digest


@pytest.mark.parametrize(
    ("before", "after"),
    [
        (record(n=1)("a"), record(n=2)("a")),
        (record()("a"), record(note=None)("a", "given")),
        (record(id=field(default_factory=uuid4))("a"), record(id=field(default_factory=uuid4))("a")),
        (np.arange(3), np.arange(1, 4)),
        (np.int64(1), np.int64(2)),
        (pd.DataFrame({"a": [1]}), pd.DataFrame({"b": [1]})),
        (pd.DataFrame({"a": [2**60], "b": [0.5]}), pd.DataFrame({"a": [2**60 + 1], "b": [0.5]})),
        ([float("nan")], [None]),
    ],
)
def test_changed_data_is_refused(app: App, before: Any, after: Any) -> None:
    values = [before]
    with pytest.raises(TaskFailed, match=r"argument (2 )?differs"):
        replayed(app, passing(values), partial(values.append, after))


def test_long_lived_state_is_neither_compared_nor_overwritten(app: App) -> None:
    calls: list[int] = []
    count, service, mock, shared = 0, Service(), Mock(return_value=1), cache(Service)
    accounts = {number: {"uses": 0} for number in range(1_000)}

    def poll() -> int:
        nonlocal count
        count += 1
        return count

    async def use(context: TaskContext) -> list[int]:
        alias, account, api_key = calls, accounts[999], str(uuid4())
        await context.step("append", calls.append, 1)
        await context.step("alias", lambda: alias.append(1))
        await context.step("account", lambda: account.update(uses=1))
        with openai.OpenAI(api_key=api_key, base_url="http://127.0.0.1") as client:
            for function in (service.call, shared().call, mock, lambda: ignore(context, client)):
                await context.step(function.__class__.__name__, function)
        polled = [await context.step("poll", poll) for _ in range(3)]
        await context.approval("ok?")
        return polled

    def meanwhile() -> None:
        nonlocal count
        calls.clear()
        count, service.calls, shared().calls, accounts[999]["uses"] = 1, 7, 7, 7

    assert replayed(app, use, meanwhile) == [1, 2, 3]
    assert (calls, count, mock.call_count) == ([], 1, 1)
    assert service.calls == shared().calls == accounts[999]["uses"] == 7


@pytest.mark.parametrize("is_captured", [False, True])
@pytest.mark.parametrize(
    ("create", "change"),
    [
        (lambda: ["hi"], lambda value: value.extend(["hi", Doc(text="a")])),
        (lambda: [3, 1, 2, 1], lambda value: (value.sort(), value.pop())),
        (lambda: [{"a": 1}, {"a": 2}], lambda value: (value.reverse(), value[0].update(z=1, b=2))),
        (lambda: {"a": ([1], 2), "b": 1}, lambda value: (value.pop("b"), value["a"][0].clear())),
        (lambda: {"a": 1, "b": 2}, lambda value: value.update(a=value.pop("a"))),
        (lambda: {1, 2}, lambda value: value.symmetric_difference_update({2, 3})),
        (lambda: deque([1, 2], 2), lambda value: value.append(3)),
        (lambda: Counter("a"), lambda value: value.update("ab")),
        (lambda: [Doc(text="a")], lambda value: setattr(value[0], "text", "b")),
        (lambda: SimpleNamespace(inner=Service()), lambda value: value.inner.call()),
        (lambda: np.zeros(2), lambda value: value.fill(1)),
        (lambda: pd.DataFrame({"a": [1]}), lambda value: value.insert(1, "b", [2])),
    ],
)
def test_a_replay_redoes_changes(app: App, create: Any, change: Any, is_captured: bool) -> None:
    async def edit(context: TaskContext) -> str:
        value = create()
        await context.step("edit", *([lambda: change(value)] if is_captured else [change, value]))
        await context.step("use", ignore, value)
        await context.approval("ok?")
        return repr(value)

    change(expected := create())
    assert replayed(app, edit) == repr(expected)


def test_an_object_is_restored_without_its_client(app: App) -> None:
    def talk(context: tessera.SyncTaskContext) -> list[str]:
        chat = Chat()
        context.step("say", chat.say, "a")
        context.step("say", Chat.say, chat, "b")
        context.approval("ok?")
        return chat.messages

    assert replayed(app, talk) == ["a", "b"]
    assert "sk-private" not in json.dumps(msgspec.to_builtins(app.store.steps("task")))


def test_concurrent_steps_change_shared_data(app: App) -> None:
    seen = []

    async def collect(context: TaskContext) -> str:
        total, log, slots = 0, [], asyncio.Semaphore(3)

        async def add(into: list[Any], number: int) -> None:
            nonlocal total
            into.append(number)
            for _ in range(number % 3):
                await asyncio.sleep(0)
            total += number

        async def branch(number: int) -> None:
            async with slots:
                await context.step("add", add, log, number)
                log.append(f"after {number}")

        await asyncio.gather(*map(branch, range(8)))
        seen.append(repr([total, log]))
        await context.approval("ok?")
        return seen[-1]

    assert replayed(app, collect) == seen[0]


def test_cycles_and_large_graphs(app: App) -> None:
    async def walk(context: TaskContext) -> list[int]:
        cycle: list[Any] = []
        cycle += [cycle, cycle]
        services = [Service() for _ in range(6_000)]
        await context.step("cycle", ignore, cycle)
        for _ in range(2):
            await context.step("grow", lambda: services.append(Service()))
        await context.approval("ok?")
        return [len(services)]

    assert replayed(app, walk) == [6_002]


def test_long_lived_objects_that_count_their_calls(app: App) -> None:
    """Each is also used by a step that leaves its counter alone."""
    services = [Service("a", 1), Service("b", 5)]

    async def visit(context: TaskContext) -> list[str]:
        names = []
        for service in services:
            names.append(await context.step("name", lambda service=service: service.name))
            await context.step("call", service.call)
        await context.approval("ok?")
        return names

    assert replayed(app, visit, services.reverse) == ["b", "a"]


def test_long_lived_objects_that_differ_only_in_a_number(app: App) -> None:
    models = [SimpleNamespace(name="m", temperature=value) for value in (0.0, 0.5, 1.0)]

    async def sample(context: TaskContext) -> list[float]:
        results = [await context.step("sample", getattr, model, "temperature") for model in models]
        await context.approval("ok?")
        return results

    assert replayed(app, sample, models.reverse) == [1.0, 0.5, 0.0]


def test_a_step_sees_the_changes_of_one_that_is_still_running(app: App) -> None:
    started, read = asyncio.Event(), asyncio.Event()

    async def overlap(context: TaskContext) -> list[int]:
        active, known = 0, []

        async def slow() -> None:
            nonlocal active
            active += 1
            known.append(1)
            started.set()
            await read.wait()
            active -= 1

        async def quick() -> int:
            nonlocal active
            active += 0
            read.set()
            return len(known)

        async def later() -> int:
            await context.step("wait", started.wait)
            return await context.step("quick", quick)

        _, size = await asyncio.gather(context.step("slow", slow), later())
        await context.approval("ok?")
        return [active, size]

    assert replayed(app, overlap) == [0, 1]


def test_overlapping_steps_extend_a_list_that_one_of_them_created() -> None:
    groups: dict[str, list[int]] = {}
    early = Snapshot(groups)
    groups["a"] = [1]
    late = Snapshot(groups)
    patches.apply(early, [[[], "set", "a", [1, 2]]], (), is_alone=False)
    patches.apply(late, [[["a"], "tail", 1, [2, 3]]], (), is_alone=False)
    assert groups == {"a": [1, 2, 3]}
