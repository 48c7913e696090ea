"""A step's record names a secret of the environment. A replay returns the same secret, or stops."""

import asyncio
import hashlib
import os
from dataclasses import dataclass
from unittest import mock

import pytest

from tessera.durable.history.entries import digest
from tessera.durable.stored import credentials, fingerprints

OLD, NEW, NEWER = (f"{age}-sesame-0123456789" for age in ("old", "new", "newer"))
VARIABLE = "PARTNER_TOKEN"


@dataclass
class Login:
    header: str


class Rejected(Exception):
    pass


@pytest.fixture(autouse=True)
def environment(monkeypatch):
    monkeypatch.setenv(VARIABLE, OLD)
    monkeypatch.setattr(fingerprints, "_salts", {VARIABLE: "salt"})  # each hash is computed only once


def header():
    return f"Token {os.environ[VARIABLE]}"


def returned(context):
    return context.step("log in", lambda: Login(header())).header


def in_a_message(context):
    def fail():
        raise ValueError(header())

    try:
        context.options(retries=0).step("log in", fail)
    except ValueError as error:
        return str(error)


def in_an_attribute(context):
    def fail():
        error = Rejected()
        error.login = Login(header())
        raise error

    try:
        context.options(retries=0).step("log in", fail)
    except Rejected as error:
        return error.login.header


def in_a_change(context):
    login = Login("")
    context.step("log in", lambda: setattr(login, "header", header()))
    return login.header


def start(pipeline, read, **options):
    def flow(context):
        found = read(context)
        context.step("note", lambda: None)
        context.sleep(1)
        context.step("revoke", lambda: bool(pipeline.effect(found)))
        context.sleep(1)

    return pipeline.start(flow, **options)


def stored(pipeline):
    return repr([pipeline.task, pipeline.store.steps(pipeline.task.task_id, inputs=True)])


@pytest.mark.parametrize("read", [returned, in_a_message, in_an_attribute, in_a_change])
@pytest.mark.parametrize(("value", "on_change"), [(OLD, None), (NEW, "reuse")])
def test_a_changed_secret_stops_the_task_until_it_is_restored_or_accepted(
    pipeline, monkeypatch, read, value, on_change
):
    start(pipeline, read, reuse_changed=True)
    monkeypatch.setenv(VARIABLE, NEW)

    stopped = pipeline.run(1)
    assert f"{VARIABLE}, which has changed" in stopped.last_error
    assert (
        f"today's value instead, run `tessera retry {stopped.task_id} --reuse-changed`" in stopped.last_error
    )
    assert (stopped.state, pipeline.effects) == ("dead", [])

    monkeypatch.setenv(VARIABLE, value)
    pipeline.retry(on_change)
    assert (pipeline.run(1).state, pipeline.effects) == ("done", [f"Token {value}"])
    assert "sesame" not in stored(pipeline)


def test_a_decision_covers_every_step_but_not_the_next_change(pipeline, monkeypatch):
    async def flow(context):
        first = await context.step("first", header)
        fingerprints._salts.clear()  # as if another worker ran the next steps
        others = await asyncio.gather(context.step("second", header), context.step("third", header))
        for _ in range(2):
            await context.sleep(1)
        return [each.split()[1][:5] for each in (first, *others)]

    pipeline.start(flow)
    monkeypatch.setenv(VARIABLE, NEW)
    assert pipeline.run(1).state == "dead"
    assert pipeline.retry("reuse").state != "dead"

    monkeypatch.setenv(VARIABLE, NEWER)
    assert "which has changed" in pipeline.finish().last_error
    pipeline.retry("reuse")
    assert (pipeline.finish().state, pipeline.result) == ("done", ["newer"] * 3)


def test_a_missing_variable_stops_the_task(pipeline, monkeypatch):
    start(pipeline, returned)
    monkeypatch.delenv(VARIABLE)

    assert f"{VARIABLE}, which is not set" in pipeline.run(1).last_error


def test_the_password_of_a_returned_url_counts(pipeline, monkeypatch):
    monkeypatch.setenv("DATABASE_URL", f"postgresql://app:{NEW}@db/app")
    start(pipeline, lambda context: context.step("locate", os.getenv, "DATABASE_URL"))
    monkeypatch.setenv("DATABASE_URL", f"postgresql://app:{NEWER}@db/app")

    assert "DATABASE_URL, which has changed" in pipeline.run(1).last_error


@pytest.mark.parametrize("options", [{}, {"retries": 0}])
def test_replacing_a_key_that_an_error_quotes_stops_nothing(pipeline, monkeypatch, options):
    def call():
        if os.environ[VARIABLE] == OLD:
            raise Rejected(f"{header()} has expired")

    assert (
        pipeline.start(lambda context: context.options(**options).step("call", call), retries=0).state
        == "dead"
    )
    monkeypatch.setenv(VARIABLE, NEW)

    assert pipeline.retry().state == "done"


def test_a_record_of_version_0_9_takes_the_value_of_its_next_replay(pipeline, monkeypatch):
    def released(name, salt):
        return digest(salt, credentials.fixed_part(name))[:16]

    with mock.patch.object(fingerprints, "of_variable", released):
        start(pipeline, returned)
    monkeypatch.setenv(VARIABLE, NEW)
    pipeline.run(1)
    monkeypatch.setenv(VARIABLE, NEWER)

    assert pipeline.effects == [f"Token {NEW}"]
    assert "which has changed" in pipeline.run(1).last_error


def test_many_tasks_share_one_slow_hash(pipeline, monkeypatch):
    monkeypatch.setenv(VARIABLE, "unseen-sesame-0123456789")
    fingerprints._salts.clear()

    with mock.patch("hashlib.scrypt", wraps=hashlib.scrypt) as scrypt:
        for _ in range(3):
            start(pipeline, returned)
            pipeline.finish()

    assert scrypt.call_count == 1
