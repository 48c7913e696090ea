"""Moving a wake to a replacement endpoint after its own endpoint has ended."""

from __future__ import annotations

import pytest

from tessera.wake.errors import AmbiguousEndpoint, IdempotencyConflict, Unavailable
from tests.wake.conftest import Daemon, Room


def test_the_replacement_gets_the_text(room: Room) -> None:
    """A new endpoint receives the full body. Only a redelivery to the same endpoint omits it."""
    old = room.file_endpoint()
    sent = room.send(body="do it")
    room.step()
    room.call("detach", endpoint_id=old["endpoint_id"])
    new = room.file_endpoint("g")

    room.send(body="do it", endpoint_id=new["endpoint_id"])
    room.step()

    text = (room.folder / "g.txt").read_text()
    assert (text.count("\ndo it\n"), text.count("a repeat")) == (1, 0)
    room.pass_seconds(31)
    text = (room.folder / "g.txt").read_text()
    assert (text.count("\ndo it\n"), text.count("a repeat")) == (1, 1)
    assert room.message(sent["message_id"])["attempt_count"] == 3


def test_an_ended_endpoint_costs_no_attempt(room: Room) -> None:
    """A wake for an ended endpoint waits indefinitely, and resending it moves it to a new endpoint."""
    old = room.file_endpoint()
    sent = room.send()
    room.call("detach", endpoint_id=old["endpoint_id"])
    for _ in range(5):
        room.pass_seconds(1_000)
    message = room.message(sent["message_id"])
    assert (message["state"], message["total_attempts"]) == ("pending", 0)
    assert message["deferred_reason"] == "endpoint_detached"
    assert room.call("stats")["deferred"] == {"endpoint_detached": 1}
    assert room.send()["deferred_reason"] == "endpoint_detached"

    new = room.file_endpoint("g")
    again = room.send()
    room.step()

    assert (again["message_id"], again["rebound"]) == (sent["message_id"], True)
    message = room.message(sent["message_id"])
    assert (message["state"], message["endpoint_id"]) == ("awaiting_ack", new["endpoint_id"])
    assert message["deferred_reason"] is None


def test_resend_returns_the_original_message(room: Room) -> None:
    """Resending is idempotent whatever happened to the endpoint.

    It conflicts only if it names another endpoint while the wake's own endpoint is live.
    """
    old = room.file_endpoint()
    sent = room.send(endpoint_id=old["endpoint_id"])
    done = room.send("k2")
    room.step()
    room.call("ack", message_id=done["message_id"])
    room.call("detach", endpoint_id=old["endpoint_id"])

    assert room.send("k2")["state"] == "acknowledged"
    assert room.send()["message_id"] == sent["message_id"]
    first, second = room.file_endpoint("one"), room.file_endpoint("two")
    assert (room.send()["rebound"], room.send("k2")["rebound"]) == (False, False)
    assert room.send(endpoint_id=second["endpoint_id"])["endpoint_id"] == second["endpoint_id"]
    assert room.send(endpoint_id=old["endpoint_id"])["endpoint_id"] == second["endpoint_id"]
    assert room.send("k2", endpoint_id=first["endpoint_id"])["state"] == "acknowledged"
    with pytest.raises(IdempotencyConflict):
        room.send(endpoint_id=first["endpoint_id"])


def test_unavailable_error_explains_each_endpoint(room: Room) -> None:
    """The error says which endpoint is stale, or why the requested endpoint cannot be used."""
    folder = room.folder / "aside"
    folder.mkdir()
    away = room.file_endpoint("away", target={"path": str(folder / "x.txt")})
    other = room.file_endpoint("other", repos=["web"])
    ended = room.file_endpoint("ended")
    room.call("detach", endpoint_id=ended["endpoint_id"], reason="lunch")
    folder.rmdir()
    room.world.pass_seconds(20)
    reasons = {
        None: "away is stale (folder_missing)",
        away["endpoint_id"]: "it is stale (folder_missing)",
        other["endpoint_id"]: "it serves web",
        ended["endpoint_id"]: "it is detached (lunch)",
        "e_nowhere": "it does not exist",
    }
    for endpoint_id, expected in reasons.items():
        with pytest.raises(Unavailable) as raised:
            room.send(endpoint_id=endpoint_id)
        assert expected in raised.value.detail


@pytest.mark.parametrize("has_failed", [False, True])
def test_retry_moves_a_wake_to_another_endpoint(room: Room, has_failed: bool) -> None:
    """A retry moves a failed or waiting wake from an ended endpoint to the requested live one."""
    old = room.failing_endpoint(delivery_max_attempts=1)
    sent = room.send()
    if has_failed:
        room.step()
    room.call("detach", endpoint_id=old["endpoint_id"])
    if not has_failed:
        with pytest.raises(Unavailable):
            room.call("retry", message_id=sent["message_id"])
    first, second = room.file_endpoint("one"), room.file_endpoint("two")
    with pytest.raises(AmbiguousEndpoint) as raised:
        room.call("retry", message_id=sent["message_id"])
    assert set(raised.value.extra["endpoints"]) == {first["endpoint_id"], second["endpoint_id"]}

    response = room.call("retry", message_id=sent["message_id"], endpoint_id=second["endpoint_id"])
    room.step()

    assert (response["state"], response["endpoint_id"]) == ("pending", second["endpoint_id"])
    assert room.message(sent["message_id"])["state"] == "awaiting_ack"
    assert "hello" in (room.folder / "two.txt").read_text()


def test_retry_waits_for_a_new_endpoint(room: Room) -> None:
    """A retried wake stays pending with the reason `endpoint_detached` while no endpoint is live."""
    old = room.failing_endpoint(delivery_max_attempts=1)
    sent = room.send()
    room.step()
    room.call("detach", endpoint_id=old["endpoint_id"])

    assert room.call("retry", message_id=sent["message_id"])["deferred_reason"] == "endpoint_detached"
    room.pass_seconds(1_000)
    assert room.message(sent["message_id"])["state"] == "pending"


def test_undeliverable_wake_exits_with_1(daemon: Daemon) -> None:
    """`send` exits with 1 for a failed or stranded wake, and the command it suggests delivers it."""
    daemon.start()
    old = daemon.register("hook", {"command": ["false"]}, name="old", delivery_max_attempts=1)
    words = ("send", "api", "-m", "deploy now", "--key")
    sent = daemon.run(*words, "d1").stdout.split()[0]
    daemon.until_state(sent, "failed")
    assert "command_exit_1. The endpoint's command failed" in daemon.run(*words, "d1", code=1).stderr

    daemon.run("detach", old["endpoint_id"])
    stderr = daemon.run("retry", sent, code=1).stderr
    assert "`tessera wake retry ID` to deliver to another one" in stderr
    assert daemon.run(*words, "d1", code=1).stderr == stderr
    assert "endpoint_detached" in daemon.run(*words, "d1", "--wait", "written", code=1).stdout
    daemon.register("file", {"path": str(daemon.folder / "new.txt")}, name="new")
    daemon.run("retry", sent)

    daemon.until_state(sent, "awaiting_ack")
    assert "deploy now" in (daemon.folder / "new.txt").read_text()
