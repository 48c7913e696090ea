"""A step's recorded input, and running a task again from a step."""

import asyncio
import json
from dataclasses import dataclass

import pytest

import tessera
from tessera.core.limits import STEP_INPUT_CHARS_MAX
from tessera.errors import NotFound

TOKEN = "sk-ant-api03-" + "Zx9" * 30


@dataclass
class Settings:
    model: str
    api_key: str


def inputs(pipeline):
    steps = pipeline.store.steps(pipeline.handle.task_id, inputs=True).steps
    return {step.name: json.loads(step.input) for step in steps if step.input}


def test_arguments_and_captured_variables_are_shown_by_name(pipeline):
    def ask(prompt, *, temperature):
        return pipeline.effect("ask")

    def flow(context, topic: str):
        context.step("ask", ask, f"Explain {topic}", temperature=0.5)
        context.step("closure", lambda: topic.upper())

    pipeline.failures["ask"] = 1
    pipeline.start(flow, "leases")
    assert inputs(pipeline)["ask"]["prompt"] == "Explain leases", "a failed step shows its input too"
    pipeline.finish()

    assert inputs(pipeline)["ask"].items() >= {"prompt": "Explain leases", "temperature": 0.5}.items()
    assert inputs(pipeline)["closure"] == {"topic": "leases"}


def test_inputs_are_redacted_and_bounded(pipeline):
    def ask(settings, messages, headers):
        pass

    def flow(context):
        messages = [f"{number}: use {TOKEN} " + "word " * 5_000 for number in range(300)]
        context.step("ask", ask, Settings("large", "hunter22"), messages, {"Authorization": "Bearer abc123"})

    pipeline.start(flow)

    text = json.dumps(inputs(pipeline), ensure_ascii=False, separators=(",", ":"))
    assert len(text) < STEP_INPUT_CHARS_MAX + 20
    assert all(part in text for part in ("large", "0: use", "299: use", " more "))
    assert not any(secret in text for secret in (TOKEN[:24], "hunter22", "abc123"))


def test_recording_can_be_turned_off(pipeline):
    def flow(context):
        context.step("default", len, "private")
        context.options(record_inputs=True).step("on", len, "public")
        context.options(record_inputs=False).step("off", len, "private")

    pipeline.start(flow)
    assert set(inputs(pipeline)) == {"default", "on"}
    pipeline.app = tessera.App(pipeline.store, record_inputs=False)
    pipeline.handle = pipeline.app.task(flow).enqueue()
    pipeline.run()
    assert set(inputs(pipeline)) == {"on"}


def again(pipeline, step=None):
    original, pipeline.handle = pipeline.handle, pipeline.handle.rerun(step)
    assert pipeline.handle.task_id != original.task_id
    pipeline.finish()
    return pipeline.result


def test_a_finished_task_runs_again_from_a_step_with_new_code(pipeline):
    def ask(name, _prompt):
        tessera.durable.record_cost(1)
        return pipeline.effect(name)

    def deployed(prompt):
        def flow(context):
            return [context.step(name, ask, name, prompt if name == "b" else "") for name in "abc"]

        return flow

    pipeline.start(deployed("bad"))
    original = pipeline.handle
    pipeline.deploy(deployed("good"))

    assert again(pipeline, "b") == ["a1", "b2", "c2"]
    assert (original.result(), original.cost().usd, pipeline.handle.cost().usd) == (["a1", "b1", "c1"], 3, 2)
    assert again(pipeline, "c") == ["a1", "b2", "c3"]
    assert again(pipeline) == ["a2", "b3", "c4"]


def test_earlier_answers_messages_and_children_are_reused(pipeline):
    def child(name: str):
        return pipeline.effect(name)

    def flow(context):
        before = [context.approval("Go?"), context.receive(), *context.map(children, "xy")]
        return [
            *before,
            context.step("a", pipeline.effect, "a"),
            context.receive(),
            context.call(children, "z"),
        ]

    children = pipeline.child(child)
    pipeline.start(flow)
    for value in (1, 2):
        pipeline.handle.send(value)
    pipeline.answer("Go?")

    assert again(pipeline, "a") == [True, 1, "x1", "y1", "a2", 2, "z2"]


def test_branches_that_were_waiting_at_that_step_start_afresh(pipeline):
    def child(name: str):
        return pipeline.effect(name)

    async def flow(context):
        async def steps():
            return [await context.step(name, pipeline.effect, name) for name in "ab"]

        return await asyncio.gather(context.call(children, "x"), context.approval("Go?"), steps())

    children = pipeline.child(child)
    pipeline.start(flow)
    pipeline.answer("Go?")
    pipeline.handle = pipeline.handle.rerun("b")
    pipeline.run()
    pipeline.answer("Go?", False)

    assert pipeline.result == ["x2", False, ["a1", "b2"]]


def test_large_outputs_and_inner_steps(pipeline):
    def flow(context):
        large = context.step("large", lambda: pipeline.effect("large") * 200_000)
        return [len(large), context.step("outer", lambda: context.step("inner", pipeline.effect, "inner"))]

    pipeline.start(flow)

    assert again(pipeline, "outer") == [1_200_000, "inner2"]
    *_, latest = (step for step in pipeline.store.steps(pipeline.task.task_id).steps if step.name == "inner")
    assert again(pipeline, latest.key) == [1_200_000, "inner3"]
    assert pipeline.effects.count("large") == 1


def test_a_step_that_runs_again_gets_a_new_idempotency_key(pipeline):
    def flow(context):
        return [context.step(name, tessera.durable.idempotency_key) for name in "ab"]

    pipeline.start(flow)
    first, second = pipeline.result, again(pipeline, "b")

    assert first[0] == second[0]
    assert first[1] != second[1]
    with pytest.raises(NotFound, match="tessera steps"):
        pipeline.handle.rerun("c")
