"""Programs that share state between steps and other code, and must still replay correctly."""

import asyncio
import threading
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from types import SimpleNamespace

import pytest


@dataclass
class Job:
    calls: int = 0
    total: int = 0

    async def ask(self, number):
        while self.total < number:
            await asyncio.sleep(0.001)
        self.calls += 1
        return 1


def test_a_step_is_not_credited_with_the_changes_of_another_branch(pipeline):
    async def flow(context):
        async def branch(number):
            result = await context.step("ask", job.ask, number)
            await asyncio.to_thread(threading.Event().wait, 0.02)
            job.total += result

        job = Job()
        await asyncio.gather(*map(branch, range(4)))
        await context.sleep(1)
        return [job.calls, job.total]

    pipeline.start(flow)
    pipeline.run_past_stops(1)

    assert pipeline.result == [4, 4]


@pytest.mark.costly
def test_the_last_change_by_steps_in_threads_wins(pipeline):
    numbers = [1, 2, 3]

    def flow(context):
        def add(number):
            state["sum"] += number

        state = {"sum": 0}
        with ThreadPoolExecutor(1) as pool:
            list(pool.map(lambda number: context.step("add", add, number), numbers))
        context.sleep(1)
        return state

    pipeline.start(flow)
    numbers.reverse()
    pipeline.run_past_stops(1)

    assert pipeline.result == {"sum": 6}


def test_a_failure_that_a_loop_raises_at_its_end_is_retried(pipeline):
    async def flow(context):
        results, errors = [], []
        for name in "abc":
            try:
                results.append(await context.step("ask", pipeline.effect, name))
            except ConnectionError as error:
                errors.append(error)
        if errors:
            raise errors[0]
        await context.sleep(1)
        return results

    pipeline.failures.update("ab")
    pipeline.start(flow)
    pipeline.finish()

    assert pipeline.result == ["a2", "b2", "c1"]


def test_a_failure_that_is_raised_after_a_later_refund_is_not_retried(pipeline):
    async def flow(context):
        errors = []
        for name in "ab":
            try:
                await context.step("ask", pipeline.effect, name)
            except ConnectionError as error:
                errors.append(error)
        if errors:
            await context.step("ask", pipeline.effect, "refund")
            raise errors[0]

    pipeline.failures["a"] = 1

    assert (pipeline.start(flow).state, pipeline.effects) == ("dead", ["a", "b", "refund"])


def test_a_step_is_retried_before_a_handler_that_wraps_its_exception(pipeline):
    async def flow(context):
        try:
            await context.step("ask", pipeline.effect, "a")
        except ConnectionError as error:
            await context.step("alert", pipeline.effect, "alert")
            raise RuntimeError("no answer") from error

    pipeline.failures["a"] = 1
    pipeline.start(flow)

    assert (pipeline.finish().state, pipeline.effects) == ("done", ["a", "a"])


def test_a_task_stays_awake_for_a_semaphore_that_other_tasks_share(pipeline):
    service = SimpleNamespace(slots=asyncio.Semaphore(0))

    async def notify(context):
        async with service.slots:
            await context.step("mail", pipeline.effect, "mail")

    async def flow(context):
        await asyncio.gather(context.approval("Go?"), notify(context))

    async def serve():
        serving = asyncio.create_task(pipeline.app.serve(once=True))
        while not (pipeline.questions or serving.done()):
            await asyncio.sleep(0.01)
        service.slots.release()
        await serving

    pipeline.enqueue(flow)
    asyncio.run(serve())

    assert (pipeline.task.state, pipeline.effects) == ("waiting", ["mail"])
