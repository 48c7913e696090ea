"""Which steps run again after a retry, a wait or a change of code, and what they return."""

import asyncio
import inspect
import sys
from collections import Counter
from contextlib import suppress
from dataclasses import dataclass
from types import SimpleNamespace

import pydantic
import pytest

from tessera.durable.context import record_cost
from tessera.durable.errors import ApprovalTimeout
from tessera.durable.running.execution import Policy
from tessera.durable.running.handler import run_async, run_sync
from tessera.durable.stored.exceptions import text_of
from tessera.errors import Unavailable
from tessera.testing import World, temporary_store
from tessera.worker import Worker


@dataclass
class Draft:
    text: str


class Overloaded(Exception):
    def __init__(self, *, status):
        super().__init__(f"status {status}")
        self.status = status


class Attempts:
    """Runs functions as attempts at one task, and counts the calls of `model`."""

    def __init__(self, store, world):
        self.store, self.world = store, world
        self.calls, self.failing = Counter(), set()
        store.define_queue("q", max_attempts=9, backoff_base_seconds=0)
        self.task_id = store.enqueue(queue="q", kind="k", brief={})

    def model(self, prompt):
        self.calls[prompt] += 1
        if prompt in self.failing:
            raise Overloaded(status=529)
        return f"{prompt}{self.calls[prompt]}"

    def run(self, function, **options):
        worker = Worker("q", self.store, runtime=self.world.runtime())

        async def on_loop(lease, context):
            return await run_async(function, context, Policy(**options))

        def in_thread(lease, context):
            return run_sync(function, context, Policy(**options))

        worker.handles("k")(on_loop if inspect.iscoroutinefunction(function) else in_thread)
        assert worker.run_once() is not None
        return self.store.task(self.task_id)

    def output(self, function, **options):
        task = self.run(function, **options)
        assert task.state == "done", task.last_error
        return self.store.result(self.task_id)

    def requeue(self, **options):
        self.task_id = self.store.requeue(self.task_id, **options)


@pytest.fixture
def task():
    world = World()
    with temporary_store(world) as store:
        yield Attempts(store, world)


def test_a_retry_runs_only_the_failed_step(task):
    def flow(context):
        return [context.step("ask", task.model, prompt) for prompt in "aab"]

    task.failing = {"b"}
    assert task.run(flow).last_error == "Overloaded: status 529"
    task.failing = set()

    assert task.output(flow) == ["a1", "a2", "b2"]


def test_concurrent_branches_get_their_own_results_in_any_order(task):
    order = [0.03, 0]

    async def branch(context, prompt, delay):
        await asyncio.sleep(delay)
        return await context.step("second", task.model, await context.step("first", task.model, prompt))

    async def flow(context):
        results = await asyncio.gather(*map(branch, [context] * 2, "ab", order))
        order.reverse()
        await context.approval("Continue?")
        return results

    assert task.run(flow).wait_reason == "input"
    task.store.resume(task.task_id, True)

    assert task.output(flow) == ["a11", "b11"]
    assert set(task.calls.values()) == {1}


def test_closures_in_concurrent_branches_keep_their_results(task):
    async def branch(context, prompt):
        return await context.step("ask", lambda: task.model(prompt))

    async def flow(context):
        prompts.reverse()
        results = await asyncio.gather(*(branch(context, prompt) for prompt in prompts))
        await context.sleep(1)
        return results

    prompts = ["a", "b"]
    task.run(flow)
    task.world.pass_seconds(1)

    assert task.output(flow) == ["a1", "b1"]


def test_the_siblings_of_a_failed_step_finish_and_are_recorded(task):
    async def slow(prompt):
        await asyncio.sleep(0.03)
        return task.model(prompt)

    async def flow(context):
        return await asyncio.gather(context.step("x", slow, "a"), context.step("y", task.model, "b"))

    task.failing = {"b"}
    task.run(flow)
    task.failing = set()

    assert task.output(flow) == ["a1", "b2"]


def test_a_caught_failure_is_replayed_so_that_an_approval_covers_the_same_text(task):
    def flow(context):
        try:
            text = context.step("best", task.model, "a")
        except Overloaded as error:
            text = context.step("fallback", task.model, f"{error.status}:")
        context.approval("Publish?")
        return context.step("publish", task.model, text)

    task.failing = {"a", "529:1"}
    task.run(flow)
    task.store.resume(task.task_id, True)
    task.run(flow)
    task.failing = set()

    assert task.output(flow) == "529:12"
    assert task.calls["a"] == 1


def test_a_failure_runs_again_even_if_cleanup_or_a_retry_loop_followed_it(task):
    def flow(context):
        try:
            for _ in range(2):
                try:
                    return context.step("ask", task.model, "a")
                except Overloaded:
                    context.sleep(1)
            return context.step("last try", task.model, "a")
        finally:
            context.step("cleanup", task.model, "c")

    task.failing = {"a"}
    while not task.run(flow).failures:
        task.world.pass_seconds(1)
    task.failing = set()

    assert task.output(flow) == "a4"
    assert task.calls["c"] == 1


def test_a_step_that_timed_out_times_out_again(task):
    async def slow():
        task.calls["slow"] += 1
        await asyncio.sleep(60 if task.calls["slow"] == 1 else 0)

    async def flow(context):
        try:
            text = await asyncio.wait_for(context.step("slow", slow), 0.2)
        except TimeoutError:
            text = await context.step("fallback", task.model, "b")
        await context.sleep(5)
        return text

    task.run(flow)
    task.world.pass_seconds(5)

    assert task.output(flow) == "b1"


@pytest.mark.parametrize(
    ("name", "prompt", "difference"),
    [("draft", "other", "other inputs"), ("renamed", "a", "it was 'draft' and is now 'renamed'")],
)
def test_changed_code_is_an_error_even_if_the_function_catches_it(task, name, prompt, difference):
    def before(context):
        context.step("draft", task.model, "a")
        raise KeyError

    def after(context):
        try:
            return context.step(name, task.model, prompt)
        except Exception:
            return "fallback"

    task.run(before)
    failed = task.run(after)

    assert failed.state == "dead"
    assert difference in failed.last_error
    assert task.calls == {"a": 1}
    task.requeue()
    assert task.output(after, on_change="rerun") in ("other1", "a2")


def test_results_keep_their_types_and_large_ones_survive_a_requeue(task):
    seen = []

    def flow(context):
        values = [Draft("x"), (1, 2.0), {"b": 1, "a": [Draft("y")]}, "z" * 400_000]
        seen.append([context.step(f"value {n}", lambda value=value: value) for n, value in enumerate(values)])
        context.step("client", object)

    assert "step 'client' cannot be recorded" in task.run(flow).last_error
    task.requeue()
    task.run(flow)

    assert repr(seen[0]) == repr(seen[1])
    assert seen[1][:2] == [Draft("x"), (1, 2.0)]
    assert [step.name for step in task.store.steps(task.task_id).steps if step.blobs] == ["value 3"]


def test_the_idempotency_key_changes_only_from_scratch(task):
    keys = []

    def flow(context):
        def charge():
            keys.append(context.idempotency_key)
            return object()

        context.step("charge", charge)

    for options in ({}, {"from_scratch": True}, {}):
        assert task.run(flow).state == "dead"
        task.requeue(**options)

    assert keys[0] == keys[1] != keys[2]


def test_costs_count_once_across_replays(task):
    def respond():
        record_cost(0.25)
        return {"model": "m", "usage": {"prompt_tokens": 7, "completion_tokens": 3}}

    async def flow(context):
        await context.step("respond", respond)
        context.cost(0.5)
        await context.sleep(1)

    task.run(flow)
    task.world.pass_seconds(1)
    task.output(flow)

    steps = [step for step in task.store.steps(task.task_id).steps if step.kind == "step"]
    assert [(step.model, step.input_tokens, step.output_tokens, step.cost_usd) for step in steps] == [
        ("m", 7, 3, 0.25),
        (None, None, None, 0.5),
    ]


def test_each_model_of_a_step_gets_its_own_cost(task):
    def cascade():
        for model, usd in (("small", 1), ("large", 10), ("small", 2)):
            record_cost(usd, model=model)

    def flow(context):
        context.step("cascade", cascade)
        context.sleep(1)

    task.run(flow)
    task.world.pass_seconds(1)
    task.output(flow)

    assert {each.name: each.cost_usd for each in task.store.costs().models} == {"small": 3, "large": 10}


@pytest.mark.parametrize("counts", [{"input_tokens": 5}, {"prompt_tokens": 1_205}], ids=["apart", "included"])
def test_cached_tokens_count_once_as_input(task, counts):
    usage = {"cache_read_input_tokens": 1_000, "cache_creation_input_tokens": 200, **counts}

    task.output(lambda context: context.step("respond", dict, usage=usage))

    assert task.store.costs().tokens == 1_205


def test_a_lone_surrogate_is_paid_for_once(task):
    def respond():
        record_cost(1)
        return "cut \ud83d"

    assert task.output(lambda context: ascii(context.step("respond", respond))) == r"'cut \ud83d'"
    assert task.store.costs().total_usd == 1


def test_a_forgotten_await_does_not_approve(task):
    async def flow(context):
        if context.approval("Publish?"):
            await context.step("publish", task.model, "a")

    ended = task.run(flow)

    assert (ended.state, task.calls) == ("dead", {})
    assert "without `await`" in ended.last_error


def test_an_approval_that_is_stored_but_never_awaited_fails_the_task(task):
    async def flow(context):
        approved = context.approval("Publish?")
        return "published" if approved else "refused"

    assert "without `await`" in task.run(flow).last_error


@pytest.mark.parametrize("wrap", [lambda pending: pending, asyncio.create_task, asyncio.gather])
def test_an_approval_may_be_tested_before_it_is_awaited(task, wrap):
    async def flow(context):
        if pending := context.approval("Publish?"):
            return await wrap(pending)
        return None

    assert task.run(flow).state == "waiting"
    task.store.resume(task.task_id, False)
    assert task.output(flow) in (False, [False])


def test_steps_that_differ_only_in_an_object_keep_their_results(task):
    texts = list("abc")

    def ask(page):
        return task.model(page.text)

    def flow(context):
        texts.reverse()
        results = [context.step("each", ask, SimpleNamespace(text=text)) for text in texts]
        context.sleep(1)
        return results

    task.run(flow)
    task.world.pass_seconds(1)

    assert task.output(flow) == ["a1", "b1", "c1"]


def test_a_replayed_validation_error_lists_its_problems(task):
    class Review(pydantic.BaseModel):
        score: int = pydantic.Field(gt=0)
        tags: list[int]
        text: str

        @pydantic.field_validator("text")
        @classmethod
        def reject(cls, text):
            raise ValueError("too rudé")

    seen = []

    def flow(context):
        try:
            context.step("parse", Review.model_validate_json, '{"score": 0, "tags": [1, "x"], "text": ""}')
        except pydantic.ValidationError as error:
            short = error.errors(include_url=False, include_input=False)
            seen.append(repr((error.title, error.error_count(), error.errors(), short, error.json(indent=2))))
        context.sleep(1)

    task.run(flow)
    task.world.pass_seconds(1)
    task.output(flow)

    assert seen[1] == seen[0]
    assert seen[0].startswith("('Review', 3, ")


def test_a_worker_whose_task_was_taken_between_steps_starts_no_further_step(task):
    def flow(context):
        context.step("one", task.model, "a")
        for _ in range(2):  # the lease, and then the backoff
            task.world.pass_seconds(3_600)
            context.store.claim(context.lease.queue, "rival")
        context.step("two", task.model, "b")

    task.run(flow)

    assert task.calls == {"a": 1}


def test_a_sleep_keeps_its_deadline_and_may_exceed_the_longest_delay(task):
    async def flow(context):
        await context.sleep(45 * 86_400)
        return "awake"

    for days in (30, 15):
        assert task.run(flow).state == "ready"
        task.world.pass_seconds(days * 86_400 - 1)
        assert task.store.claim("q", "early") is None
        task.world.pass_seconds(1)

    assert task.output(flow) == "awake"


def test_concurrent_approvals_are_asked_in_turn_and_can_time_out(task):
    async def ask(context, prompt):
        await context.step("draft", task.model, prompt)
        try:
            return (await context.approval(f"{prompt}?", Draft, timeout=60)).text
        except ApprovalTimeout:
            return "late"

    async def flow(context):
        return await asyncio.gather(ask(context, "a"), ask(context, "b"))

    answered = task.run(flow).park_reason
    task.store.resume(task.task_id, {"text": "yes"})
    assert task.run(flow).park_reason != answered
    task.world.pass_seconds(60)

    assert task.output(flow) == (["yes", "late"] if answered == "a?" else ["late", "yes"])


@pytest.mark.parametrize(
    ("mistake", "remedy"),
    [
        (lambda context: context.step("outer", context.sleep, 1), "Wait in the task function"),
        (lambda context: context.step("ask", "result"), "instead of a function"),
        (lambda context: context.map(SimpleNamespace(), []), "decorate it with @app.task"),
    ],
)
def test_mistakes_fail_once_with_the_remedy(task, mistake, remedy):
    failed = task.run(mistake)

    assert (failed.state, failed.attempts) == ("dead", 1)
    assert remedy in failed.last_error


def test_a_synchronous_step_is_recorded_after_an_outage(task, monkeypatch):
    record = task.store.record_steps

    def lose_response(*args):
        record(*args)
        raise Unavailable("the connection was reset")

    monkeypatch.setattr(task.store, "record_steps", lose_response)

    assert task.output(lambda context: context.step("ask", task.model, "a")) == "a1"
    assert [step.output for step in task.store.steps(task.task_id).steps if step.kind == "step"] == ["a1"]


def test_equal_steps_in_concurrent_branches_keep_their_results(task):
    async def branch(context, customer):
        if customer == "late":
            await context.sleep(1)
        invoice = await context.step("invoice", task.model, "number")
        await context.step("charge", task.model, f"{customer} {invoice}:")

    async def flow(context):
        await asyncio.gather(branch(context, "late"), branch(context, "early"))
        await context.sleep(1)

    for _ in range(2):
        task.run(flow)
        task.world.pass_seconds(1)
    task.output(flow)

    assert task.calls == {"number": 2, "early number1:": 1, "late number2:": 1}


def test_a_replay_sees_concurrent_outcomes_in_their_first_order(task):
    orders, gates = [], [asyncio.Event() for _ in range(4)]

    async def flow(context):
        order = []
        gates[3].set()

        async def ask(number):
            await gates[number].wait()
            gates[number - 1].set()
            return task.model(str(number))

        for outcome in asyncio.as_completed([context.step("ask", ask, number) for number in range(4)]):
            try:
                order.append(await outcome)
            except Overloaded:
                order.append("failed")
        orders.append(order)
        await context.sleep(1)

    task.failing = {"1"}
    task.run(flow)
    task.world.pass_seconds(1)
    task.output(flow)

    assert orders == [["31", "21", "failed", "01"]] * 2


def test_a_step_that_timed_out_while_it_was_being_recorded_times_out_again(task):
    async def flow(context):
        async def finish_at_the_deadline():
            deadline.reschedule(0)
            return "best"

        await context.step("first", task.model, "a")
        try:
            async with asyncio.timeout(0.2) as deadline:
                text = await context.step("best", finish_at_the_deadline)
        except TimeoutError:
            text = "fallback"
        await context.step("publish", task.model, text)
        await context.sleep(1)

    task.run(flow)
    task.world.pass_seconds(1)
    task.output(flow)

    assert task.calls == {"a": 1, "fallback": 1}


def test_a_timeout_around_several_steps_expires_again(task, monkeypatch):
    monkeypatch.setattr("tessera.durable.running.steps.CANCEL_MARGIN_SECONDS", 0)

    async def flow(context):
        async def hang():
            task.calls["hang"] += 1
            deadline.reschedule(0)
            await asyncio.Event().wait()

        with suppress(TimeoutError):
            async with asyncio.timeout(None) as deadline:
                await context.step("slow", task.world.pass_seconds, 5)
                if task.calls:  # on the replay, the first step takes no time
                    deadline.reschedule(asyncio.get_running_loop().time() + 0.05)
                await context.step("hang", hang)
        await context.sleep(1)

    task.run(flow)
    task.world.pass_seconds(1)
    task.output(flow)

    assert task.calls == {"hang": 1}


def test_a_step_that_exits_fails_its_task_and_not_the_worker(task):
    async def flow(context):
        await context.step("tool", sys.exit, 3)

    assert "SystemExit: 3" in task.run(flow).last_error


class Unprintable(Exception):
    def __new__(cls, code):
        return super().__new__(cls, code)

    def __str__(self):
        raise RuntimeError


@pytest.mark.parametrize(
    "error",
    [
        pydantic.ValidationError.from_exception_data("Draft", [{"type": "missing", "input": {}}]),
        FileNotFoundError(2, "No such file", "a.txt"),
        ExceptionGroup("several", [KeyError("a\nb")]),
        Unprintable(7),
    ],
    ids=lambda error: type(error).__name__,
)
def test_a_replayed_exception_keeps_its_class_and_its_message(task, error):
    seen = []

    def fail():
        raise error

    def flow(context):
        try:
            context.step("fail", fail)
        except type(error) as caught:
            members = [str(member) for member in getattr(caught, "exceptions", ())]
            seen.append((text_of(caught), getattr(caught, "errno", None), members))
        context.sleep(1)

    task.run(flow)
    task.world.pass_seconds(1)
    task.output(flow)

    assert seen == [seen[0]] * 2


def test_a_requeue_asks_again_after_a_timeout_and_keeps_earlier_answers(task):
    def flow(context):
        return [context.approval(question, str, timeout=60) for question in ("a?", "b?")]

    task.run(flow)
    task.store.resume(task.task_id, "A")
    task.run(flow)
    task.world.pass_seconds(60)
    assert task.run(flow).state == "dead"
    task.requeue()

    assert task.run(flow).park_reason == "b?"
    task.world.pass_seconds(59)
    task.store.resume(task.task_id, "B")
    assert task.output(flow) == ["A", "B"]


def test_a_change_after_concurrent_steps_is_an_error_and_never_reuses_an_approval(task):
    prompt = ["a"]

    async def flow(context):
        await asyncio.gather(context.step("x", task.model, "x"), context.step("y", task.model, "y"))
        draft = await context.step("draft", task.model, prompt[0])
        return await context.approval("Send it?") and draft

    task.run(flow)
    task.store.resume(task.task_id, True)
    prompt[0] = "b"

    assert "step 3 has changed" in task.run(flow).last_error
    task.requeue()
    assert task.run(flow, on_change="rerun").wait_reason == "input"
    task.store.resume(task.task_id, True)
    assert task.output(flow) == "b1"


def test_a_failure_that_an_outer_branch_caught_is_replayed(task):
    async def best(context):
        return await context.step("best", task.model, "a")

    async def branch(context):
        try:
            return await asyncio.create_task(best(context))
        except Overloaded:
            return await context.step("fallback", task.model, "b")

    async def flow(context):
        text = await asyncio.create_task(branch(context))
        return text + task.model("outside a step")

    task.failing = {"a", "outside a step"}
    task.run(flow)
    task.failing = set()

    assert task.output(flow) == "b1outside a step2"


def test_an_error_that_a_recorded_result_causes_says_how_to_discard_it(task, caplog):
    def parse(context):
        int(context.step("ask", task.model, "number"))

    def ask_again(context):
        context.step("ask", task.model, "number")
        context.step("ask", task.model, "more")

    task.failing.add("more")
    task.run(parse)
    task.run(ask_again)
    assert "--from-scratch" not in caplog.text

    task.run(parse)
    assert f"tessera retry {task.task_id} --from-scratch" in caplog.text
