"""A wake whose endpoint has ended: what it costs, what moves it, and what the one that takes over gets."""

from __future__ import annotations

import pytest

from tessera.wake.errors import AmbiguousEndpoint, IdempotencyConflict, Unavailable
from tests.wake.conftest import Daemon, Room


def test_the_replacement_gets_the_text(room: Room) -> None:
    """An endpoint that never had a wake gets its text, though another one had it before; only a second
    delivery to the same endpoint leaves it out.
    """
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
    """A wake for an endpoint that has ended waits for another one as long as it takes, with the reason, and
    the same wake again takes it there.
    """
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


def test_a_repeated_wake_is_found(room: Room) -> None:
    """The same wake again gives its message whatever became of its endpoint: nobody there, several, or the
    one that was named at first ended. Only naming another live endpoint than its own is refused.
    """
    old = room.file_endpoint()
    sent = room.send(endpoint_id=old["endpoint_id"])
    done = room.send("k2")
    room.step()
    room.call("ack", message_id=done["message_id"])
    room.call("detach", endpoint_id=old["endpoint_id"])

    assert room.send("k2")["state"] == "acknowledged"
    assert room.send()["message_id"] == sent["message_id"]
    one, two = room.file_endpoint("one"), room.file_endpoint("two")
    assert (room.send()["rebound"], room.send("k2")["rebound"]) == (False, False)
    assert room.send(endpoint_id=two["endpoint_id"])["endpoint_id"] == two["endpoint_id"]
    assert room.send(endpoint_id=old["endpoint_id"])["endpoint_id"] == two["endpoint_id"]
    assert room.send("k2", endpoint_id=one["endpoint_id"])["state"] == "acknowledged"
    with pytest.raises(IdempotencyConflict):
        room.send(endpoint_id=one["endpoint_id"])


def test_why_nobody_takes_a_wake(room: Room) -> None:
    """A refusal says who is away and why, or what is wrong with the endpoint that was named."""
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
    for endpoint_id, says in reasons.items():
        with pytest.raises(Unavailable) as refused:
            room.send(endpoint_id=endpoint_id)
        assert says in refused.value.detail


@pytest.mark.parametrize("has_failed", [False, True])
def test_a_retry_takes_it_to_another_endpoint(room: Room, has_failed: bool) -> None:
    """A retry moves a wake off an endpoint that has ended, whether it has failed or still waits: to the only
    live one, or to the one that is named.
    """
    old = room.failing_endpoint(delivery_max_attempts=1)
    sent = room.send()
    if has_failed:
        room.step()
    room.call("detach", endpoint_id=old["endpoint_id"])
    if not has_failed:
        with pytest.raises(Unavailable):
            room.call("retry", message_id=sent["message_id"])
    one, two = room.file_endpoint("one"), room.file_endpoint("two")
    with pytest.raises(AmbiguousEndpoint) as refused:
        room.call("retry", message_id=sent["message_id"])
    assert set(refused.value.extra["endpoints"]) == {one["endpoint_id"], two["endpoint_id"]}

    answer = room.call("retry", message_id=sent["message_id"], endpoint_id=two["endpoint_id"])
    room.step()

    assert (answer["state"], answer["endpoint_id"]) == ("pending", two["endpoint_id"])
    assert room.message(sent["message_id"])["state"] == "awaiting_ack"
    assert "hello" in (room.folder / "two.txt").read_text()


def test_a_retry_before_there_is_another_endpoint(room: Room) -> None:
    """A failed wake whose endpoint has ended waits for another one after a retry, and says so."""
    old = room.failing_endpoint(delivery_max_attempts=1)
    sent = room.send()
    room.step()
    room.call("detach", endpoint_id=old["endpoint_id"])

    assert room.call("retry", message_id=sent["message_id"])["deferred_reason"] == "endpoint_detached"
    room.pass_seconds(1_000)
    assert room.message(sent["message_id"])["state"] == "pending"


def test_the_exit_code_of_a_wake_that_nobody_gets(daemon: Daemon) -> None:
    """`send` exits 1 for a wake that waits for an ended endpoint or has failed, and says what delivers it;
    that command does.
    """
    daemon.start()
    old = daemon.register("hook", {"command": ["false"]}, name="old", delivery_max_attempts=1)
    words = ("send", "api", "-m", "deploy now", "--key")
    sent = daemon.run(*words, "d1").stdout.split()[0]
    daemon.until_state(sent, "failed")
    assert "command_exit_1. The endpoint's command failed" in daemon.run(*words, "d1", code=1).stderr

    daemon.run("detach", old["endpoint_id"])
    said = daemon.run("retry", sent, code=1).stderr
    assert "`tessera wake retry ID` to deliver to another one" in said
    assert daemon.run(*words, "d1", code=1).stderr == said
    assert "endpoint_detached" in daemon.run(*words, "d1", "--wait", "written", code=1).stdout
    daemon.register("file", {"path": str(daemon.folder / "new.txt")}, name="new")
    daemon.run("retry", sent)

    daemon.until_state(sent, "awaiting_ack")
    assert "deploy now" in (daemon.folder / "new.txt").read_text()
