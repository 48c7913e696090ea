"""Workflows that call coding agents, with the fakes of `run_task`."""

import asyncio
from dataclasses import dataclass
from unittest.mock import Mock

import pytest

import tessera
from examples.coding_agents.best_of_three import solve
from examples.coding_agents.migrate import migrate
from examples.coding_agents.nightly import update_dependencies
from tessera.durable import Work
from tessera.testing import run_task
from tessera.testing.functions import FakeAgents
from tessera.worker import Failed

coder = tessera.CodingAgent()


@dataclass
class Verdict:
    approved: bool
    comment: str = ""


def run(function, **options):
    return run_task(tessera.App().task(function), **options)


def test_the_migration():
    result = run_task(
        migrate, fake_agent=lambda prompt: ["a", "b"] if prompt.startswith("List") else "Ported."
    )

    assert sorted(result.landed) == ["Port a to httpx", "Port b to httpx"]
    assert len(set(result.result)) == 2


@pytest.mark.costly
def test_best_of_three_lands_one_solution():
    agent = Mock(side_effect=["one", RuntimeError("too hard"), "three", 2, 1])

    result = run_task(solve, "Be fast", fake_agent=agent)

    assert result.landed == ["Be fast"]
    assert result.prompts[-1].startswith("Your result is not valid")
    assert run_task(solve, "Be fast", fake_agent="Done.", fake_check=False).landed == []


def test_the_nightly_chore_repairs_its_work():
    result = run_task(
        update_dependencies, fake_agent="Done.", fake_check=lambda prompt: prompt.startswith("Fix")
    )

    assert [prompt.split()[0] for prompt in result.prompts] == ["Update", "Fix"]
    assert len(result.landed) == 1


def test_an_invalid_output_is_corrected_twice_at_most():
    async def flow(context):
        return (await coder.run("Judge", output=Verdict)).output

    valid = Verdict(True, "Use ```json``` blocks")
    assert run(flow, fake_agent=Mock(side_effect=["yes", {"approved": "yes"}, valid])).result == valid
    agent = Mock(return_value="yes")
    with pytest.raises(tessera.TaskFailed, match="still not valid after 2 corrections"):
        run(flow, fake_agent=agent)
    assert agent.call_count == 3


@pytest.mark.costly
def test_work_passes_between_tasks_and_lands_once():
    app = tessera.App()

    @app.task
    async def write(context, name: str) -> Work[Verdict]:
        return await coder.run(f"Write {name}", output=Verdict)

    @app.task
    async def flow(context):
        work = await context.call(write, "a")
        assert work.output == Verdict(True)
        return [*await asyncio.gather(work.land(), work.land()), await work.land()]

    result = run_task(flow, fake_agent=Verdict(True))

    assert (len(set(result.result)), result.landed) == (1, ["Write a"])


def test_a_retry_asks_the_agent_again_for_a_valid_output(pipeline):
    async def flow(context):
        return (await tessera.CodingAgent("default").run("Count", output=int)).output

    def run_all():
        worker = pipeline.app.worker()
        agents.serve(worker)
        while worker.run_once():
            pass

    agents = FakeAgents(Mock(side_effect=["many"] * 4 + [7]), True, pytest.fail)
    pipeline.enqueue(flow)
    run_all()
    assert "the output of 'Count' is still not valid" in pipeline.task.last_error
    pipeline.store.requeue(pipeline.handle.task_id)
    run_all()

    assert pipeline.result == 7


def test_a_missing_queue_is_explained(pipeline):
    async def flow(context):
        await tessera.CodingAgent("reveiws").run("Review")

    assert "no queue reveiws: `CodingAgent` needs the `queue` of an" in pipeline.start(flow).last_error


@pytest.mark.costly
def test_a_forgotten_await_is_no_success():
    async def checks(context):
        work = await coder.run("Write")
        return await work.land() if work.check() else None

    async def lands(context):
        (await coder.run("Write")).land()

    async def only_lands(context):
        coder.run("Write")

    async def awaits_later(context):
        return [(await call).output for call in [coder.run("One"), coder.run("Two")]]

    for flow in (checks, lands, only_lands):
        with pytest.raises(Failed, match="was called without `await`"):
            run(flow, fake_agent="Done.")
    assert run(awaits_later, fake_agent=str.upper).result == ["ONE", "TWO"]


def test_mistakes_are_explained():
    async def lands_a_report(context):
        await (await coder.run("Look", read_only=True)).land()

    def blocking(context):
        asyncio.run(coder.run("Look"))

    with pytest.raises(Failed, match="read-only, so it has nothing to land"):
        run(lands_a_report, fake_agent="Seen.")
    with pytest.raises(Failed, match="async def"):
        run(blocking)
    with pytest.raises(AssertionError, match="pass `fake_agent`"):
        run(lands_a_report)


def test_follow_ups_and_landings_take_a_title():
    async def flow(context):
        for name, title in (("a", None), ("b", "Repair\nb")):
            work = await (await coder.run(f"Reproduce {name}")).follow_up("Fix it", title=f"Fix {name}")
            assert await work.land(title=title) == await work.land(title="Too late")

    assert run(flow, fake_agent="Done.").landed == ["Fix a", "Repair b"]
