"""The commands for streams, messages, budgets, step inputs and reruns."""

import json
import shlex
import sys
from types import SimpleNamespace

import pytest

import tessera
from tessera.durable import record_cost
from tessera.library import Tessera


@pytest.fixture
def work(cli, store, monkeypatch):
    """Start the task `t`, which answers one message in two steps of $1 each. Return a function to run it."""
    app = tessera.App(store, queue="q")

    def ask(prompt):
        record_cost(1, model="large", input_tokens=10)
        return prompt.upper()

    @app.task(name="chat")
    def chat(context) -> str:
        return context.step("polish", ask, context.step("draft", ask, context.receive(str)) + "!")

    monkeypatch.setitem(sys.modules, "pipeline", SimpleNamespace(app=app))
    cli("enqueue", "q", "chat", "{}", "--id", "t", "--budget-usd", "1", "--budget-tokens", "500")
    return lambda: cli("work", "pipeline:app", "--once")


def test_a_conversation_is_continued_inspected_and_rerun(cli, store, work):
    def assert_waits_for(reason):
        for command in ("tasks show t", "logs t", "tasks find"):
            assert f"waiting for {reason}" in cli(*command.split()).stdout, command
        for command in ("tasks list", "tasks overview"):
            assert reason in cli(*command.split()).stdout, command

    work()
    assert_waits_for("messages")
    for _ in range(2):
        assert cli("tasks", "send", "t", "good day", "--key", "k").stdout == "Sent message 1.\n"
    assert store.task("t").wait_reason is None
    work()
    assert_waits_for("budget")
    assert "tessera answer" in cli("status").stdout
    steps = cli("steps", "t").stdout
    assert "1.0000 of 1.0000 USD" in steps
    assert "10 of 500 tokens" in steps
    cli(*shlex.split(steps.rpartition(": tessera ")[2].splitlines()[0]))
    work()

    assert '{"prompt":"good day"} "GOOD DAY"' in " ".join(cli("steps", "t").stdout.split())
    assert '"prompt": "GOOD DAY!"' in cli("steps", "t", "--step", "polish").stdout
    report = cli.json("steps", "t")
    assert (json.loads(report["steps"][-1]["input"]), report["workflow"]["usd"]) == (
        {"prompt": "GOOD DAY!"},
        2,
    )
    assert "has ended" in cli("tasks", "send", "t", "1", code=1).stderr
    assert "tessera retry t --copy\n" in cli("retry", "t", code=1).stderr
    assert "tessera steps t" in cli("rerun", "t", "--from-step", "none", code=1).stderr
    again = cli("retry", "t", "--from-step", "polish").stdout.strip()
    work()
    assert store.task(again).state == "done"
    assert "Workflow total, with retries and children: 10 tokens, 1.0000 USD." in cli("steps", again).stdout


def test_a_stream_is_followed_to_its_end(cli, store, enqueue, monkeypatch):
    enqueue(task_id="t")
    token = store.claim("q", "w").fencing_token

    def emit(key, *chunks):
        parts = [{"step": "s", "name": "reply", "chunks": each and json.dumps(each)} for each in chunks]
        store.append_streams([{"task_id": "t", "fencing_token": token, "key": key, "parts": parts}])

    def finish_after_reading(self, *args, **options):
        page = read(self, *args, **options)
        monkeypatch.setattr(Tessera, "stream", read)
        emit("b", None, ["Hello", " you\x1b[2J", {"n": 1}, "Bye"])
        store.submit("t", token, None, "done")
        return page

    emit("a", ["Hel", "p"])
    read = Tessera.stream
    monkeypatch.setattr(Tessera, "stream", finish_after_reading)
    lines = cli("stream", "t").stdout.split("\n")

    reset = "[reset: step reply starts again; disregard its earlier output]"
    assert lines == ["Help", reset, "Hello you\\x1b[2J", '{"n":1}', "Bye", ""]
    events = [json.loads(line) for line in cli("stream", "t", "--json").stdout.splitlines()]
    assert [event["type"] for event in events] == ["chunk"] * 2 + ["reset"] + ["chunk"] * 4
    assert cli("stream", "t", "--after", events[-2]["id"]).stdout == "Bye\n"
    assert "Hello" not in cli("logs", "t").stdout


def test_a_stream_names_children_and_ended_steps(cli, store, enqueue):
    enqueue(task_id="t")
    store.split("t", store.claim("q", "w").fencing_token, [{"brief": {}, "task_id": "c"}])
    held = {"task_id": "c", "fencing_token": store.claim("q", "w").fencing_token}
    store.append_streams([held | {"key": "k", "parts": [{"step": "s", "name": "say", "chunks": '["Hi"]'}]}])
    store.record_steps(**held, steps=[{"key": "k", "name": "say", "stream_end": {"step": "s"}}])
    store.cancel("t", "enough")
    assert cli("stream", "t", "--children", "--compact", code=1).stdout == "[task c]\nHi\n[step say: done]\n"


def test_the_stream_of_a_cancelled_task_fails(any_cli, store, enqueue):
    store.cancel(enqueue(task_id="t"), "enough")
    assert "tessera logs t" in any_cli("stream", "t", code=1).stderr


def test_models_without_a_price_are_named(cli, store, enqueue):
    enqueue(task_id="t")
    step = {"key": "a", "name": "ask", "model": "homemade", "input_tokens": 5, "input": "any text"}
    store.record_steps("t", store.claim("q", "w").fencing_token, [step])
    assert "without a price: homemade." in cli("steps", "t").stdout
    assert "any text" in cli("steps", "t", "--step", "a").stdout


def test_tokens_per_minute(cli):
    limit = ("--resource", "provider:x", "--tokens-per-minute", "900")
    assert "--all-queues" in cli("limits", "define", "q", *limit, code=2).stderr
    cli("limits", "define", "--all-queues", *limit)
    cli("limits", "define", "--all-queues", "--resource", "provider:x", "--at-once", "2")
    assert "900" in cli("limits", "show", "--all-queues").stdout


@pytest.mark.parametrize("target", [("q",), ("q", "--kind", "k"), ("--all-queues", "--resource", "api:*")])
def test_defining_one_limit_keeps_the_others(cli, target):
    def define(*numbers):
        limit = cli.json("limits", "define", *target, *numbers)
        return limit["at_once"], limit["per_minute"]

    cli("limits", "define", "q", "--resource", "other", "--per-minute", "1")
    assert define("--per-minute", "120") == (None, 120)
    assert define("--concurrency", "5") == (5, 120)
    assert define("--per-minute", "unlimited") == (5, None)
    assert define() == ((5, None) if "--all-queues" in target else (None, None))
