"""`context.enqueue`, and how `run_task` treats follow-up tasks, fakes, pauses and answers."""

from dataclasses import dataclass
from datetime import timedelta
from decimal import Decimal
from unittest.mock import AsyncMock

import pytest
from pydantic import BaseModel, ConfigDict, Field, computed_field

import tessera
from tessera.durable import Task
from tessera.errors import ApprovalTimeout, CodeChanged, TaskFailed
from tessera.testing import run_task
from tessera.worker import Failed


@dataclass
class Label:
    name: str = ""


class Decision(BaseModel):
    approve: bool
    amount: Decimal = Field(default=Decimal(0), le=100)
    label: Label | None = None

    @computed_field
    def is_free(self) -> bool:
        return not self.amount


class Open(BaseModel):
    model_config = ConfigDict(extra="allow")


def classify() -> Label:
    return Label("real")


@pytest.fixture
def app(store):
    return tessera.App(store, queue="q", backoff_base_seconds=0)


@pytest.fixture
def follow_up(app):
    @app.task(no_retry=ZeroDivisionError)
    def follow_up(number: int) -> int:
        return 6 // number

    return follow_up


def test_enqueue_happens_once_even_if_the_response_is_lost(app, store, follow_up, monkeypatch):
    send, lost = Task._send, [ConnectionError(), ConnectionError()]

    def unreliable(task, *given):
        handles = send(task, *given)
        if task.name == "follow_up" and lost:
            raise lost.pop()
        return handles

    @app.task
    async def twice(context) -> list[str]:
        return [(await context.enqueue(follow_up, 2)).task_id for _ in range(2)]

    @app.task
    def once(context) -> list[str]:
        return [context.enqueue(follow_up, number=2).task_id]

    @app.task
    async def in_step(context) -> None:
        await context.step("start", follow_up.enqueue_async, 2)

    monkeypatch.setattr(Task, "_send", unreliable)
    first, second, refused = twice.enqueue(), once.enqueue(), in_step.enqueue()
    list(iter(app.worker().run_once, None))

    started = sorted(task.task_id for task in store.tasks(kind="follow_up").tasks)
    assert started == sorted(first.result() + second.result())
    assert [follow_up.handle(task_id).result() for task_id in started] == [3, 3, 3]
    with pytest.raises(TaskFailed, match=r"use context.enqueue\(follow_up, .* Nothing was enqueued"):
        refused.result()


@pytest.mark.costly
def test_run_task_runs_follow_ups(app, follow_up):
    @app.task
    def start(context, number: int) -> None:
        context.enqueue(follow_up.options(delay=timedelta(days=1)), number)

    @app.task
    def forever(context) -> None:
        context.enqueue(forever)

    run = run_task(start, 0, fake_tasks={follow_up: 1})
    assert [(task.kind, task.brief, task.state) for task in run.enqueued] == [
        ("follow_up", {"number": 0}, "done")
    ]
    with pytest.raises(Failed, match=r"use context.enqueue.* Task t_.* is already enqueued"):
        run_task(app.task(lambda context: context.step("start", lambda: follow_up.enqueue(1)), name="old"))
    with pytest.raises(ZeroDivisionError):
        run_task(start, 0)
    assert [task.state for task in run_task(forever).enqueued] == ["done"] * 10 + ["ready"]


@pytest.mark.costly
def test_fakes_are_checked(app, follow_up):
    app.limit("provider", at_once=1, pause_on=BlockingIOError)

    @app.task
    async def label(context) -> str:
        return (await context.step("classify", classify)).name

    assert run_task(label, fake_steps={classify: AsyncMock(return_value={"name": "fake"})}).result == "fake"
    for fakes, message in (
        ({"fake_steps": {"clasify": Label()}}, "'clasify', but no such step ran.* ran: classify"),
        ({"fake_tasks": {follow_up: 1}}, "'follow_up', but no such task ran"),
        ({"fake_steps": {"classify": {"name": 1}}}, "fake for step 'classify' .* name: expected str"),
        ({"fake_steps": {"classify": BlockingIOError}}, "BlockingIOError 20 times in a row. .* `pause_on`"),
    ):
        with pytest.raises(AssertionError, match=message):
            run_task(label, **fakes)


def test_wrong_answers_are_explained(app, store):
    @app.task
    def decide(context) -> Decision:
        return context.approval("Refund?", Decision, timeout=timedelta(days=1))

    @app.task
    def anything(context) -> None:
        context.approval("Anything?", Open)

    task_id = decide.enqueue().task_id
    app.worker().run_once()
    for answer, message in (
        ({"approve": True, "ammount": 5}, r"ammount.*the fields are .*amount \(optional\)"),
        ({"approve": True, "label": {"nam": ""}}, r"input.label: .*the fields are name"),
        ({"approve": True, "amount": 101}, "input.amount: .* greater than the maximum of 100"),
        ({"approve": True, "amount": []}, 'not of type "number", and .* not of type "string"'),
        (True, "the fields are .*approve"),
    ):
        with pytest.raises(tessera.errors.InvalidRequest, match=message):
            store.resume(task_id, answer)
    assert run_task(decide, approvals=[Decision(approve=True)]).result.approve
    assert run_task(anything, approvals=[{"extra": 1}]).questions == ["Anything?"]


def test_the_exceptions_of_tasks_are_in_the_errors_module():
    assert (ApprovalTimeout, CodeChanged) == (tessera.durable.ApprovalTimeout, tessera.durable.CodeChanged)


def test_a_follow_up_cannot_reuse_the_id_of_another_call(app, follow_up):
    @app.task(retries=0)
    def start(context, number: int) -> None:
        context.enqueue(follow_up.options(task_id="next"), number)
        context.sleep(0)

    first, same, different = start.enqueue(1), start.enqueue(1), start.enqueue(2)
    list(iter(app.worker().run_once, None))

    assert (first.state(), same.state()) == ("done", "done")
    with pytest.raises(TaskFailed, match="next already exists with other arguments"):
        different.result()


def test_the_id_of_a_removed_task_is_not_compared(app, store, world, follow_up):
    for task_id in ("old", "newest"):  # the newest task is never removed
        follow_up.enqueue(1, task_id=task_id)
        app.worker().run_once()
    store.set_retention("tasks", "q", 1)
    world.pass_seconds(timedelta(days=3).total_seconds())
    store.remove_expired()
    with pytest.raises(tessera.errors.NotFound, match="removed by retention"):
        store.task("old")

    assert follow_up.enqueue(1, task_id="old").task_id == "old"
