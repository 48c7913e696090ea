"""`run_task` with a replay after every step, and with a prepared store."""

import asyncio
import traceback
from concurrent.futures import ThreadPoolExecutor
from contextlib import chdir
from pathlib import Path
from tempfile import TemporaryDirectory
from unittest.mock import Mock

import pytest

import tessera
from tessera.durable import record_cost
from tessera.errors import NotFound
from tessera.testing import World, run_task, run_task_async, temporary_store

PENDING = []  # stands in for a database


@pytest.fixture
def app(tmp_path):
    return tessera.App(tmp_path / "own.db")


def model(text):
    record_cost(0.1)
    return text.upper()


def finish(item):
    PENDING.remove(item)


async def removes_in_the_step(context):
    for item in list(PENDING):
        await context.step("finish", finish, item)


def removes_after_the_step(context):
    for item in list(PENDING):
        context.step("ask", model, item)
        finish(item)


async def captures_the_item(context):
    while PENDING:
        item = PENDING[0]
        await context.step("finish", lambda: finish(item))  # noqa: B023


async def loops_after_a_failure(context):
    try:
        await context.step("parse", int, "x")
    except ValueError:
        await removes_in_the_step(context)


@pytest.mark.costly
@pytest.mark.parametrize(
    "function", [removes_in_the_step, removes_after_the_step, captures_the_item, loops_after_a_failure]
)
def test_a_loop_over_changing_items_is_found(app, function):
    task = app.task(function)
    PENDING[:] = "abc"
    run_task(task)

    PENDING[:] = "abc"
    with pytest.raises(AssertionError, match="a replay raised CodeChanged"):
        run_task(task, check_replay="every_step")


@pytest.mark.costly
@pytest.mark.parametrize("check", [True, "every_step"])
@pytest.mark.parametrize("steps_between", range(3))
def test_a_traceback_in_an_argument_is_found(app, check, steps_between):
    @app.task
    async def report(context, with_traceback: bool):
        try:
            await context.step("parse", int, "x")
        except ValueError as error:
            text = traceback.format_exc() if with_traceback else str(error)
        for number in range(steps_between):
            await context.step("other", str, number)
        await context.step("report", model, text)

    run_task(report, False, check_replay=check)
    with pytest.raises(AssertionError, match="not deterministic") as raised:
        run_task(report, True, check_replay=check)
    assert "'report'" in str(raised.value.__cause__)


def test_files_that_a_crash_would_lose_are_lost(app):
    @app.task
    def convert(context) -> bool:
        with TemporaryDirectory() as directory, chdir(directory):
            context.step("write", lambda: Path("page").touch())
            return context.step("find", lambda: Path("page").exists())

    assert run_task(convert).result is True
    assert asyncio.run(run_task_async(convert, check_replay="every_step")).result is False


@pytest.mark.costly
def test_a_correct_task_reports_the_same_run(app):
    @app.task
    def child(context, text: str) -> list[str]:
        context.step("outer", lambda: [context.step("inner", model, each) for each in "xy"])
        with ThreadPoolExecutor(3) as pool:
            return list(pool.map(lambda each: context.step("pooled", model, each), text))

    @app.task(retries=1, budget_usd=10)
    async def parent(context) -> list:
        async def chain(text):
            return await context.step("second", model, await context.step("first", model, text))

        try:
            async with asyncio.TaskGroup() as group:
                approval = group.create_task(context.approval("Continue?"))
                children = group.create_task(context.map(child, ["abcdef", "gh"]))
                texts = await asyncio.gather(chain("a"), chain("b"))
            await context.step("flaky", model, await context.receive(str))
            await context.sleep(60)
            return [approval.result(), children.result(), texts]
        finally:
            await context.step("clean up", model, "z")

    def summary(check):
        fakes = {"flaky": Mock(side_effect=[OSError(), "ok"])}
        run = run_task(parent, approvals=[True], send_messages=["hi"], fake_steps=fakes, check_replay=check)
        totals = round(run.cost_usd, 6), run.unpriced_calls, run.elapsed_seconds, len(run.errors)
        return run.result, sorted(run.step_names), run.questions, totals

    assert summary("every_step") == summary(True)


def test_a_step_can_wait_for_a_later_one(app):
    ready = asyncio.Event()

    @app.task
    async def overlap(context):
        async def signal():
            ready.set()

        async def produce():
            await context.step("prepare", model, "a")
            await context.step("signal", signal)

        await asyncio.gather(context.step("consume", ready.wait), produce())

    assert sorted(run_task(overlap, check_replay="every_step").step_names) == ["consume", "prepare", "signal"]


@pytest.mark.costly
def test_a_prepared_store_serves_several_runs(app):
    @app.task
    def shout(context, sha256: str) -> str:
        context.sleep(100 * 86_400)
        return context.step("shout", lambda: model(app.store.get_blob(sha256).decode()))

    with temporary_store(World()) as store, app.using(store):
        store.define_queue("other")
        other = store.enqueue(queue="other", kind="other", brief={})
        upload = store.put_blob(b"hello")
        with pytest.raises(NotFound):
            run_task(shout, upload)
        with pytest.raises(NotFound):
            run_task(shout, "0" * 64, store=store)

        for _ in range(3):
            run = run_task(shout, upload, store=store)
            assert (run.result, run.step_names, run.enqueued) == ("HELLO", ["shout"], [])
            assert (run.cost_usd, run.elapsed_seconds) == (pytest.approx(0.1), 100 * 86_400)
        assert store.task(other).state == "ready"


def test_a_task_keeps_its_own_argument_named_store(app):
    @app.task
    def order(store: str | None = "online") -> str | None:
        return store

    assert [run_task(order, store=each).result for each in ("Berlin", None)] == ["Berlin", None]
    assert run_task(order).result == "online"


def test_mistaken_options_are_explained(app):
    task = app.task(removes_in_the_step)

    with pytest.raises(ValueError, match='"every_step", not'):
        run_task(task, check_replay="each_step")
    with temporary_store() as store, pytest.raises(ValueError, match=r"temporary_store\(World\(\)\)"):
        run_task(task, store=store)
