"""Moving a wake to a replacement endpoint after its own endpoint has ended."""

from __future__ import annotations

import pytest

from tessera.wake.errors import AmbiguousEndpoint, IdempotencyConflict, Unavailable
from tests.wake.conftest import Daemon, WakeHarness


def test_the_replacement_gets_the_text(wake_harness: WakeHarness) -> None:
    """A new endpoint receives the full body. Only a redelivery to the same endpoint omits it."""
    old = wake_harness.file_endpoint()
    sent = wake_harness.send(body="do it")
    wake_harness.step()
    wake_harness.call("detach", endpoint_id=old["endpoint_id"])
    new = wake_harness.file_endpoint("g")

    wake_harness.send(body="do it", endpoint_id=new["endpoint_id"])
    wake_harness.step()

    text = (wake_harness.directory / "g.txt").read_text()
    assert (text.count("\ndo it\n"), text.count("a repeat")) == (1, 0)
    wake_harness.pass_seconds(31)
    text = (wake_harness.directory / "g.txt").read_text()
    assert (text.count("\ndo it\n"), text.count("a repeat")) == (1, 1)
    assert wake_harness.message(sent["message_id"])["attempt_count"] == 3


def test_an_ended_endpoint_costs_no_attempt(wake_harness: WakeHarness) -> None:
    """A wake for an ended endpoint waits indefinitely, and resending it moves it to a new endpoint."""
    old = wake_harness.file_endpoint()
    sent = wake_harness.send()
    wake_harness.call("detach", endpoint_id=old["endpoint_id"])
    for _ in range(5):
        wake_harness.pass_seconds(1_000)
    message = wake_harness.message(sent["message_id"])
    assert (message["state"], message["total_attempts"]) == ("pending", 0)
    assert message["deferred_reason"] == "endpoint_detached"
    assert wake_harness.call("stats")["deferred"] == {"endpoint_detached": 1}
    assert wake_harness.send()["deferred_reason"] == "endpoint_detached"

    new = wake_harness.file_endpoint("g")
    again = wake_harness.send()
    wake_harness.step()

    assert (again["message_id"], again["rebound"]) == (sent["message_id"], True)
    message = wake_harness.message(sent["message_id"])
    assert (message["state"], message["endpoint_id"]) == ("awaiting_ack", new["endpoint_id"])
    assert message["deferred_reason"] is None


def test_resend_returns_the_original_message(wake_harness: WakeHarness) -> None:
    """Resending is idempotent whatever happened to the endpoint.

    It conflicts only if it names another endpoint while the wake's own endpoint is live.
    """
    old = wake_harness.file_endpoint()
    sent = wake_harness.send(endpoint_id=old["endpoint_id"])
    done = wake_harness.send("k2")
    wake_harness.step()
    wake_harness.call("ack", message_id=done["message_id"])
    wake_harness.call("detach", endpoint_id=old["endpoint_id"])

    assert wake_harness.send("k2")["state"] == "acknowledged"
    assert wake_harness.send()["message_id"] == sent["message_id"]
    first = wake_harness.file_endpoint("one")
    second = wake_harness.file_endpoint("two")
    assert (wake_harness.send()["rebound"], wake_harness.send("k2")["rebound"]) == (False, False)
    assert wake_harness.send(endpoint_id=second["endpoint_id"])["endpoint_id"] == second["endpoint_id"]
    assert wake_harness.send(endpoint_id=old["endpoint_id"])["endpoint_id"] == second["endpoint_id"]
    assert wake_harness.send("k2", endpoint_id=first["endpoint_id"])["state"] == "acknowledged"
    with pytest.raises(IdempotencyConflict):
        wake_harness.send(endpoint_id=first["endpoint_id"])


def test_unavailable_error_explains_each_endpoint(wake_harness: WakeHarness) -> None:
    """The error says which endpoint is stale, or why the requested endpoint cannot be used."""
    directory = wake_harness.directory / "aside"
    directory.mkdir()
    away = wake_harness.file_endpoint("away", target={"path": str(directory / "x.txt")})
    other = wake_harness.file_endpoint("other", repos=["web"])
    ended = wake_harness.file_endpoint("ended")
    wake_harness.call("detach", endpoint_id=ended["endpoint_id"], reason="lunch")
    directory.rmdir()
    wake_harness.world.pass_seconds(20)
    reasons = {
        None: "away is stale (folder_missing)",
        away["endpoint_id"]: "it is stale (folder_missing)",
        other["endpoint_id"]: "it serves web",
        ended["endpoint_id"]: "it is detached (lunch)",
        "e_nowhere": "it does not exist",
    }
    for endpoint_id, expected in reasons.items():
        with pytest.raises(Unavailable) as raised:
            wake_harness.send(endpoint_id=endpoint_id)
        assert expected in raised.value.detail


@pytest.mark.parametrize("has_failed", [False, True])
def test_retry_moves_a_wake_to_another_endpoint(wake_harness: WakeHarness, has_failed: bool) -> None:
    """A retry moves a failed or waiting wake from an ended endpoint to the requested live one."""
    old = wake_harness.failing_endpoint(delivery_max_attempts=1)
    sent = wake_harness.send()
    if has_failed:
        wake_harness.step()
    wake_harness.call("detach", endpoint_id=old["endpoint_id"])
    if not has_failed:
        with pytest.raises(Unavailable):
            wake_harness.call("retry", message_id=sent["message_id"])
    first = wake_harness.file_endpoint("one")
    second = wake_harness.file_endpoint("two")
    with pytest.raises(AmbiguousEndpoint) as raised:
        wake_harness.call("retry", message_id=sent["message_id"])
    assert set(raised.value.extra["endpoints"]) == {first["endpoint_id"], second["endpoint_id"]}

    response = wake_harness.call("retry", message_id=sent["message_id"], endpoint_id=second["endpoint_id"])
    wake_harness.step()

    assert (response["state"], response["endpoint_id"]) == ("pending", second["endpoint_id"])
    assert wake_harness.message(sent["message_id"])["state"] == "awaiting_ack"
    assert "hello" in (wake_harness.directory / "two.txt").read_text()


def test_retry_waits_for_a_new_endpoint(wake_harness: WakeHarness) -> None:
    """A retried wake stays pending with the reason `endpoint_detached` while no endpoint is live."""
    old = wake_harness.failing_endpoint(delivery_max_attempts=1)
    sent = wake_harness.send()
    wake_harness.step()
    wake_harness.call("detach", endpoint_id=old["endpoint_id"])

    assert wake_harness.call("retry", message_id=sent["message_id"])["deferred_reason"] == "endpoint_detached"
    wake_harness.pass_seconds(1_000)
    assert wake_harness.message(sent["message_id"])["state"] == "pending"


@pytest.mark.costly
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
    daemon.register("file", {"path": str(daemon.directory / "new.txt")}, name="new")
    daemon.run("retry", sent)

    daemon.until_state(sent, "awaiting_ack")
    assert "deploy now" in (daemon.directory / "new.txt").read_text()
