"""A task records it if a result is reused despite a difference, or a change may be lost."""

import io
import json
from concurrent.futures import ThreadPoolExecutor
from functools import cached_property
from uuid import uuid4

import pytest

from tessera.testing import run_task


def captured(context, text):
    context.step("check", lambda: len(text))


def in_a_buffer(context, text):
    context.step("check", io.StringIO.getvalue, io.StringIO(text))


def as_argument(context, text):
    context.step("check", len, text)


def keyed(context, text):
    context.options(key="once").step("check", len, text)


def test_an_edit_is_recorded_once_and_without_its_values(pipeline):
    def flow(context):
        text = current
        context.step("moderate", lambda: len(text))
        context.sleep(1)
        context.sleep(1)
        return {context.options(retries=0).step("publish", pipeline.effect, "publish")}

    current = "kind words"
    pipeline.failures["publish"] = 1
    pipeline.start(flow)
    assert pipeline.doubts == []
    current = "rude words"
    pipeline.store.requeue(pipeline.finish().task_id)

    assert pipeline.finish().state == "done"
    assert pipeline.doubts == [
        "step 'moderate' keeps its recorded result, although the captured variable `text` differs from the "
        "earlier attempt. If that value must stay the same, get it from a step"
    ]


@pytest.mark.parametrize("edited", ["old", "new"])
@pytest.mark.parametrize(
    ("call", "reuses", "remark"),
    [
        (captured, True, "may be another item's result"),
        (as_argument, True, "may be another item's result"),
        (keyed, False, "has the same key"),
        (in_a_buffer, False, "argument 1 differs"),
    ],
)
def test_every_way_to_reuse_a_result_is_recorded(pipeline, call, reuses, remark, edited):
    def flow(context):
        call(context, text)
        context.sleep(1)

    text = "old"
    pipeline.start(flow, reuse_changed=reuses)
    text = edited

    assert pipeline.run(1).state == "done"
    assert [remark in each for each in pipeline.doubts] == [True] * (edited == "new")


def test_a_reused_answer_and_child_are_recorded(pipeline):
    def count(text: str) -> int:
        return len(text)

    async def flow(context):
        await context.call(child, text)
        await context.approval(text)

    child = pipeline.child(count)
    text = "old"
    pipeline.start(flow, reuse_changed=True)
    text = "new"
    task = pipeline.answer("old")

    assert [each.step for each in pipeline.store.doubts(task.task_id).doubts] == ["count", "approval"]


def test_a_step_that_runs_again_has_no_doubt(pipeline):
    def flow(context):
        context.options(key="once").step("ask", lambda request: pipeline.effect("a"), uuid4().hex)

    pipeline.failures["a"] = 1
    pipeline.start(flow)

    assert (pipeline.finish().state, pipeline.doubts) == ("done", [])


def test_a_part_that_a_client_creates_on_first_use_has_no_doubt(pipeline):
    class Client:
        @cached_property
        def encoder(self):
            return json.JSONEncoder()

    client = Client()
    task = pipeline.deploy(lambda context: context.step("encode", client.encoder.encode, "a"))

    assert run_task(task).doubts == []


def test_a_rare_change_in_a_pool_is_recorded_before_any_replay(pipeline):
    def flow(context):
        def check(number):
            if number in (7, 11):
                flagged.append(number)

        flagged = []
        with ThreadPoolExecutor(3) as pool:
            list(pool.map(lambda number: context.step("check", check, number), range(12)))
        context.approval("Continue?")

    pipeline.start(flow)

    (doubt,) = pipeline.doubts
    assert "`flagged` (list), and a replay may not repeat that change exactly" in doubt


def test_numbered_steps_and_new_generations_add_few_doubts(pipeline):
    def flow(context, rounds: int):
        for number in range(15):
            context.step(f"page {number}", next, iter("a"))
        if rounds:
            context.continue_as_new(rounds - 1)

    pipeline.start(flow, 2)

    assert len(pipeline.doubts) == 10
    assert pipeline.doubts[-1].endswith("Further steps with this doubt are not listed")


def test_run_task_returns_the_doubts_of_children(pipeline):
    def ask(context) -> set[int]:
        request = uuid4().hex
        return {context.step("ask", lambda: len(request))}

    task = pipeline.deploy(lambda context: list(context.call(child)))
    child = pipeline.app.task(ask)
    run = run_task(task)

    assert (run.result, [each.step for each in run.doubts]) == ([32], ["ask"])
