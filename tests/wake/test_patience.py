"""Deferral at endpoints that are not ready: which delays count as an attempt, on a scripted clock."""

from __future__ import annotations

from typing import Any

import pytest

from tessera.wake.endpoints.pty import WrapperConnection
from tests.wake.conftest import Agent, Room


class Seat(Agent):
    """An in-memory `wake run` terminal that is connected directly to the service and shares its clock."""

    def __init__(self, room: Room) -> None:
        super().__init__()
        self.room = room
        endpoint = room.call(
            "register", name="p", repos=["api"], kind="pty", target={}, delivery_ack_mode="injected"
        )
        self.line = WrapperConnection(self.handle)
        room.service.dispatcher.wrappers[endpoint["endpoint_id"]] = self.line
        room.service.dispatcher.forget(endpoint["endpoint_id"])
        room.step()

    def press(self, keys: bytes) -> None:
        """Simulate the user pressing keys at the current scripted time."""
        self.type(keys, self.room.world.elapsed_us)

    async def handle(self, request: dict[str, Any]) -> None:
        """Handle a request from the service as the wrapper process would."""
        now = self.room.world.elapsed_us
        if request["event"] == "look":
            reason = self.keyboard.why_not(request["message_id"], now)
            self.line.resolve(request["message_id"], {"reason": reason})
            return
        ended = self.deliver(request["message_id"], request["text"], now, request["lease_id"])
        self.line.resolve(request["lease_id"], {"outcome": ended.outcome, "reason": ended.reason})


def test_typing_never_costs_an_attempt(room: Room) -> None:
    """A wake waits through 30 minutes of intermittent typing and arrives after the user submits."""
    seat = Seat(room)
    sent = room.send()
    for number in range(900):
        if number % 7 < 4:
            seat.press(b"k")
        room.pass_seconds(2)
        message = room.message(sent["message_id"])
        assert (message["state"], message["total_attempts"]) == ("pending", 0)
        assert message["deferred_reason"] in ("user_typing", "draft")
    seat.press(b"\r")
    for _ in range(3):
        room.pass_seconds(2)
    assert room.message(sent["message_id"])["state"] == "injected"


def test_other_delays_cost_an_attempt_after_ten_minutes(room: Room) -> None:
    """Any other reason counts as a failed attempt after 600 seconds. Unchanged polls write no events."""
    seat = Seat(room)
    seat.pastes = False
    seat.draw()
    sent = room.send()
    attempts = []
    for _ in range(310):
        room.pass_seconds(2)
        attempts.append(room.message(sent["message_id"])["total_attempts"])
    assert 298 <= attempts.index(1) <= 303
    message = room.message(sent["message_id"])
    assert (message["last_failure_reason"], message["state"]) == ("no_bracketed_paste", "pending")
    assert message["attempts"][0]["outcome"] == "not_ready"
    assert not seat.submitted
    assert len(room.call("history")["messages"]) == 1
    events = room.service.store.run(lambda tx: tx.all("events_after", after=0, limit=1_000))
    assert len(events) < 12


def test_dismissed_permission_prompt_expires(room: Room) -> None:
    """The `blocked` state expires after a few seconds and costs no attempt.

    No hook fires when the user dismisses a permission prompt with Esc.
    """
    Seat(room)
    (endpoint,) = room.call("endpoints")["endpoints"]
    room.call("activity", endpoint_id=endpoint["endpoint_id"], event="permission")
    sent = room.send()
    room.step()
    message = room.message(sent["message_id"])
    assert (message["deferred_reason"], message["total_attempts"]) == ("blocked", 0)
    for _ in range(6):
        room.pass_seconds(2)
    assert room.message(sent["message_id"])["state"] == "injected"


def test_typing_resets_the_ten_minute_timer(room: Room) -> None:
    """Neither the time spent typing nor the time before it counts."""
    seat = Seat(room)
    seat.pastes = False
    seat.draw()
    sent = room.send()
    for number in range(500):
        if 290 <= number < 300:
            seat.press(b"x\x7f")
        room.pass_seconds(2)
    assert room.message(sent["message_id"])["total_attempts"] == 0


def test_blocked_endpoint_does_not_delay_others(room: Room) -> None:
    """Wakes for other endpoints are delivered while one endpoint is not ready."""
    seat = Seat(room)
    seat.press(b"draft")
    room.file_endpoint("w", repos=["web"])
    stuck = room.send()
    quick = room.send("k2", target_repo="web")
    room.step()
    assert room.message(quick["message_id"])["state"] == "awaiting_ack"
    assert room.message(stuck["message_id"])["state"] == "pending"


def test_disconnected_wrapper_becomes_stale_then_gone(room: Room) -> None:
    """An endpoint is stale on disconnect and gone after 45 seconds. Only then can its wakes move."""
    seat = Seat(room)
    (endpoint,) = room.call("endpoints")["endpoints"]
    sent = room.send()
    room.service.dispatcher.wrappers.clear()
    seat.line.close()
    other = room.file_endpoint("later")
    room.pass_seconds(20)
    assert room.call("endpoints", endpoint_id=endpoint["endpoint_id"])["endpoints"][0]["state"] == "stale"
    with pytest.raises(Exception, match="may still reconnect"):
        room.send(endpoint_id=other["endpoint_id"])
    for _ in range(5):
        room.pass_seconds(16)
    assert room.call("endpoints", endpoint_id=endpoint["endpoint_id"])["endpoints"][0]["state"] == "gone"
    assert room.send(endpoint_id=other["endpoint_id"])["message_id"] == sent["message_id"]
