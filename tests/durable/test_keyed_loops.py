"""A loop over pending items continues after a replay if its calls have keys."""

import asyncio
from concurrent.futures import ThreadPoolExecutor
from dataclasses import make_dataclass
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import Mock
from uuid import UUID, uuid4

import pytest
from pydantic import create_model

from tessera.durable.history.replay import Replay
from tessera.testing import run_task

Model = create_model("Model", id=(int, ...), __module__=__name__)


class Plain:
    def __init__(self, number):
        self.id = number


FORMS = {
    "int": int,
    "str": str,
    "float": float,
    "bytes": bytes,
    "dict": lambda number: {"id": number},
    "list": lambda number: [number],
    "tuple": lambda number: (number,),
    "path": lambda number: Path(str(number)),
    "uuid": lambda number: UUID(int=number),
    "dataclass": make_dataclass("Row", ["id"]),
    "model": lambda number: Model(id=number),
    "namespace": lambda number: SimpleNamespace(id=number),
    "object": Plain,
}
ROWS = []
FINISHED = []


@pytest.fixture(autouse=True)
def rows():
    ROWS[:] = "abc"
    FINISHED.clear()


def pending():
    return [row for number, row in enumerate(ROWS) if number not in FINISHED]


def finish(row):
    FINISHED.append(ROWS.index(row))


def keyed(context, row):
    return context.options(key=f"row-{ROWS.index(row)}")


async def in_for(context):
    for row in pending():
        await keyed(context, row).step("finish", finish, row)


def synchronous(context):
    for _, row in enumerate(pending()):
        keyed(context, row).step("finish", finish, row=row)


async def in_branches(context):
    async def branch(row):
        async with one_at_a_time:
            await keyed(context, row).step("finish", finish, row)

    one_at_a_time = asyncio.Lock()
    await asyncio.gather(*map(branch, pending()))


def in_threads(context):
    with ThreadPoolExecutor(1) as pool:
        list(pool.map(lambda row: keyed(context, row).step("finish", finish, row), pending()))


@pytest.mark.costly
@pytest.mark.parametrize("flow", [in_for, synchronous, in_branches, in_threads])
@pytest.mark.parametrize("form", FORMS)
def test_each_item_is_finished_once(pipeline, flow, form):
    ROWS[:] = map(FORMS[form], range(3))

    run_task(pipeline.deploy(flow), check_replay="every_step")

    assert FINISHED == [0, 1, 2]


@pytest.mark.parametrize("method", ["call", "enqueue"])
def test_children_and_waits_can_have_keys(pipeline, method):
    async def flow(context):
        for row in pending():
            await getattr(keyed(context, row), method)(child, row)
            await keyed(context, row).sleep(1)

    child = pipeline.child(finish)
    pipeline.start(flow)

    assert (pipeline.finish().state, FINISHED) == ("done", [0, 1, 2])


@pytest.mark.parametrize("items", [[], ["a"], [{"id": 1}, {"id": 2}]])
def test_a_random_key_does_not_pay_twice(pipeline, items):
    def pay(context):
        order = uuid4().hex
        context.options(key=order).step("pay", FINISHED.append, order)

    def flow(context):
        for _ in items:
            pay(context)
        pay(context)
        context.step("last", int)

    pipeline.start(flow)
    pipeline.handle = pipeline.handle.rerun("last")

    assert "has changed since an earlier attempt" in pipeline.run().last_error
    assert "reuse-changed" not in pipeline.task.last_error
    assert len(FINISHED) == len(items) + 1


@pytest.mark.costly
def test_a_new_item_is_not_compared_with_every_finished_one(pipeline, monkeypatch):
    async def flow(context):
        await in_for(context)
        await context.options(key="rest").sleep(1)

    ROWS[:] = range(100)
    pipeline.start(flow)
    ROWS[:] = range(200)
    compared = Mock(side_effect=lambda original, *args: original(*args))
    for method in (Replay.differences, Replay._conflicts):
        monkeypatch.setattr(Replay, method.__name__, lambda *args, method=method: compared(method, *args))

    assert (pipeline.run(1).state, FINISHED) == ("done", ROWS)
    assert compared.call_count < 500


def test_a_map_over_nothing_returns_without_waiting(pipeline):
    def double(number):
        return 2 * number

    def flow(context):
        return context.map(child, [])

    child = pipeline.child(double)
    task = pipeline.start(flow)

    assert (task.state, task.attempts) == ("done", 1)
    assert pipeline.handle.result() == []
