"""A credential from the environment may change between attempts, without hiding other differences."""

import asyncio
import os
from dataclasses import dataclass

import pytest

CALLS = []


@pytest.fixture(autouse=True)
def environment(monkeypatch):
    CALLS.clear()
    monkeypatch.setenv("SERVICE_API_KEY", "old-sesame-0123456789")


def fetch(text, *credentials):
    CALLS.append(text)
    return text.upper()


@dataclass
class Settings:
    value: str


class Client:
    def __init__(self, key, text):
        self.headers = {"Authorization": f"Bearer {key}"}
        self.text = text

    def fetch(self):
        return fetch(self.text)


async def captured(context, key, text):
    return await context.step("fetch", lambda: fetch(text, key))


async def in_settings(context, key, text):
    return await captured(context, Settings(key), text)


async def in_a_client(context, key, text):
    return await context.step("fetch", Client(key, text).fetch)


async def as_argument(context, key, text):
    return await context.step("fetch", fetch, text, {"Authorization": f"Bearer {key}"})


async def in_for(context, helper, texts):
    return [await helper(context, os.environ["SERVICE_API_KEY"], text) for text in texts]


async def in_while(context, helper, texts):
    results = []
    while texts:
        results.append(await helper(context, os.environ["SERVICE_API_KEY"], texts.pop(0)))
    return results


async def in_branches(context, helper, texts):
    return await asyncio.gather(*(helper(context, os.environ["SERVICE_API_KEY"], text) for text in texts))


def start(pipeline, repeat, helper, texts, **options):
    async def flow(context):
        results = await repeat(context, helper, list(texts))
        await context.sleep(1)
        return results

    pipeline.start(flow, **options)


HELPERS = captured, in_settings, in_a_client, as_argument
PROGRAMS = [(repeat, helper) for repeat in (in_for, in_while, in_branches) for helper in HELPERS]


@pytest.mark.costly
@pytest.mark.parametrize(("repeat", "helper"), PROGRAMS)
def test_each_item_keeps_its_own_result(pipeline, monkeypatch, repeat, helper):
    texts = ["a", "b"]
    start(pipeline, repeat, helper, texts)
    monkeypatch.setenv("SERVICE_API_KEY", "new-and-longer-sesame-0123456789")
    texts.reverse()

    assert pipeline.run(1).state == "done", pipeline.task.last_error
    assert (pipeline.result, sorted(CALLS)) == ([text.upper() for text in texts], ["a", "b"])
    assert "sesame" not in repr(pipeline.store.steps(pipeline.task.task_id))


@pytest.mark.costly
@pytest.mark.parametrize(("repeat", "helper"), PROGRAMS)
def test_another_item_still_stops_the_task(pipeline, monkeypatch, repeat, helper):
    texts = ["a"]
    start(pipeline, repeat, helper, texts)
    monkeypatch.setenv("SERVICE_API_KEY", "new-sesame-0123456789")
    texts[0] = "b"

    assert "has changed since an earlier attempt" in pipeline.run(1).last_error


@pytest.mark.costly
@pytest.mark.parametrize("options", [{}, {"rerun_changed": True}])
@pytest.mark.parametrize("form", ["k{}", "postgresql://app:p{}@db/app"])
def test_a_credential_may_rotate_in_every_round(pipeline, monkeypatch, form, options):
    async def flow(context):
        for _ in range(3):
            await captured(context, os.environ[variable], "a")
            await context.sleep(1)

    variable = "DATABASE_URL" if "://" in form else "SERVICE_API_KEY"
    pipeline.enqueue(flow, **options)
    for number in range(4):
        monkeypatch.setenv(variable, form.format(number))
        pipeline.run(1)

    assert (pipeline.task.state, CALLS) == ("done", ["a"] * 3)


@pytest.mark.parametrize("is_copied", [False, True])
def test_the_credential_of_another_account_is_a_change(pipeline, monkeypatch, is_copied):
    async def flow(context):
        key = os.environ[account]
        if is_copied:
            monkeypatch.setenv("TENANT_KEY", key)
        await captured(context, key, "a")
        await context.sleep(1)

    monkeypatch.setenv("OTHER_KEY", "other-sesame-0123456789")
    account = "SERVICE_API_KEY"
    pipeline.start(flow)
    account = "OTHER_KEY"

    assert "`key` differs" in pipeline.run(1).last_error


def test_a_credential_in_a_very_deep_input_does_not_fail_its_step(pipeline):
    nested = os.environ["SERVICE_API_KEY"]
    for _ in range(600):
        nested = [nested]

    assert pipeline.start(lambda context: context.step("count", len, nested)).state == "done"


@pytest.mark.parametrize(
    ("helper", "reruns", "outcome"),
    [
        (as_argument, False, ("dead", 1)),
        (captured, True, ("done", 2)),
        (captured, False, ("dead", 1)),
    ],
)
def test_a_key_that_may_be_data_must_match(pipeline, monkeypatch, helper, reruns, outcome):
    async def flow(context):
        await helper(context, os.environ["OBJECT_KEY"], "a")
        await context.sleep(1)

    monkeypatch.setenv("OBJECT_KEY", "reports/november.csv")
    pipeline.start(flow, rerun_changed=reruns)
    monkeypatch.setenv("OBJECT_KEY", "reports/december.csv")

    assert (pipeline.run(1).state, len(CALLS)) == outcome
