"""One budget covers a workflow's steps, children and retries."""

import asyncio

import pytest

from tests.durable.paid_steps import payer


def allow(pipeline):
    (question,) = pipeline.questions
    return pipeline.answer(question, "allow")


@pytest.mark.parametrize(
    ("budget", "spent"),
    [({"budget_usd": 2}, "$2.00 of $2.00"), ({"budget_tokens": 150}, "200 of 150 tokens")],
    ids=["dollars", "tokens"],
)
@pytest.mark.parametrize("is_async", [False, True])
def test_no_step_starts_until_more_is_allowed(pipeline, budget, spent, is_async):
    pay = payer(pipeline, input_tokens=70, output_tokens=30)

    def flow(context):
        try:
            return [context.step("pay", pay, name) for name in "abcde"]
        except Exception:
            return "the pause is not an error"

    async def async_flow(context):
        return [await context.step("pay", pay, name) for name in "abcde"]

    pipeline.start(async_flow if is_async else flow, **budget)
    assert pipeline.run(86_400).attempts == 1
    assert pipeline.effects == list("ab")
    assert spent in pipeline.questions[0]
    allow(pipeline)
    assert pipeline.effects == list("abcd")
    assert allow(pipeline).failures == 0

    assert pipeline.result == [f"{name}1" for name in "abcde"]
    assert (pipeline.handle.cost().usd, pipeline.handle.cost().tokens) == (5, 500)


def test_children_share_the_budget_and_raise_one_question(pipeline):
    def leaf(context, number: int):
        return context.step("pay", payer(pipeline), number)

    def branch(context, first: int):
        return len(context.map(leaves, range(first, first + 5)))

    def flow(context):
        return context.map(branches, [0, 5])

    leaves, branches = pipeline.child(leaf), pipeline.child(branch)
    pipeline.start(flow, budget_usd=6)
    (asked,) = pipeline.store.questions(open=True).questions
    assert (len(pipeline.effects), asked.task_id) == (6, pipeline.handle.task_id)
    allow(pipeline)

    assert pipeline.result == [5, 5]
    assert sorted(pipeline.effects) == [str(number) for number in range(10)]
    assert pipeline.handle.cost().usd == pipeline.handle.cost().budget.spent_usd == 10


@pytest.mark.parametrize(("own", "shared"), [(2, 10), (2, 2), (10, 2)])
def test_the_smaller_of_a_childs_and_its_parents_budget_holds(pipeline, own, shared):
    def leaf(context, names: str):
        return [context.step("pay", payer(pipeline), name) for name in names]

    def flow(context):
        return context.map(leaves, ["abc"])

    leaves = pipeline.child(leaf, budget_usd=own)
    pipeline.start(flow, budget_usd=shared)
    assert pipeline.effects == list("ab")
    (asked,) = pipeline.store.questions(open=True).questions
    assert (asked.task_id == pipeline.handle.task_id) == (shared <= own)
    pipeline.store.answer(asked.question_id, "allow")

    assert pipeline.run().state == "done"
    assert pipeline.handle.cost().budget.spent_usd == 3


def test_an_enqueued_task_has_only_its_own_budget(pipeline):
    def other(context):
        return [context.step("pay", payer(pipeline), name) for name in "abc"]

    def flow(context):
        context.enqueue(task.options(budget_usd=2))

    task = pipeline.child(other)
    pipeline.start(flow, budget_usd=1)

    assert (pipeline.effects, pipeline.handle.cost().budget.spent_usd) == (list("ab"), 0)


def test_failed_tries_and_requeues_count(pipeline):
    def flow(context):
        return context.step("pay", payer(pipeline), "a")

    pipeline.failures["a"] = 4
    pipeline.start(flow, budget_usd=4)
    assert pipeline.finish().state == "dead"
    pipeline.store.requeue(pipeline.handle.task_id, from_scratch=True)
    for _ in range(3):
        pipeline.run(600)
    assert len(pipeline.effects) == 4
    allow(pipeline)

    assert (pipeline.result, pipeline.handle.cost().usd) == ("a5", 5)


def test_a_steps_own_retries_stop_too(pipeline):
    def flow(context):
        return context.options(retries=50, backoff=0).step("pay", payer(pipeline), "a")

    pipeline.failures["a"] = 4
    pipeline.start(flow, budget_usd=3)
    assert len(pipeline.effects) == 3
    allow(pipeline)

    assert (pipeline.result, pipeline.handle.cost().usd) == ("a5", 5)


def test_a_running_step_finishes_and_is_kept(pipeline):
    async def slow():
        while not pipeline.questions:
            await asyncio.sleep(0.005)
        return payer(pipeline)("slow")

    async def flow(context):
        async def fast():
            return [await context.step("pay", payer(pipeline), name) for name in "ab"]

        return await asyncio.gather(context.step("slow", slow), fast())

    pipeline.start(flow, budget_usd=1)
    assert pipeline.effects == ["a", "slow"]
    allow(pipeline)

    assert pipeline.result == ["slow1", ["a1", "b1"]]


def test_an_enqueue_overrides_the_declared_budget_which_also_covers_other_enqueues(pipeline):
    def flow(context):
        return [context.step("pay", payer(pipeline), name) for name in "abc"]

    task = pipeline.deploy(flow, budget_usd=1)
    pipeline.handle = task.options(budget_usd=3).enqueue()
    assert pipeline.run().state == "done"
    pipeline.handle = task.handle(pipeline.store.enqueue(queue="default", kind="flow", brief={}))

    assert pipeline.run().state != "done"
    assert len(pipeline.effects) == 4


def test_cancelling_withdraws_the_question(pipeline):
    def flow(context):
        return [context.step("pay", payer(pipeline), name) for name in "ab"]

    pipeline.start(flow, budget_usd=1)
    pipeline.handle.cancel()

    assert (pipeline.run().state, pipeline.questions, pipeline.effects) == ("cancelled", [], ["a"])


def test_prices_come_from_the_list_and_a_model_without_one_is_named(pipeline):
    def flow(context):
        for model in ("gpt-4o-2024-08-06", "openai/gpt-4o-2024-08-06", "home-made-7b"):
            context.step("ask", payer(pipeline, None, model=model, input_tokens=1_000_000), model)

    pipeline.start(flow, budget_usd=100)

    cost = pipeline.handle.cost()
    assert (cost.usd, cost.tokens, cost.unpriced_models) == (5, 3_000_000, ["home-made-7b"])


def test_a_model_without_a_price_stops_at_the_token_ceiling(pipeline):
    def flow(context):
        for name in "abc":
            context.step("ask", payer(pipeline, None, model="home-made-7b", input_tokens=20_000), name)

    assert pipeline.start(flow, budget_usd=0.01).wait_reason == "budget"
    assert pipeline.effects == ["a", "b"]
    assert "40,000 tokens without a price" in pipeline.questions[0]
