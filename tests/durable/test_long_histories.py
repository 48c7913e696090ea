"""A wake-up reads and hashes only what is new, and no cache changes its result."""

import asyncio
from collections import UserString
from contextlib import ExitStack
from dataclasses import dataclass, field
from functools import partial

import msgspec
import pytest
from pydantic import BaseModel

import tessera
from tessera.core import limits
from tessera.core.sized_cache import SizedCache
from tessera.durable.history import journal, replay
from tessera.durable.inputs import snapshot
from tessera.durable.inputs.reader import InputReader
from tessera.testing import World, temporary_store
from tests.durable.pipelines import Pipeline
from tests.system.cloudflare.databases import Databases


class Model(BaseModel, extra="allow"):
    text: str
    score: object = 1


@dataclass(slots=True)
class Slotted:
    text: str
    score: object = field(default=1, compare=False)


class Packed(msgspec.Struct, gc=False):
    text: str
    score: object = 1


def mixed(text):
    return [str, lambda text: {"text": text, "parts": [(0.5, None)]}, Packed][len(text) % 3](text)


FORMS = [lambda text: text, dict, Model, Slotted, Packed, mixed]


def say(pipeline, *messages):
    for message in messages:
        pipeline.handle.send(message)
    return pipeline.run()


def spy(monkeypatch, owner, name):
    """Return a list that gets the result of each call of a function."""
    results, function = [], getattr(owner, name)

    def call(*args):
        results.append(result := function(*args))
        return result

    monkeypatch.setattr(owner, name, call)
    return results


async def collect(context, texts):
    while (message := await context.receive()) != ["end"]:
        texts.append((await context.step("copy", list, [message.pop()])).pop())  # empties both outcomes
        if texts[-1] == "continue":
            context.continue_as_new(texts)
    return texts


@pytest.fixture(
    params=["sqlite", *(pytest.param(name, marks=pytest.mark.external) for name in ("postgres", "d1"))]
)
def any_pipeline(request, tmp_path):
    with ExitStack() as stack:
        url, world = str(tmp_path / "store.db"), World()
        if request.param == "postgres":
            url = request.getfixturevalue("dsn")
        elif request.param == "d1":
            (url,) = stack.enter_context(Databases(1)).urls
        yield Pipeline(stack.enter_context(tessera.open(url, runtime=world.runtime())), world)


def test_a_wake_up_reads_only_the_new_rows(any_pipeline, monkeypatch):
    pipeline = any_pipeline
    pipeline.start(collect, [])
    say(pipeline, *[["a"]] * 5)
    say(pipeline, ["b"])
    rows = spy(monkeypatch, journal.Journal, "_entry")
    say(pipeline, ["end"])

    assert (len(rows), pipeline.result) == (3, list("aaaaab"))


@pytest.mark.costly
@pytest.mark.parametrize("text", ["b", "continue"])
def test_another_worker_can_take_turns_in_between(any_pipeline, monkeypatch, text):
    pipeline = any_pipeline
    pipeline.start(collect, [])
    say(pipeline, ["a"])
    with monkeypatch.context() as other:
        other.setattr(journal, "histories", SizedCache(0))
        say(pipeline, [text], ["c"])
    monkeypatch.setattr(limits, "PAGE_MAX", 2)
    say(pipeline, ["d"])
    say(pipeline, ["end"])

    assert pipeline.result == ["a", text, "c", "d"]


@pytest.mark.costly
@pytest.mark.parametrize("texts", ["x", "xy", "xyz"])
def test_a_copy_of_a_history_that_was_replaced_is_not_used(any_pipeline, pipeline, monkeypatch, texts):
    """As after a restore, an import, or the reuse of an id that retention has freed."""
    copies = spy(monkeypatch, journal.histories, "get")
    pipeline.world.pass_seconds(1)
    pipeline.start(collect, [])
    for text in "abcd":
        say(pipeline, [text])
    any_pipeline.start(collect, [])
    say(any_pipeline, *map(list, texts))
    monkeypatch.setattr(journal.histories, "get", lambda key: copies[3])  # after two messages
    say(any_pipeline, ["end"])

    assert any_pipeline.result == list(texts)


def test_stores_with_the_same_ids_and_times_share_nothing():
    for text in "ab":
        with temporary_store(world := World()) as store:
            (pipeline := Pipeline(store, world)).enqueue(collect, [])
            say(pipeline, [text])
            say(pipeline, ["end"])
            assert pipeline.result == [text]


@pytest.mark.costly
@pytest.mark.parametrize("is_captured", [False, True])
@pytest.mark.parametrize("form", FORMS)
def test_a_wake_up_hashes_each_message_only_a_few_times(pipeline, monkeypatch, form, is_captured):
    def flow(context):
        messages = [form(text="x" * number) for number in range(500, 540)]
        while True:
            messages.append(form(text=context.receive(str)))
            context.step("reply", *([lambda: len(messages)] if is_captured else [len, [*messages]]))

    pipeline.enqueue(flow)
    say(pipeline, *map(str, range(25)))
    say(pipeline, "cold")
    hashed, indexed = spy(monkeypatch, snapshot, "encode"), spy(monkeypatch, replay, "_index_keys")

    assert say(pipeline, "warm").last_error is None
    assert sum(b"x" * 539 in each for each in hashed) < 12
    assert not indexed


def assign(message, name, value):
    (message.__setitem__ if isinstance(message, dict) else partial(setattr, message))(name, value)


@pytest.mark.parametrize("form", [dict, Model, Slotted, Packed])
@pytest.mark.parametrize(("old", "new"), [(1, True), (1, 1.0), (0.0, -0.0), ("a", "b"), ([1], [True])])
def test_a_change_to_an_earlier_message_is_noticed(form, old, new):
    reader, messages = InputReader(collect), [form(text="a", score=old) for _ in range(20)]
    recorded = reader.of_step(call := partial(len, messages)).exact
    assert reader.of_step(call, recorded).watched["argument 1"].is_skimmed
    assign(messages[3], "score", new)

    assert recorded != reader.of_step(call, recorded).exact == reader.of_step(call).exact


@pytest.mark.parametrize("item", [UserString("a"), "\ud800", 2**63, {1: "a"}, {"a"}, float("nan"), len])
def test_unusual_items_keep_their_hashes(item):
    reader = InputReader(collect)
    for messages in (["a"] * 20, ["a"] * 19 + [item], ["a"] * 20 + [item], ["a"] * 20 + [item, Packed("")]):
        recorded = reader.of_step(call := partial(len, messages)).exact
        assert reader.of_step(call, recorded).exact == recorded


@pytest.mark.parametrize("form", [dict, Model])
@pytest.mark.costly
def test_a_captured_list_becomes_too_large_at_the_same_step(monkeypatch, form):
    monkeypatch.setattr(snapshot, "READ_VALUES_MAX", 100)
    first, second, messages = InputReader(collect), InputReader(collect), []
    for _ in range(15):
        messages += [form(text="x" * 500) for _ in range(8)]
        recorded = first.of_step(call := partial(messages.copy)).exact
        assert second.of_step(call, recorded).exact == recorded
    assert first.run.lifetimes.oversized


def test_a_warm_replay_notices_data_that_differs_for_only_one_step(pipeline):
    prompts = ["a"] * 9

    async def flow(context):
        messages = [{"text": "a"} for _ in range(20)]
        for messages[0]["text"] in prompts:
            messages.append({"text": await context.receive(str)})
            await context.step("reply", len, messages)

    pipeline.start(flow)
    for text in "abcde":
        say(pipeline, text)
    prompts[2] = "b"

    assert "step 6 has changed" in say(pipeline, "f").last_error


def test_the_changes_of_steps_to_a_long_list_are_repeated(pipeline):
    async def edit(messages, text):
        messages[0]["text"] += text

    async def flow(context):
        messages = [{"text": ""} for _ in range(20)]
        while text := await context.receive(str):
            await asyncio.gather(context.step("count", len, messages), context.step("test", bool, messages))
            await context.step("edit", edit, messages, text)
        return messages[0]["text"]

    pipeline.start(flow)
    for text in ["a", "b", "c", ""]:
        say(pipeline, text)

    assert pipeline.result == "abc"
