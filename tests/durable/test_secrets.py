"""Secrets are missing from the text of a durable task, and whole in the values that a replay needs."""

import json
import os
import re
import subprocess
import textwrap
from dataclasses import dataclass
from pathlib import Path
from types import SimpleNamespace

import httpx
import pytest

from tessera import TaskFailed
from tessera.core.error_causes import cause_of
from tessera.core.names import TOMBSTONES
from tessera.durable.deploying import dry_run
from tessera.worker import Failed, Worker
from tests.monitoring.alerts.receiver import Receiver
from tests.monitoring.alerts.rules import poll_once

SECRET = "q7Zr81mWx04Lp2"


@dataclass
class Settings:
    github_token: str = SECRET
    openai_key: str = SECRET
    auth: tuple[str, str] = ("ann", SECRET)
    dsn: str = f"host=db password={SECRET}"
    max_tokens: int = 5
    cache_key: str = "a1b2c3d4e5f6a7b8"


class Rejected(Exception):
    pass


def steps(pipeline):
    return pipeline.store.steps(pipeline.task.task_id, inputs=True).steps


def title(pipeline):
    return pipeline.store.overview().tasks[0].title


def send_header():
    receiver = Receiver()
    try:
        httpx.post(receiver.url, headers={"x-acme": os.environ["ACME_KEY"]}, timeout=None)
    finally:
        receiver.close()


def run_command():
    subprocess.run(["false", os.environ["ACME_KEY"].strip()], check=True)


def connect():
    raise ConnectionError(f"cannot reach postgresql://app:{SECRET}@db/app or host=db password={SECRET}")


@pytest.mark.parametrize("in_step", [True, False])
@pytest.mark.parametrize("fail", [send_header, run_command, connect])
def test_errors_are_redacted(pipeline, monkeypatch, caplog, fail, in_step):
    if fail is not connect:
        monkeypatch.setenv("ACME_KEY", f"{SECRET}\n")
    store = pipeline.store

    task = pipeline.start(lambda context: context.step("call", fail) if in_step else fail(), retries=0)

    assert "[redacted]" in task.last_error
    shown = [task, store.results(task.task_id), store.get_record(TOMBSTONES, task.task_id), caplog.text]
    assert SECRET not in repr([shown, [step.error for step in steps(pipeline)]])


@pytest.mark.parametrize("secret", [SECRET, f"sk-proj-{SECRET * 12}"])
def test_an_argument_reaches_the_function_but_no_title_or_alert(pipeline, secret):
    def flow(api_key: str, account: int):
        pipeline.effect(api_key)
        raise Rejected(f"{api_key} is wrong")

    poll_once(pipeline.store, pipeline.world.runtime())
    task = pipeline.start(flow, secret, 7, retries=0)

    assert pipeline.effects == [task.brief["api_key"]] == [secret]
    assert (title(pipeline), task.last_error) == ("flow (account: 7)", "Rejected: [redacted] is wrong")
    (alert,) = poll_once(pipeline.store, pipeline.world.runtime())
    assert SECRET not in alert.details


@pytest.mark.parametrize(
    ("value", "details"),
    [(SECRET, "[redacted]"), ("x" * 200, "x" * 119 + "…"), ([1], "z: 1"), (2.0, "z: 2.0, a: 1")],
)
def test_a_derived_title_follows_an_edit(pipeline, monkeypatch, value, details):
    monkeypatch.setenv("ACME_KEY", SECRET)
    pipeline.enqueue(lambda z, a: None, value, 1)
    assert title(pipeline) == f"flow ({details})"

    pipeline.store.edit_tasks([pipeline.task.task_id], brief={"z": "new", "a": 1})

    assert title(pipeline) == "flow (new)"


@pytest.mark.parametrize("retry", [True, False])
@pytest.mark.parametrize("in_step", [True, False])
def test_a_parent_reads_the_redacted_message_of_failed(pipeline, monkeypatch, caplog, retry, in_step):
    monkeypatch.setenv("ACME_KEY", "known-4711")
    message = json.dumps({"resume_token": SECRET, "sent": "known-4711"})

    def fail():
        raise Failed(message, retry=retry)

    def fetch(context):
        return context.step("call", fail) if in_step else fail()

    def flow(context):
        try:
            context.call(child)
        except TaskFailed as failure:
            pipeline.effect(failure.error)
            raise

    child = pipeline.child(fetch, retries=0)
    task = pipeline.start(flow)

    assert set(pipeline.effects) == {json.dumps({"resume_token": "[redacted]", "sent": "[redacted]"})}
    assert SECRET not in repr([task, pipeline.store.transcript(task.task_id), caplog.text])


def test_messages_that_differ_only_in_a_secret_have_one_cause(store):
    passwords = iter(["Tr0ub4dor!x", "correct-horse"])
    worker = Worker("logins", store, name="worker")

    @worker.handles("login")
    def log_in(lease, context):
        raise Failed(f"login refused: password={next(passwords)}", retry=False)

    store.define_queue("logins")
    for _ in range(2):
        store.enqueue(queue="logins", kind="login", brief={})
        worker.run_once()

    (group,) = store.failures()
    assert (group.count, group.cause) == (2, cause_of("login refused: password=[redacted]"))


def test_the_report_of_failed_is_redacted(pipeline):
    def flow():
        raise Failed(f"password={SECRET}")

    pipeline.enqueue(flow)

    assert pipeline.app.worker().run_once().why.endswith("password=[redacted]")
    assert pipeline.task.last_error == "password=[redacted]"


@pytest.mark.parametrize(("message", "is_new"), [("[1] no billing_invoice", False), ("[1] no disk", True)])
def test_a_dry_run_recognises_an_error_that_was_redacted_differently(message, is_new):
    task = SimpleNamespace(kind="flow", brief={}, last_error="[1] no [redacted]_invoice")
    assert bool(dry_run._explain(Failed(message), task)) is is_new


def test_passed_and_captured_settings_are_stored_without_credentials(pipeline):
    def flow(context):
        settings = Settings()
        context.step("passed", lambda settings: None, settings)
        context.step("captured", lambda: bool(settings))

    pipeline.start(flow)

    hidden = dict.fromkeys(("github_token", "openai_key", "auth"), "[redacted]")
    shown = vars(Settings()) | hidden | {"dsn": "host=db password=[redacted]"}
    assert [json.loads(step.input) for step in steps(pipeline) if step.input] == [{"settings": shown}] * 2
    assert SECRET not in repr(steps(pipeline))


def test_a_replay_sees_results_attributes_and_exceptions_whole(pipeline):
    class Session:
        def sign_in(self):
            self.access_token = SECRET

    def reject():
        error = Rejected(f"password={SECRET}")
        error.token = SECRET
        raise error

    def flow(context):
        session, settings = Session(), context.step("load", Settings)
        context.step("sign in", session.sign_in)
        try:
            context.options(retries=0).step("reject", reject)
        except Rejected as error:
            context.sleep(600)
            return [settings.openai_key, session.access_token, error.token, str(error)]

    pipeline.start(flow)

    assert pipeline.finish().attempts == 2
    assert pipeline.result == [SECRET, SECRET, SECRET, f"password={SECRET}"]


@pytest.mark.parametrize(("fetch", "state"), [(len, "done"), (int, "dead")])
def test_the_guides_example_stores_no_credential(pipeline, monkeypatch, fetch, state):
    monkeypatch.setenv("ACME_TOKEN", SECRET)
    page = (Path(__file__).parents[2] / "docs/guides/steps.md").read_text()
    names = {"os": os, "fetch_orders": fetch}
    exec(textwrap.dedent(re.search(r"(?s)    def sync\(.*?\n\n", page)[0]), names)

    task = pipeline.start(lambda context: context.step("sync", names["sync"], "ACME"), retries=0)

    assert task.state == state
    assert SECRET not in repr([task, steps(pipeline), pipeline.store.transcript(task.task_id)])
