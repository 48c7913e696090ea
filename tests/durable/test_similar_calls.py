"""Captured variables and objects tell similar calls apart by value, whatever they are called."""

import asyncio
import io
import json
import sqlite3
from contextlib import closing
from dataclasses import dataclass
from functools import cache
from uuid import uuid4

import msgspec
import pytest
from sqlalchemy import create_engine, select
from sqlalchemy.orm import Session

from tests.durable.orm_models import Base, Ticket

STOPS = "now has other inputs"


class Agent:
    def __init__(self, text=""):
        self.text = text

    def shout(self, suffix=""):
        return self.text.upper() + suffix


class Device:
    def __init__(self, token):
        self.access_token = token

    def owner(self):
        return self.access_token.upper()


def test_results_follow_items_that_are_named_like_credentials(pipeline):
    devices = ["sesame-a", "sesame-b", "sesame-c"]

    def flow(context):
        owners = []
        for device_token in devices:
            owners.append(context.step("owner", lambda: device_token.upper()))  # noqa: B023
        owners += [context.step("device", device.owner) for device in map(Device, devices)]
        context.sleep(1)
        return owners

    pipeline.start(flow)
    devices.reverse()
    pipeline.run(1)

    assert pipeline.result == [each.upper() for each in devices] * 2
    assert "sesame" not in json.dumps(
        msgspec.to_builtins(pipeline.store.steps(pipeline.task.task_id, inputs=True))
    )


def test_the_hashes_of_a_captured_value_differ_between_tasks(pipeline):
    def flow(context, secret):
        context.step("log in", lambda: len(secret))

    tasks = [pipeline.start(flow, "hunter2") for _ in range(2)]
    one, other = (pipeline.store.steps(task.task_id).steps[2].detail["call"] for task in tasks)

    assert one["exact"] != other["exact"]
    assert one["check"]["around"]["secret"] != other["check"]["around"]["secret"]


async def ask(context, text):
    return await context.step("ask", lambda: text.upper())


async def in_for(context, texts):
    return [await ask(context, text) for text in texts]


async def in_while(context, texts):
    while texts:
        await context.step("ask", Agent(texts.pop()).shout)


async def by_index(context, texts):
    for index in range(len(texts)):
        await context.step(f"ask {index}", lambda index: texts[index], index)


async def after_an_error(context, texts):
    while texts:
        try:
            int(text := texts.pop())
        except ValueError:
            await ask(context, text)


async def through_a_helper(context, texts):
    await ask(context, texts[0])


async def in_branches(context, texts):
    return await asyncio.gather(*(ask(context, text) for text in texts))


async def through_an_attribute(context, texts):
    agent = Agent()
    for text in texts:
        agent.text = text
        await context.step("ask", agent.shout)


@pytest.mark.costly
@pytest.mark.parametrize("recorded", ["a", "ab"])
@pytest.mark.parametrize(
    "repeat",
    [in_for, in_while, by_index, after_an_error, in_branches, through_a_helper, through_an_attribute],
)
def test_a_new_item_stops_the_task(pipeline, repeat, recorded):
    texts = list(recorded)

    async def flow(context):
        await repeat(context, [*texts])
        await context.sleep(1)

    pipeline.start(flow)
    texts[:] = "xy"[: len(recorded)]

    assert STOPS in pipeline.run(1).last_error


def test_a_call_that_is_inserted_before_a_similar_one_stops_the_task(pipeline):
    async def flow(context):
        first = inserted and await ask(context, "new")
        return [first, await ask(context, "old"), await context.sleep(1)]

    inserted = False
    pipeline.start(flow)
    inserted = True

    assert STOPS in pipeline.run(1).last_error


def test_a_key_tells_calls_apart(pipeline):
    def flow(context):
        agents = [Agent("a"), Agent("b")]
        return [context.options(key=each.text).step("ask", each.shout) for each in agents], context.sleep(1)

    pipeline.start(flow)
    pipeline.run(1)

    assert pipeline.result[0] == ["A", "B"]


def test_keys_let_a_loop_continue_with_other_items(pipeline):
    def flow(context):
        return [
            context.options(key=text).step("ask", lambda text=text: pipeline.effect(text)) for text in texts
        ]

    texts, pipeline.failures["b"] = "ab", 1
    pipeline.start(flow)
    texts = "cab"
    pipeline.finish()

    assert pipeline.result == ["c1", "a1", "b2"]


def test_a_value_that_another_item_had_stops_the_task(pipeline):
    def flow(context):
        todo = list(texts)
        for model in ("small", "large"):
            text = todo.pop()
            context.step("ask", lambda model, text=text: text, model)
        context.sleep(1)

    texts = "ab"
    pipeline.start(flow)
    texts = "ba"

    assert STOPS in pipeline.run(1).last_error


def test_objects_of_a_library_get_their_own_results(pipeline):
    def flow(context):
        return [context.step("read", io.StringIO(text).read) for text in texts], context.sleep(1)

    texts = "ab"
    pipeline.start(flow)
    texts = "ba"
    pipeline.run(1)

    assert pipeline.result[0] == ["b", "a"]


def test_rerun_changed_runs_a_step_with_other_captured_data_again_but_not_forever(pipeline):
    def flow(context):
        trace = uuid4().hex
        context.step("ask", lambda: trace and pipeline.effect("a"))
        for _ in range(3):
            context.sleep(1)

    pipeline.start(flow, rerun_changed=True)

    assert "`trace` differs" in pipeline.finish().last_error
    assert pipeline.effects == ["a", "a"]


@pytest.mark.parametrize("uses_orm", [False, True])
def test_a_database_row_gets_its_own_result(pipeline, tmp_path, uses_orm):
    def flow(context):
        with Session(engine) as session, closing(sqlite3.connect(tmp_path / "db")) as connection:
            connection.row_factory = sqlite3.Row
            found = (
                session.scalars(select(Ticket)) if uses_orm else connection.execute("select * from tickets")
            )
            rows = list(found)[skipped:]
            session.commit()  # this clears the rows' attributes
            ids = [context.step("read", lambda row: row.id if uses_orm else row["id"], row) for row in rows]
        context.sleep(1)
        return ids

    engine, skipped = create_engine(f"sqlite:///{tmp_path}/db"), 0
    Base.metadata.create_all(engine)
    with Session(engine) as session, session.begin():
        session.add_all(Ticket(id=number) for number in range(3))
    pipeline.start(flow)
    skipped = 1
    pipeline.run(1)
    engine.dispose()

    assert pipeline.result == [1, 2]


@dataclass
class Meter:
    calls: int = 0

    def count(self):
        self.calls += 1


CACHE, METER, SETTINGS = {}, Meter(), {"model": "small"}


@pytest.mark.costly
def test_global_state_that_steps_change_is_not_compared(pipeline):
    singleton = cache(Meter)

    def flow(context):
        for _ in range(2):
            context.step("cached", dict.setdefault, CACHE, "a", "b")
            context.step("count", Meter.count, METER)
            context.step("singleton", singleton().count)
        context.sleep(1)

    pipeline.start(flow)
    CACHE["other"] = METER.calls = singleton().calls = 9

    assert pipeline.run(1).state == "done", pipeline.task.last_error
    assert METER.calls == singleton().calls == 9


def test_the_error_for_an_argument_shows_the_field_and_both_values(pipeline, monkeypatch):
    def flow(context):
        context.step("ask", lambda settings: None, SETTINGS)
        for number in range(12):
            context.step("count", int, number)
        context.sleep(1)

    pipeline.start(flow)
    monkeypatch.setitem(SETTINGS, "model", "large")

    assert "settings['model'] was 'small' and is now 'large'" in pipeline.run(1).last_error


def test_the_id_of_a_retried_task_is_not_a_change(pipeline):
    def flow(context):
        context.step("mark", lambda job: pipeline.effect("mark"), {"path": f"/jobs/{context.task_id}"})
        context.approval(f"Continue {context.task_id}?")
        for name in "ab":
            context.options(retries=0).step(name, pipeline.effect, name)
            context.step("plain", len, context.task_id)

    pipeline.failures.update("ab")
    pipeline.start(flow)
    pipeline.answer(pipeline.questions[0])
    for _ in range(2):
        pipeline.store.requeue(pipeline.task.task_id)
        pipeline.run()

    assert (pipeline.task.state, pipeline.effects) == ("done", ["mark", "a", "a", "b", "b"])


@pytest.mark.parametrize("how", ["retry", "rerun", "continued"])
def test_a_later_step_finds_what_was_saved_under_the_tasks_id(pipeline, how):
    def count(task_id):
        pipeline.effect("count")
        return pipeline.effects.count(task_id)

    def flow(context, is_saved: bool = False):
        task_id = context.task_id
        if not is_saved:
            context.step("save", pipeline.effect, task_id)
            if how == "continued":
                context.continue_as_new(is_saved=True)
        return [task_id, context.options(retries=0).step("count", count, task_id)]

    pipeline.failures["count"] = 1
    first_id = pipeline.start(flow).task_id
    if how == "rerun":
        pipeline.handle = pipeline.handle.rerun("count")
    else:
        pipeline.handle.retry()

    assert pipeline.run().task_id != first_id
    assert pipeline.result == [first_id, 1]


def test_the_id_of_a_task_that_runs_again_from_a_step_is_not_a_change(pipeline):
    def flow(context):
        context.step("mark", len, context.task_id)
        return context.step("ask", pipeline.effect, "a")

    pipeline.start(flow)
    pipeline.handle = pipeline.handle.rerun("ask")
    pipeline.run()

    assert pipeline.result == "a2"


@pytest.mark.parametrize(("collect", "item"), [(iter, str), (list, list)])
def test_as_completed_behind_a_semaphore_keeps_its_order(pipeline, collect, item):
    orders, kept = [], []

    async def flow(context):
        async def branch(text):
            async with slots:
                return await context.step("ask", pipeline.effect, text[0])

        slots, coroutines = asyncio.Semaphore(2), list(map(branch, map(item, "abcdefgh")))
        kept.append(coroutines)  # so that the next run has other addresses
        orders.append([await each for each in asyncio.as_completed(collect(coroutines))])
        await context.sleep(1)

    pipeline.start(flow)
    pipeline.run(1)

    assert orders[0] == orders[1]
