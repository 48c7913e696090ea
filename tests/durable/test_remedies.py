"""Each test provokes a replay error, follows one of the remedies that it suggests, and finishes the task."""

import asyncio
import os
import threading
from dataclasses import make_dataclass

import httpx
import pytest

from tessera.durable import register_codec
from tessera.durable.errors import Suspended
from tessera.testing import run_task


def follow(pipeline, advice, function, *, from_scratch=False, **options):
    """Check that the task fails with some advice. Then deploy `function`, retry, and return the result."""
    failed = pipeline.finish()
    assert advice in failed.last_error
    pipeline.deploy(function, **options)
    pipeline.store.requeue(failed.task_id, from_scratch=from_scratch)
    assert pipeline.finish().state == "done", pipeline.task.last_error
    return pipeline.result


@pytest.fixture
def pending(pipeline):
    return lambda: [row for row in "abc" if row not in pipeline.effects]


@pytest.mark.parametrize("remedy", [{"rerun_changed": True}, {"from_scratch": True}])
def test_read_pending_items_in_a_step(pipeline, pending, remedy):
    def flow(context):
        for row in context.step("pending", pending) if is_fixed else pending():
            context.step("finish", pipeline.effect, row)
            context.sleep(1)

    is_fixed = False
    pipeline.start(flow)
    error = pipeline.finish().last_error
    is_fixed = True
    follow(pipeline, "read it in a step", flow, **remedy)

    assert pipeline.effects == ["a", "b", "c"]
    assert error.index("in a step") < error.index("If the recorded result is still right")


def test_give_each_call_a_key(pipeline, pending):
    def flow(context):
        for row in pending():
            own = context.options(key=row) if is_fixed else context
            own.step("finish", lambda row=row: pipeline.effect(row))
            own.sleep(1)

    is_fixed = False
    pipeline.start(flow)
    pipeline.finish()
    is_fixed = True
    follow(pipeline, "`row` differs", flow, rerun_changed=True)
    assert pipeline.effects == ["a", "b", "c"]

    pipeline.effects.clear()
    pipeline.start(flow)
    assert (pipeline.finish().state, pipeline.effects) == ("done", ["a", "b", "c"])


def test_give_the_step_after_a_keyed_loop_a_key(pipeline, pending):
    def flow(context):
        for row in pending():
            context.options(key=row).step("finish", pipeline.effect, row)
            context.options(key=row).sleep(1)
        context.options(key=key).step("report", pipeline.effect, "report")

    key = None
    pipeline.start(flow)
    pipeline.finish()
    key = "report"
    follow(pipeline, "give it a key too", flow)

    assert pipeline.effects == ["a", "b", "c", "report"]


@pytest.mark.costly
@pytest.mark.parametrize(
    ("advice", "prompt", "remedy", "result"),
    [
        ("restore the earlier code", "old", {}, ["pay1", "old1"]),
        ("--rerun-changed", "new", {"rerun_changed": True}, ["pay1", "new1"]),
        ("--reuse-changed", "new", {"reuse_changed": True}, ["pay1", "old1"]),
        ("has changed", "new", {"from_scratch": True}, ["pay2", "new1"]),
    ],
)
def test_an_edited_prompt(pipeline, advice, prompt, remedy, result):
    def version(prompt):
        async def flow(context):
            results = [await context.step("ask", pipeline.effect, text) for text in ("pay", prompt)]
            await context.sleep(1)
            return results

        return flow

    pipeline.start(version("old"))
    pipeline.deploy(version("new"))

    assert follow(pipeline, advice, version(prompt), **remedy) == result


@pytest.mark.parametrize("from_scratch", [False, True])
def test_a_result_that_no_longer_fits_its_type(pipeline, from_scratch):
    def version(field):
        kind = make_dataclass("Answer", [(field, int)])

        def ask() -> kind:
            return kind(1)

        return lambda context: (vars(context.step("ask", ask)), context.sleep(1))[0]

    pipeline.start(version("old"))
    pipeline.deploy(version("new"))
    field = "new" if from_scratch else "old"

    assert "-changed" not in pipeline.finish().last_error  # neither declaration would help
    assert follow(pipeline, "restore the earlier", version(field), from_scratch=from_scratch) == {field: 1}


def test_give_calls_with_one_key_their_own(pipeline):
    def version(key):
        return lambda context: [context.options(key=key or x).step("ask", pipeline.effect, x) for x in "ab"]

    pipeline.start(version("same"))

    assert follow(pipeline, "Give each its own key", version(None), from_scratch=True) == ["a2", "b1"]


@pytest.mark.parametrize("from_scratch", [False, True])
def test_a_change_to_a_renamed_variable(pipeline, from_scratch):
    def before(context):
        found = []
        context.step("find", lambda: found.append(1))
        return context.sleep(1) or found

    def renamed(context):
        items = []
        context.step("find", lambda: items.append(1))

    def returning(context):
        items = [context.step("find", lambda: 1)]
        return context.sleep(1) or items

    pipeline.start(before)
    pipeline.deploy(renamed)
    advice, fixed = (
        ("Return the data from the step", returning) if from_scratch else ("no longer uses", before)
    )

    assert follow(pipeline, advice, fixed, from_scratch=from_scratch) == [1]


def test_set_a_missing_variable(pipeline, monkeypatch):
    def flow(context):
        headers = {}
        context.step("log in", lambda: headers.update(key=os.environ["SERVICE_KEY"]))
        return context.sleep(1) or headers["key"][:3]

    monkeypatch.setenv("SERVICE_KEY", "old-sesame-0123456789")
    pipeline.start(flow)
    monkeypatch.delenv("SERVICE_KEY")
    pipeline.finish()
    monkeypatch.setenv("SERVICE_KEY", "old-sesame-0123456789")

    assert follow(pipeline, "Set it on all workers", flow) == "old"


def test_catch_an_exception_inside_its_step(pipeline):
    def fetch():
        request = httpx.Request("GET", "http://127.0.0.1/")
        httpx.Response(403, headers={"Set-Cookie": "a=b"}, request=request).raise_for_status()

    def cookie(call):
        try:
            call()
        except httpx.HTTPStatusError as error:
            return error.response.headers["Set-Cookie"]

    def before(context):
        return cookie(lambda: context.step("fetch", fetch)), context.sleep(1)

    def after(context):
        return context.step("fetch", cookie, fetch), context.sleep(1)

    pipeline.start(before)

    assert follow(pipeline, "Catch the exception inside the step", after, from_scratch=True)[0] == "a=b"


def test_register_a_codec_for_an_attribute_of_an_exception(pipeline):
    class Cursor:
        def __init__(self, page):
            self.page = page

    def fetch():
        error = ValueError()
        error.cursor = Cursor(7)
        raise error

    def flow(context):
        try:
            context.step("fetch", fetch)
        except ValueError as error:
            return context.sleep(1) or error.cursor.page

    pipeline.start(flow)
    pipeline.finish()
    register_codec(Cursor, lambda cursor: cursor.page, Cursor)

    assert follow(pipeline, "register_codec", flow, from_scratch=True) == 7


def test_run_the_step_of_a_thread(pipeline):
    def version(run):
        async def flow(context):
            await asyncio.to_thread(lambda: run(context.step("ask", pipeline.effect, "a")))

        return flow

    pipeline.start(version(id))
    follow(pipeline, "asyncio.run(context.step(...))", version(asyncio.run))

    assert pipeline.effects == ["a"]


@pytest.mark.costly
def test_raise_an_interruption_again(pipeline):
    def version(raises):
        async def flow(context):
            while True:
                try:
                    return await context.sleep(1) or "woke"
                except (asyncio.CancelledError, Suspended):
                    if raises:
                        raise

        return flow

    pipeline.start(version(raises=False))

    assert follow(pipeline, "it must raise it again", version(raises=True)) == "woke"


def test_a_with_block_releases_its_lock_when_a_cleanup_is_skipped(pipeline):
    def flow(context):
        with lock:
            try:
                context.sleep(1)
            finally:
                context.step("clean", pipeline.effect, "clean")

    lock = threading.Lock()
    pipeline.start(flow)

    assert not lock.locked()
    assert (pipeline.finish().state, pipeline.effects) == ("done", ["clean"])


def test_own_retries_come_before_a_handler_that_uses_a_result(pipeline):
    def flow(context):
        try:
            return context.options(retries=2).step("ask", pipeline.effect, "a")
        except ConnectionError as error:
            raise ValueError(context.step("report", pipeline.effect, "report")) from error

    pipeline.failures["a"] = 2

    assert (run_task(pipeline.deploy(flow)).result, pipeline.effects) == ("a3", ["a"] * 3)


def test_discard_the_handler_of_a_fixed_bug(pipeline):
    def flow(context):
        try:
            return context.step("ask", pipeline.effect, fields["name"])
        except KeyError:
            context.step("mark failed", pipeline.effect, "failed")
            raise

    fields = {}
    pipeline.start(flow, retries=0)
    fields["name"] = "a"
    pipeline.handle.retry()
    assert "retry with --from-failure" in pipeline.run().last_error
    pipeline.handle.retry(from_failure=True)

    assert (pipeline.run().state, pipeline.effects) == ("done", ["failed", "a"])
