"""What happens to unfinished tasks when their code changes."""

import asyncio
from uuid import UUID, uuid4

import pytest
from pydantic import BaseModel, Field

from tessera.durable import idempotency_key
from tessera.testing import run_task


@pytest.fixture(params=["sequential", "concurrent"])
def publishing(request, pipeline):
    """Returns a version of a task function that drafts, notifies, asks and publishes."""

    def version(prompt, question="Publish?", key=None):
        async def publish(context):
            draft = await context.options(key=key).step("draft", pipeline.effect, prompt)
            await context.step("notify", pipeline.effect, "notify")
            return await context.approval(question) and draft

        async def gathered(context):
            return (await asyncio.gather(publish(context), context.sleep(0)))[0]

        return publish if request.param == "sequential" else gathered

    return version


def test_an_edited_prompt_fails_until_the_recorded_results_are_reused(pipeline, publishing):
    pipeline.start(publishing("old"))
    pipeline.deploy(publishing("new", "Publish it?"))
    assert "--reuse-changed" in pipeline.answer("Publish?").last_error

    pipeline.deploy(publishing("new", "Publish it?"), reuse_changed=True)
    pipeline.store.requeue(pipeline.task.task_id)
    pipeline.run()

    assert (pipeline.result, pipeline.effects) == ("old1", ["old", "notify"])


def test_an_approval_does_not_cover_a_draft_that_was_written_again(pipeline, publishing):
    pipeline.start(publishing("old"))
    pipeline.deploy(publishing("new"), rerun_changed=True)

    assert pipeline.answer("Publish?").state == "waiting"
    pipeline.answer("Publish?")
    assert (pipeline.result, pipeline.effects) == ("new1", ["old", "notify", "new"])


def test_a_rollback_does_not_move_an_approval_to_the_earlier_draft(pipeline, publishing):
    pipeline.start(publishing("old"))
    pipeline.deploy(publishing("new"), rerun_changed=True)
    pipeline.answer("Publish?", False)
    pipeline.deploy(publishing("old"), rerun_changed=True)
    pipeline.answer("Publish?", True)

    assert pipeline.result is False


@pytest.mark.costly
@pytest.mark.parametrize(("first_key", "prompt"), [("draft", "old"), (None, "old")])
def test_a_key_identifies_a_step(pipeline, publishing, first_key, prompt):
    pipeline.start(publishing("old", key=first_key))
    pipeline.deploy(publishing(prompt, key="draft"))
    pipeline.answer("Publish?")

    assert pipeline.result == "old1"


def test_a_key_cannot_be_shared_by_different_calls(pipeline):
    def flow(context):
        return [context.options(key="same").step("ask", pipeline.effect, name) for name in "aab"]

    assert "Give each its own key" in pipeline.start(flow).last_error
    assert pipeline.effects == ["a", "a"]


def test_gathered_children_with_random_arguments_are_not_created_again(pipeline):
    class Request(BaseModel):
        id: UUID = Field(default_factory=uuid4)

    @pipeline.child
    def child(request: Request) -> None: ...

    async def flow(context):
        await asyncio.gather(context.call(child, Request()), context.call(child, Request()))

    task = pipeline.start(flow)

    assert (task.state, len(task.children)) == ("dead", 2)
    assert "has changed" in task.last_error


def test_a_changed_map_runs_only_the_new_items(pipeline):
    items = ["a", "b"]

    @pipeline.child
    def child(name: str) -> str:
        return pipeline.effect(name)

    def flow(context):
        results = context.map(child, items)
        context.sleep(1)
        return results

    pipeline.start(flow, rerun_changed=True)
    items[:] = "cb"
    pipeline.run(1)

    assert pipeline.result == ["c1", "b1"]


@pytest.mark.costly
@pytest.mark.parametrize("is_requeued", [False, True])
def test_a_patch_applies_only_where_the_old_code_has_not_run(pipeline, is_requeued):
    async def before(context):
        await context.step("draft", pipeline.effect, "draft")
        await context.approval("Publish?")

    async def after(context):
        if context.patched("research"):
            await context.step("research", pipeline.effect, "research")
        await before(context)
        if context.patched("announce"):
            await context.step("announce", pipeline.effect, "announce")
        await context.sleep(1)

    task = pipeline.start(before)
    pipeline.deploy(after)
    if is_requeued:
        pipeline.handle.cancel()
        pipeline.store.requeue_tasks([task.task_id])
        pipeline.run()
    pipeline.answer("Publish?")
    assert (pipeline.run(1).state, pipeline.effects) == ("done", ["draft", "announce"])

    pipeline.start(after)
    pipeline.answer("Publish?")
    assert (pipeline.run(1).state, pipeline.effects[2:]) == ("done", ["research", "draft", "announce"])


@pytest.mark.parametrize(("names", "state"), [("ac", "done"), ("cba", "done"), ("axbc", "dead")])
def test_steps_may_be_removed_or_reordered_but_not_inserted(pipeline, names, state):
    def version(names):
        async def flow(context):
            for name in names:
                assert await context.step(name, pipeline.effect, name) == f"{name}1"
            await context.approval("Go?")
            await context.step("last", str)

        return flow

    pipeline.start(version("abc"))
    pipeline.deploy(version(names))

    assert (pipeline.answer("Go?").state, pipeline.effects) == (state, list("abc"))


def test_a_task_continues_as_new_across_a_requeue(pipeline):
    keys, starts = set(), []

    def reply(text):
        keys.add(idempotency_key())
        return pipeline.effect(text)

    async def chat(context, replies: list[str]) -> list[str]:
        starts.append(len(replies))
        context.cost(1)
        replies.append(await context.step("reply", reply, await context.approval("Message?", str)))
        if len(replies) < 3:
            context.continue_as_new(replies)
        return replies

    pipeline.failures["b"] = 1
    pipeline.start(chat, [], retries=0)
    for text in "aab":
        pipeline.answer("Message?", text)
    assert starts == [0, 0, 1, 1, 2, 2]
    pipeline.store.requeue(pipeline.task.task_id)
    pipeline.run()

    assert (pipeline.result, len(keys), pipeline.store.costs().total_usd) == (["a1", "a2", "b2"], 3, 3)
    assert run_task(pipeline.deploy(chat), [], approvals=list("xyz")).result == ["x1", "y1", "z1"]


def test_an_interrupted_step_does_not_pass_its_idempotency_key_to_another_item(pipeline):
    orders, keys = ["a", "b"], []

    async def charge(order):
        keys.append(idempotency_key())
        return pipeline.effect(order) if pipeline.effects else await pipeline.hang(order)

    async def flow(context):
        for order in orders:
            await context.step("charge", lambda order=order: charge(order))

    pipeline.enqueue(flow)
    pipeline.stop_worker_at("a")
    orders.reverse()
    assert "`order` differs" in pipeline.run().last_error
    orders.reverse()
    pipeline.store.requeue(pipeline.task.task_id)

    assert (pipeline.run().state, pipeline.effects) == ("done", list("aab"))
    assert keys[0] == keys[1] != keys[2]


def test_a_timeout_is_replayed_after_an_earlier_step_was_removed(pipeline):
    names = ["a", "b"]

    async def flow(context):
        for name in names:
            await context.step(name, pipeline.effect, name)
        answer = asyncio.create_task(context.approval("Go?"))
        done, _ = await asyncio.wait([answer], timeout=60)
        await answer
        await context.sleep(1)
        return "in time" if done else "late"

    pipeline.start(flow)
    pipeline.run(60)
    pipeline.answer("Go?")
    names.remove("a")
    pipeline.run(1)

    assert pipeline.result == "late"
