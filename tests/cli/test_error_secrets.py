"""A worker stores no secret in an error, and leaves a task's output as it is."""

import json

import pytest

from tessera.worker import Failed, Worker

SECRET = "q7Zr81mWx04Lp2"
MESSAGES = [
    f"refused: password={SECRET}",
    f"curl -u ann:{SECRET} failed",
    json.dumps({"error": json.dumps({"password": SECRET})}),
]


def stored(cli, task_id):
    commands = [("results", "q", "--json"), ("logs", task_id, "--json"), ("export", "q")]
    text = "".join(cli(*command).stdout for command in commands)
    assert "[redacted]" in text
    return text


@pytest.mark.parametrize("message", MESSAGES)
@pytest.mark.parametrize("kind", [Failed, ValueError])
def test_a_handlers_error_and_its_cause(cli, store, kind, message):
    def handle(lease, context):
        raise kind(message) from OSError(message)

    task_id = store.enqueue("q", "Log in")
    worker = Worker("q", store)
    worker.handles()(handle)
    worker.run_once()

    assert SECRET not in stored(cli, task_id)


@pytest.mark.parametrize("length", [0, 4_000, 8_000, 16_000])
def test_a_commands_error_is_redacted_before_it_is_shortened(cli, store, monkeypatch, length):
    monkeypatch.setenv("MESSAGE", f"password={SECRET * (length // 10 + 1)} is wrong")
    task_id = store.enqueue("q", "Log in")

    cli("work", "q", "--once", "--", "sh", "-c", 'echo "$MESSAGE" >&2; exit 1')

    assert SECRET not in stored(cli, task_id)


def test_an_output_is_unchanged(cli, store):
    task_id = store.enqueue("q", MESSAGES[0])

    cli("work", "q", "--once", "--", "cat")

    assert store.result(task_id) == MESSAGES[0]
