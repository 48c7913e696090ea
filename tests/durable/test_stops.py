"""A handle stops the current reply, and answers the task's own questions."""

import asyncio
import threading

import pytest

from tessera.cli.tasks.steps import step_summary
from tessera.durable import current_context, emit, record_cost
from tessera.errors import InvalidRequest, NotFound, StepStopped


def shown(handle):
    events = list(handle.stream())
    assert "reset" not in {event.type for event in events}
    return "".join(event.data for event in events if event.type == "chunk")


@pytest.fixture(params=["async", "thread", "blocking", "aborted", "nested", "nested blocking"])
def chat(request, simulated_pipeline):
    """A conversation whose user stops the first reply to "long", while the model is silent."""
    pipeline = simulated_pipeline

    def begin(text):
        emit(text)
        record_cost(1.0)
        if is_stopped := pipeline.effect(text) == "long1":
            pipeline.handle.stop()
        return 5 * is_stopped

    async def reply_async(text):
        await asyncio.sleep(begin(text))
        emit(".")
        return f"{text}."

    def reply(text):
        threading.Event().wait(begin(text))
        emit(".")
        return f"{text}."

    async def aborted(text):
        try:
            return await reply_async(text)
        except asyncio.CancelledError:
            raise ConnectionError from None

    async def nested(text):
        return await current_context().step("model", reply_async, text)

    def nested_blocking(text):
        return current_context().step("model", reply, text)

    functions = {
        "async": reply_async,
        "aborted": aborted,
        "nested": nested,
        "nested blocking": nested_blocking,
    }
    function = functions.get(request.param, reply)

    async def flow(context):
        replies = []
        while (text := await context.receive(str)) != "bye":
            try:
                replies.append(await context.options(stoppable=True, retries=2).step("reply", function, text))
            except StepStopped as stopped:
                replies.append(stopped.text)
            await context.step("save", pipeline.effect, "save")
        return replies

    def flow_blocking(context):
        replies = []
        while (text := context.receive(str)) != "bye":
            try:
                replies.append(context.options(stoppable=True, timeout=60).step("reply", function, text))
            except StepStopped as stopped:
                replies.append(stopped.text)
            context.step("save", pipeline.effect, "save")
        return replies

    pipeline.enqueue(flow_blocking if "blocking" in request.param else flow)
    return pipeline


@pytest.mark.costly
def test_a_stop_ends_one_reply_and_keeps_its_text(chat):
    for text in ("a", "long", "queued"):
        chat.handle.send(text)
    chat.run()
    chat.handle.stop()  # while the conversation is idle
    for text in ("b", "bye"):
        chat.handle.send(text)
    chat.finish()
    chat.handle.stop()

    assert chat.result == ["a.", "long", "queued.", "b."]
    assert (shown(chat.handle), chat.handle.cost().usd) == ("a.longqueued.b.", 4)
    steps = chat.store.steps(chat.handle.task_id).steps
    assert sum("stopped" in step_summary(step) for step in steps) == 1

    chat.handle = chat.handle.rerun()
    chat.finish()
    assert chat.result == ["a.", "long.", "queued.", "b."]


@pytest.mark.costly
def test_a_retry_does_not_undo_a_stop(chat):
    chat.failures["save"] = 1
    for text in ("long", "bye"):
        chat.handle.send(text)
    chat.finish()

    assert (chat.result, chat.effects, shown(chat.handle)) == (["long"], ["long", "save", "save"], "long")


def test_a_stop_covers_later_children_but_not_a_rerun_or_a_retry(pipeline):
    @pipeline.child
    async def part(context, name):
        try:
            return await context.options(stoppable=True).step("reply", pipeline.effect, name)
        except StepStopped as stopped:
            return stopped.chunks

    async def flow(context):
        parts = await context.map(part, ["a", "b"])
        return [*parts, await context.options(stoppable=True).step("summary", pipeline.effect, "c")]

    pipeline.enqueue(flow)
    pipeline.handle.stop()
    assert "catch StepStopped" in pipeline.run().last_error
    assert (pipeline.task.state, pipeline.effects) == ("dead", [])

    again = pipeline.handle.rerun()
    pipeline.run()
    assert again.result(0) == ["a1", "b1", "c1"]
    pipeline.store.requeue(pipeline.task.task_id, from_scratch=True)
    pipeline.run()
    assert pipeline.result[-1] == "c2"


def test_a_stop_outlives_its_worker(pipeline):
    async def flow(context):
        await context.receive(str)
        try:
            await context.options(stoppable=True).step("reply", pipeline.hang, "reply")
        except StepStopped:
            return "stopped"

    pipeline.enqueue(flow)
    pipeline.handle.send("hello")
    pipeline.stop_worker_at("reply")
    pipeline.handle.stop()
    pipeline.finish()

    assert (pipeline.result, pipeline.effects) == ("stopped", ["reply"])


def test_a_stop_ends_concurrent_steps_and_those_that_wait_for_a_limit(simulated_pipeline):
    pipeline = simulated_pipeline
    pipeline.store.define_shared_limit("model", at_once=2)

    async def reply(number):
        emit(number)
        if pipeline.effect("reply") == "reply2":
            pipeline.handle.stop()
        await asyncio.Event().wait()

    async def flow(context):
        options = context.options(stoppable=True, uses="model", timeout=60)
        ends = await asyncio.gather(
            *(options.step("reply", reply, n) for n in range(5)), return_exceptions=True
        )
        await context.sleep(60)
        return sorted(len(each.chunks) for each in ends)

    pipeline.start(flow)
    pipeline.finish()

    assert pipeline.result == [0, 0, 0, 1, 1]


def test_a_handle_answers_only_its_tasks_own_questions(pipeline):
    async def flow(context):
        await context.step("prepare", pipeline.effect, "prepare")
        await context.step("spend", record_cost, 2.0)
        return await context.step("pay", str, await context.approval("Pay?"))

    pipeline.failures["prepare"] = 1
    pipeline.store.requeue(pipeline.start(flow, budget_usd=1, retries=0).task_id)
    handle, other = pipeline.handle, pipeline.app.tasks["flow"].enqueue()
    pipeline.run()
    (asked,) = handle.questions()
    with pytest.raises(NotFound):
        other.answer(asked.question_id, True)
    with pytest.raises(InvalidRequest):
        handle.answer(asked.question_id, "perhaps")
    for _ in range(2):
        handle.answer(asked.question_id, True, by="a customer")
    pipeline.run()

    assert handle.questions() == []
    with pytest.raises(NotFound):
        handle.answer(budget_question := handle.cost().budget.question_id, "allow")
    pipeline.store.answer(budget_question, "allow")
    pipeline.run()
    assert pipeline.result == "True"
