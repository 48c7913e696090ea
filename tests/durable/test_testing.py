"""`run_task` and `run_handler`: tasks in a unit test, with a fake clock, scripted answers and fakes."""

import asyncio
import traceback
from dataclasses import dataclass
from itertools import count
from unittest.mock import AsyncMock, Mock

import pytest
from pydantic import BaseModel, field_validator

import tessera
from tessera.durable import ApprovalTimeout, record_cost
from tessera.errors import TaskFailed
from tessera.testing import TIMEOUT, run_handler, run_handler_async, run_task, run_task_async
from tessera.worker import Park, Release, Split

DAY = 86_400


@dataclass
class Summary:
    text: str


class Verdict(BaseModel):
    reviewer: str

    @field_validator("reviewer")
    @classmethod
    def is_known(cls, name):
        if name != "maintainer":
            raise ValueError("unknown reviewer")
        return name


class RateLimited(Exception):
    retry_after = 600


def model(text: str) -> str:
    record_cost(0.25)
    return text.upper()


@pytest.fixture
def app(tmp_path):
    yield tessera.App(tmp_path / "own.db")
    assert list(tmp_path.iterdir()) == []


@pytest.fixture
def summarise(app):
    @app.task
    def summarise(context, text: str) -> Summary:
        return Summary(context.step("shorten", model, text))

    return summarise


@pytest.fixture
def report(app, summarise):
    @app.task
    async def report(context, texts: list[str]) -> list[Summary]:
        summaries = await context.map(summarise, texts)
        await context.sleep(45 * DAY)
        return summaries if await context.approval(f"Publish {len(summaries)}?") else []

    return report


def test_a_pipeline_runs_in_one_call(app, report):
    app.task(lambda: pytest.fail("schedules must not run"), name="nightly", cron="0 3 * * *")

    run = run_task(report, texts=["a", "b"], approvals=[True])

    assert run.result == [Summary("A"), Summary("B")]
    assert [(step.name, step.output) for step in run.steps] == [("shorten", "A"), ("shorten", "B")]
    assert (run.questions, run.cost_usd, run.errors) == (["Publish 2?"], 0.5, [])
    assert run.elapsed_seconds == 45 * DAY


def test_an_async_test_shares_its_loop_with_the_task(app):
    @app.task
    async def same_loop(context, loop_id: int) -> bool:
        await context.sleep(1)
        return id(asyncio.get_running_loop()) == loop_id

    async def test():
        with pytest.raises(RuntimeError, match="await run_task_async"):
            run_task(same_loop, 0)
        runs = (run_task_async(same_loop, id(asyncio.get_running_loop())) for _ in range(2))
        first, second = await asyncio.gather(*runs, return_exceptions=True)
        assert first.result is True
        assert "one test at a time" in str(second)
        assert (await run_handler_async(lambda lease, context: lease.brief["n"], {"n": 7})).result == 7

    asyncio.run(test())


@pytest.mark.costly
def test_backoff_pauses_and_rate_limits_pass_on_the_fake_clock(app):
    provider = app.limit("provider", per_minute=1, pause_on=RateLimited)

    @app.task(uses=provider)
    def ask(context, text: str) -> str:
        return context.step("ask", model, text)

    @app.task
    def both(context) -> list[str]:
        return context.map(ask, "ab")

    assert 60 <= run_task(both).elapsed_seconds <= 61
    run = run_task(ask, "a", fake_steps={"ask": Mock(side_effect=[RateLimited(), KeyError("x"), "ok"])})
    assert (run.result, [type(error) for error in run.errors]) == ("ok", [KeyError])
    assert 660 <= run.elapsed_seconds <= 661


@pytest.mark.costly
def test_steps_and_children_are_replaced(report, summarise):
    def texts(**fakes):
        return [each.text for each in run_task(report, ["a"], approvals=[True], **fakes).result]

    large = "x" * 300_000
    assert texts(fake_steps={model: AsyncMock(side_effect=lambda text: text * 2)}) == ["aa"]
    assert texts(fake_tasks={summarise: lambda text: Summary(f"fake {text}")}) == ["fake a"]
    assert run_task(summarise, "a", fake_steps={"shorten": large}).steps[0].output == large
    with pytest.raises(TypeError, match="not a task"):
        texts(fake_tasks={"summarise": None})


def test_a_step_that_enqueues_uses_the_temporary_store(app, summarise):
    @app.task
    def start(context) -> str:
        return context.step("enqueue", lambda: summarise.enqueue("a").task_id)

    assert run_task(start).step_names == ["enqueue", "shorten"]


def test_the_function_s_own_exception_is_raised(app, report):
    @app.task(no_retry=KeyError)
    async def broken(context) -> None:
        await context.step("look up", {}.pop, "missing")

    with pytest.raises(KeyError, match="missing") as raised:
        run_task(broken)
    assert "broken" in [frame.name for frame in traceback.extract_tb(raised.value.__traceback__)]
    with pytest.raises(TaskFailed) as raised:
        run_task(report, ["a"], fake_steps={"shorten": ValueError("in the child")})
    assert repr(raised.value.__cause__) == "ValueError('in the child')"


@pytest.fixture
def review(app):
    @app.task
    def review(context) -> list[str]:
        try:
            first = context.approval("Ship it?", str, timeout=70 * DAY)
        except ApprovalTimeout:
            first = "timed out"
        return [first, context.approval("Who reviewed it?", Verdict).reviewer]

    return review


@pytest.mark.costly
def test_answers_in_order_by_question_or_from_a_function(review):
    verdict = Verdict(reviewer="maintainer")

    late = run_task(review, approvals=[TIMEOUT, verdict])

    assert (late.result, late.elapsed_seconds) == (["timed out", "maintainer"], 70 * DAY)
    assert late.questions == ["Ship it?", "Who reviewed it?"]
    for script in ({"it?": verdict, "Ship it": "yes"}, lambda text: "yes" if "Ship" in text else verdict):
        assert run_task(review, approvals=script).result == ["yes", "maintainer"]


@pytest.mark.parametrize(
    ("script", "message"),
    [
        (["yes"], "task review asked 'Who reviewed it\\?', but the test has no answer"),
        ([1], "1 is not a valid answer to 'Ship it\\?'"),
        (["yes", TIMEOUT], "has no timeout"),
        (["yes", {"reviewer": "outsider"}], "(?s)rejected .*unknown reviewer"),
    ],
)
def test_a_missing_or_wrong_answer_is_reported(review, script, message):
    with pytest.raises(AssertionError, match=message):
        run_task(review, approvals=script)


@pytest.mark.costly
def test_code_that_a_replay_would_change_is_reported(app):
    numbers = count()

    @app.task
    def in_arguments(context) -> None:
        context.step("ask", model, str(next(numbers)))

    @app.task
    async def in_a_branch(context) -> None:
        async def ask() -> None:
            await context.step("ask", model, str(next(numbers)))

        await asyncio.gather(ask(), ask())

    @app.task
    def in_the_result(context) -> int:
        return context.step("one", int, "1") + next(results)

    results = count()
    for task, difference in (
        (in_arguments, "a replay raised CodeChanged"),
        (in_a_branch, "a replay raised CodeChanged"),
        (in_the_result, "it returned 1, but a replay returned 2"),
    ):
        with pytest.raises(AssertionError, match=f"task {task.name} is not deterministic: {difference}"):
            run_task(task)
    assert run_task(in_the_result, check_replay=False).result == 3


def test_a_task_that_never_ends_is_reported(monkeypatch):
    monkeypatch.setattr("tessera.testing.simulation.RUNS_PER_TASK_MAX", 5)

    with pytest.raises(AssertionError, match="has not ended after 5 runs"):
        run_handler(lambda lease, context: Release(DAY), {})


def test_a_worker_s_handlers_run_on_a_brief(tmp_path):
    worker = tessera.Worker("docs", tmp_path / "own.db")

    @worker.handles("total")
    async def total(lease, context):
        if not lease.children:
            return Split([{"kind": kind, "brief": {"text": "one two"}} for kind in lease.brief["kinds"]])
        if not lease.inputs:
            return Park("Add how many?")
        return sum(child.output for child in lease.children) + lease.inputs[0].input

    @worker.handles("words")
    def words(lease, context):
        return len(lease.brief["text"].split())

    assert run_handler(words, {"text": "one"}).result == 1
    assert run_handler(worker, {"kinds": ["words"] * 2}, kind="total", approvals=[10]).result == 14
    with pytest.raises(KeyError, match="text"):
        run_handler(words, {})
    with pytest.raises(AssertionError, match="no handler for lines"):
        run_handler(worker, {"kinds": ["lines"]}, kind="total")
    assert list(tmp_path.iterdir()) == []
