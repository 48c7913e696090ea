"""A worker's exceptions are grouped by their type and place."""

import pydantic
import pytest

import tessera
from tessera.core.error_causes import HEADLINE_CHARS_MAX, cause_of, headline
from tessera.worker import Failed
from tests.monitoring.alerts.rules import poll_once

REPLIES = ['{"total": "about ten"}', '{"sum": 3}', "Sure! Here is the invoice", '{"total": []}']


class Invoice(pydantic.BaseModel):
    total: int


def parse(reply):
    return Invoice.model_validate_json(reply)


def require(condition, text):
    if not condition:
        raise ValueError(text)


def fail_all(app, task, arguments):
    """Run a task with each argument, and return the sizes of the failure groups."""
    for argument in arguments:
        task.enqueue(argument)
    list(iter(app.worker().run_once, None))
    return [group.count for group in app.store.failures()]


def test_one_bug_is_one_cause_and_so_are_its_failed_parents(store, world):
    app = tessera.App(store)
    poll_once(store, world.runtime())

    @app.task(retries=0)
    async def page(context, reply: str):
        try:
            await context.step("parse", parse, reply)
        finally:
            await context.step("close", int)

    @app.task
    async def invoice(context, reply: str):
        await context.call(page, reply)

    assert fail_all(app, invoice, REPLIES) == [4, 4]
    poll_once(store, world.runtime())

    parents, pages = store.failures()
    assert (
        pages.error == "ValidationError: 1 validation error for Invoice total Input should be a valid integer"
    )
    assert {alert.text.split()[-1] for alert in store.alerts().alerts} == {parents.cause, pages.cause}
    assert [task.cause for task in store.find_tasks(cause=pages.cause).tasks] == [pages.cause] * 4
    assert store.count_tasks(cause=cause_of(store.task(pages.last_task_id).last_error)) == 1


@pytest.mark.costly
@pytest.mark.parametrize("function", [parse, Invoice.model_validate_json])
def test_a_replayed_exception_keeps_its_cause(store, function):
    app = tessera.App(store)

    @app.task(retries=0)
    def page(context, reply: str):
        try:
            context.step("parse", function, reply)
        finally:
            context.step("close", int)

    assert fail_all(app, page, REPLIES) == [4]
    (first,) = store.failures()
    store.requeue_tasks([task.task_id for task in store.find_tasks(cause=first.cause).tasks])

    assert fail_all(app, page, []) == [4]
    assert store.failures()[0].cause == first.cause


@pytest.mark.parametrize(
    "bugs",
    [("first check", "second check"), ("left", "right"), ("HTTP 401", "HTTP 500"), ("no disk", "no key")],
)
def test_different_bugs_stay_apart(store, bugs):
    app = tessera.App(store)

    @app.task(retries=0)
    def work(bug: str):
        require(
            bug != "first check",
            "invalid",
        )
        require(
            bug != "second check",
            "invalid",
        )
        require("HTTP" not in bug, bug)
        if bug.startswith("no"):
            raise Failed(bug)
        fields = {bug: 1}
        return fields["left"] + fields["right"]

    assert fail_all(app, work, bugs * 2) == [2, 2]


def test_replayed_failures_of_one_step_stay_apart(store, world):
    app = tessera.App(store)

    @app.task(retries=0)
    def work(context, text: str):
        try:
            context.step("convert", lambda: int(text) + [].index(text))
        finally:
            context.step("close", int)
            context.sleep(10)

    fail_all(app, work, ["1", "one"])
    world.pass_seconds(60)
    assert fail_all(app, work, []) == [1, 1]


def test_a_headline_ends_between_words():
    text = headline("ValueError: " + "unreadable " * 40)
    assert len(text) <= HEADLINE_CHARS_MAX
    assert text.endswith(" unreadable…")
