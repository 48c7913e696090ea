"""Clients of the wake service: subscribers, the adapter, version checks and replay."""

from __future__ import annotations

import json
import socket
import subprocess
import sys

import pytest

from tessera.wake import CoordinationEngineAdapter, WakeRequest
from tessera.wake.errors import (
    AmbiguousEndpoint,
    InvalidRequest,
    MissingCapability,
    ProtocolMismatch,
    Unavailable,
    UnknownRepo,
)
from tessera.wake.protocol import REQUIRED
from tests.wake.conftest import Daemon


def test_subscription_streams_events_and_resumes(daemon: Daemon) -> None:
    """A subscriber sees a wake's events without its body, and can resume from any sequence number."""
    daemon.start()
    endpoint = daemon.register("file", {"path": str(daemon.directory / "out.txt")})
    events = daemon.client.follow(after=0)
    assert next(events)["subscribed"]
    sent = daemon.send("k", "the secret text")
    seen = []
    for event in events:
        seen.append(event)
        if event["event"] == "awaiting_ack":
            break
    assert [event["event"] for event in seen] == [
        "endpoint_registered",
        "admitted",
        "claimed",
        "awaiting_ack",
    ]
    assert "secret text" not in json.dumps(seen)
    assert {event["message_id"] for event in seen[1:]} == {sent["message_id"]}
    again = daemon.client.follow(
        after=seen[1]["seq"], types=["awaiting_ack"], endpoint_id=endpoint["endpoint_id"]
    )
    next(again)
    assert next(again) == seen[3]


def test_adapter_is_idempotent(daemon: Daemon) -> None:
    """The adapter wakes exactly one live endpoint per lease and trigger, even across a restart."""
    daemon.start()
    adapter = CoordinationEngineAdapter(daemon.socket)
    request = WakeRequest("api", "look at it", "lease-1", "trigger-1", metadata={"why": "ready"})
    with pytest.raises(Unavailable):
        adapter.wake(request)
    first = daemon.register("file", {"path": str(daemon.directory / "one.txt")}, name="one")
    receipt = adapter.wake(request)
    assert (receipt.endpoint_id, receipt.deduplicated) == (first["endpoint_id"], False)
    daemon.until_state(receipt.message_id, "awaiting_ack")
    daemon.stop()
    daemon.start()
    again = adapter.wake(request)
    assert (again.message_id, again.deduplicated) == (receipt.message_id, True)
    message = daemon.message(receipt.message_id)
    assert message["metadata"] == {"why": "ready", "lease_id": "lease-1", "trigger_id": "trigger-1"}
    assert (message["correlation_id"], message["sender_repo"]) == ("trigger-1", "coordination-engine")
    second = daemon.register("file", {"path": str(daemon.directory / "two.txt")}, name="two")
    other = WakeRequest("api", "next", "lease-2", "trigger-2")
    with pytest.raises(AmbiguousEndpoint):
        adapter.wake(other)
    assert adapter.wake(request).message_id == receipt.message_id
    named = adapter.wake(
        WakeRequest("api", "next", "lease-2", "trigger-2", endpoint_id=second["endpoint_id"])
    )
    assert named.endpoint_id == second["endpoint_id"]


def test_adapter_retry_returns_the_original_message(daemon: Daemon) -> None:
    """A retry succeeds without a live endpoint, and moves the wake to the next endpoint that registers.

    A repository unknown to gita raises UnknownRepo.
    """
    daemon.start()
    adapter = CoordinationEngineAdapter(daemon.socket)
    done, waiting = (WakeRequest("api", "do it", f"lease-{n}", "trigger") for n in (1, 2))
    old = daemon.register("file", {"path": str(daemon.directory / "old.txt")}, name="old")
    first = adapter.wake(done)
    daemon.client.call("ack", message_id=first.message_id)
    second = adapter.wake(waiting)
    daemon.until_state(second.message_id, "awaiting_ack")
    daemon.client.call("detach", endpoint_id=old["endpoint_id"])

    again = adapter.wake(done)
    assert (again.message_id, again.deduplicated, again.state) == (first.message_id, True, "acknowledged")
    assert adapter.wake(waiting).message_id == second.message_id
    new = daemon.register("file", {"path": str(daemon.directory / "new.txt")}, name="new")
    moved = adapter.wake(waiting)
    assert (moved.message_id, moved.endpoint_id, moved.rebound) == (
        second.message_id,
        new["endpoint_id"],
        True,
    )
    daemon.until_state(second.message_id, "awaiting_ack")
    assert "\ndo it\n" in (daemon.directory / "new.txt").read_text()
    with pytest.raises(UnknownRepo, match="gita add"):
        adapter.wake(WakeRequest("nope", "do it", "lease-3", "trigger"))


@pytest.mark.parametrize(
    ("pong", "error_type"),
    [
        ({"protocols": ["1.0"], "capabilities": list(REQUIRED)}, ProtocolMismatch),
        ({"protocols": ["0.9"], "capabilities": ["idempotent_send_v1"]}, MissingCapability),
    ],
)
def test_client_stops_before_admission(daemon: Daemon, pong: dict, error_type: type[Exception]) -> None:
    """A client sends nothing after the ping if the major version differs or a capability is missing."""
    (daemon.directory / "run").mkdir(mode=0o700)
    with socket.socket(socket.AF_UNIX) as other:
        other.bind(str(daemon.socket))
        other.listen(8)
        code = (
            "import sys; sys.path.insert(0, sys.argv[1]); from tessera.wake import *\n"
            "try: CoordinationEngineAdapter(sys.argv[2]).wake(WakeRequest('api', 'x', 'l', 't'))\n"
            "except WakeError as error: print(type(error).__name__)"
        )
        client = subprocess.Popen(
            [sys.executable, "-c", code, "", str(daemon.socket)], stdout=subprocess.PIPE
        )
        connection, _ = other.accept()
        with connection, connection.makefile("rb") as lines:
            assert json.loads(lines.readline())["op"] == "ping"
            connection.sendall(json.dumps({"ok": True, **pong}).encode() + b"\n")
        assert client.communicate()[0].decode().strip() == error_type.__name__
        other.settimeout(0.1)
        with pytest.raises(TimeoutError):
            other.accept()


def test_capture_and_replay(daemon: Daemon) -> None:
    """Every admitted wake is captured, replay is idempotent, and startup restores truncated lines."""
    daemon.start()
    daemon.register("file", {"path": str(daemon.directory / "out.txt")})
    capture = daemon.directory / "state" / "capture.jsonl"
    sent = [daemon.send(f"k{number}", f"body {number}") for number in range(3)]
    lines = [json.loads(line) for line in capture.read_text().splitlines()]
    assert [line["message_id"] for line in lines] == [message["message_id"] for message in sent]
    copy = daemon.directory / "copy.jsonl"
    foreign = '{"sender_repo": "operator", "target_repo": "api", "body": "from elsewhere"}'
    copy.write_text(capture.read_text() + '{"body": "no sender"}\n' + foreign + "\n")
    dry = daemon.run("replay", str(copy), "--dry-run", "--json", code=1)
    assert json.loads(dry.stdout) == {"would_send": 4, "refused": 1}
    first = daemon.run("replay", str(copy), "--json", code=1)
    second = daemon.run("replay", str(copy), "--json", code=1)
    assert json.loads(first.stdout) == {"sent": 4, "refused": 1}
    assert json.loads(second.stdout) == {"deduplicated": 4, "refused": 1}
    assert daemon.client.call("history")["high_water"] == 7
    daemon.stop()
    whole = capture.read_bytes()
    capture.write_bytes(whole[: len(whole) // 2])
    daemon.start()
    assert capture.read_bytes() == whole


def test_invalid_field_is_named_in_the_error(daemon: Daemon) -> None:
    """The field name survives the round trip over the socket."""
    daemon.start()
    with pytest.raises(InvalidRequest) as raised:
        daemon.client.call("history", limit=201)
    assert raised.value.extra["field"] == "limit"
