"""A workflow with a budget asks before it ends if it has run steps, but recorded no cost."""

import pytest

from tessera.durable import record_cost
from tessera.testing import run_task

pytestmark = pytest.mark.costly


def call(cost):
    if cost is not None:
        record_cost(cost)


def ask(context, cost):
    context.step("ask", call, cost)
    context.sleep(1)
    context.step("save", str)


@pytest.mark.parametrize(("cost", "count"), [(None, 1), (0, 0), (0.1, 0)])
@pytest.mark.parametrize("in_child", [False, True])
def test_any_recorded_cost_in_the_workflow_is_enough(pipeline, cost, count, in_child):
    def parent(context, cost):
        context.call(child, None)
        context.call(child, cost)

    child = pipeline.child(ask)
    pipeline.start(parent if in_child else ask, cost, budget_usd=1)

    task = [pipeline.run(60) for _ in range(3)][-1]

    assert task.state == ("waiting" if count else "done")
    assert ["none recorded a cost" in each for each in pipeline.questions] == [True] * count


@pytest.mark.parametrize("reply", ["Hi", {"object": "chat.completion", "model": "gpt-4o", "usage": None}])
def test_one_answer_releases_the_result_and_repeats_no_step(pipeline, reply):
    def flow(context):
        context.approval("Start?")
        return context.step("ask", lambda: pipeline.effect("ask") and reply)

    pipeline.start(flow, budget_usd=1)
    assert pipeline.answer("Start?").state == "waiting"

    assert pipeline.answer(*pipeline.questions, "finish").state == "done"
    assert (pipeline.result, pipeline.effects) == (reply, ["ask"])


@pytest.mark.parametrize("has_budget", [False, True])
def test_no_question_without_a_budget_or_without_steps(pipeline, has_budget):
    if has_budget:
        pipeline.start(lambda context: context.sleep(1), budget_usd=1)
    else:
        pipeline.start(ask, None)

    assert pipeline.finish().state == "done"


def test_no_question_in_a_test_whose_model_may_be_a_mock(pipeline):
    assert run_task(pipeline.deploy(ask, budget_usd=1), None).result is None


def test_a_copy_may_reuse_the_paid_steps(pipeline):
    pipeline.start(ask, 0.1, budget_usd=1)
    task_id = pipeline.finish().task_id
    (key,) = [each.key for each in pipeline.store.steps(task_id).steps if each.name == "save"]
    copy = pipeline.store.rerun(task_id, from_step=key)
    pipeline.run()

    assert pipeline.store.task(copy).state == "done"
