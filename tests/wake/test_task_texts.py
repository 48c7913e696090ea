"""The wakes of an agent's MCP server quote tasks, and leave no text on disk."""

import json
from contextlib import closing

import pytest

from tessera.testing import World
from tessera.wake.errors import IdempotencyConflict
from tessera.wake.protocol import MCP_CLIENT_ID
from tessera.wake.storage import task_texts
from tests.wake.conftest import WakeHarness

TEXT = "Zebulon owes 40. " * 400


@pytest.fixture
def wakes(directory):
    with closing(WakeHarness(directory, World())) as harness:
        harness.file_endpoint()
        yield harness


def send(wakes, key="k", body=TEXT):
    return wakes.send(key, body, client_id=MCP_CLIENT_ID)


def files_with_text(wakes):
    files = (file for file in (wakes.directory / "state").rglob("*") if file.is_file())
    return {file.name for file in files if b"Zebulon" in file.read_bytes()}


def delivered(wakes):
    wakes.step()
    return (wakes.directory / "f.txt").read_text()


def test_the_text_is_delivered_and_never_stored(wakes):
    message_id = send(wakes)["message_id"]
    assert not files_with_text(wakes)
    assert TEXT.strip() in delivered(wakes)
    wakes.call("ack", message_id=message_id)

    assert not files_with_text(wakes)
    assert "Zebulon" not in wakes.message(message_id)["body"]
    assert "text_lost" not in wakes.message(message_id)


def test_a_restart_keeps_the_wake_and_its_idempotency_key(wakes):
    message_id = send(wakes)["message_id"]
    wakes.reopen()

    assert send(wakes)["deduplicated"]
    with pytest.raises(IdempotencyConflict):
        send(wakes, body="Another text")
    assert task_texts.STAND_IN in delivered(wakes)
    assert wakes.message(message_id)["text_lost"]


def test_a_withdrawn_text_is_gone(wakes):
    message_id = send(wakes)["message_id"]
    wakes.call("withdraw", message_id=message_id)
    wakes.call("retry", message_id=message_id)

    assert "Zebulon" not in delivered(wakes)
    assert wakes.message(message_id)["text_lost"]


def test_a_start_removes_the_text_that_an_earlier_release_stored(wakes, monkeypatch):
    with monkeypatch.context() as earlier:
        earlier.setattr(task_texts, "MCP_CLIENT_ID", "")
        for number in range(30):
            send(wakes, f"k{number}", TEXT[: 20 + 200 * number])
    own = wakes.send("own", "Typed by the user")["message_id"]
    assert files_with_text(wakes) >= {"capture.jsonl", "wake.db-wal"}
    wakes.reopen()

    assert not files_with_text(wakes)
    assert send(wakes, "k0", TEXT[:20])["deduplicated"]
    lines = (wakes.directory / "state" / "capture.jsonl").read_text().splitlines()
    assert (len(lines), json.loads(lines[-1])["body"]) == (31, wakes.message(own)["body"])
