"""Deferral at endpoints that are not ready: which delays count as an attempt, on a scripted clock."""

from __future__ import annotations

import pytest

from tests.wake.conftest import WakeHarness
from tests.wake.wrapped_terminal import WrappedTerminal


@pytest.mark.external
def test_typing_never_costs_an_attempt(wake_harness: WakeHarness) -> None:
    """A wake waits through 12 minutes of intermittent typing and arrives after the user submits."""
    terminal = WrappedTerminal(wake_harness)
    sent = wake_harness.send()
    for number in range(360):
        if number % 7 < 4:
            terminal.press(b"k")
        wake_harness.pass_seconds(2)
        message = wake_harness.message(sent["message_id"])
        assert (message["state"], message["total_attempts"]) == ("pending", 0)
        assert message["deferred_reason"] in ("user_typing", "draft")
    terminal.press(b"\r")
    for _ in range(3):
        wake_harness.pass_seconds(2)
    assert wake_harness.message(sent["message_id"])["state"] == "injected"


@pytest.mark.costly
def test_other_delays_cost_an_attempt_after_ten_minutes(wake_harness: WakeHarness) -> None:
    """Any other reason counts as a failed attempt after 600 seconds. Unchanged polls write no events."""
    terminal = WrappedTerminal(wake_harness)
    terminal.pastes = False
    terminal.draw()
    sent = wake_harness.send()
    attempts = []
    for _ in range(310):
        wake_harness.pass_seconds(2)
        attempts.append(wake_harness.message(sent["message_id"])["total_attempts"])
    assert 298 <= attempts.index(1) <= 303
    message = wake_harness.message(sent["message_id"])
    assert (message["last_failure_reason"], message["state"]) == ("no_bracketed_paste", "pending")
    assert message["attempts"][0]["outcome"] == "not_ready"
    assert not terminal.submitted
    assert len(wake_harness.call("history")["messages"]) == 1
    events = wake_harness.service.store.run(lambda tx: tx.all("events_after", after=0, limit=1_000))
    assert len(events) < 12


@pytest.mark.external
def test_dismissed_permission_prompt_expires(wake_harness: WakeHarness) -> None:
    """The `blocked` state expires after a few seconds and costs no attempt.

    No hook fires when the user dismisses a permission prompt with Esc.
    """
    WrappedTerminal(wake_harness)
    (endpoint,) = wake_harness.call("endpoints")["endpoints"]
    wake_harness.call("activity", endpoint_id=endpoint["endpoint_id"], event="permission")
    sent = wake_harness.send()
    wake_harness.step()
    message = wake_harness.message(sent["message_id"])
    assert (message["deferred_reason"], message["total_attempts"]) == ("blocked", 0)
    for _ in range(6):
        wake_harness.pass_seconds(2)
    assert wake_harness.message(sent["message_id"])["state"] == "injected"


@pytest.mark.costly
def test_typing_resets_the_ten_minute_timer(wake_harness: WakeHarness) -> None:
    """Neither the time spent typing nor the time before it counts."""
    terminal = WrappedTerminal(wake_harness)
    terminal.pastes = False
    terminal.draw()
    sent = wake_harness.send()
    for number in range(500):
        if 290 <= number < 300:
            terminal.press(b"x\x7f")
        wake_harness.pass_seconds(2)
    assert wake_harness.message(sent["message_id"])["total_attempts"] == 0


@pytest.mark.external
def test_blocked_endpoint_does_not_delay_others(wake_harness: WakeHarness) -> None:
    """Wakes for other endpoints are delivered while one endpoint is not ready."""
    terminal = WrappedTerminal(wake_harness)
    terminal.press(b"draft")
    wake_harness.file_endpoint("w", repos=["web"])
    stuck = wake_harness.send()
    quick = wake_harness.send("k2", target_repo="web")
    wake_harness.step()
    assert wake_harness.message(quick["message_id"])["state"] == "awaiting_ack"
    assert wake_harness.message(stuck["message_id"])["state"] == "pending"


@pytest.mark.external
def test_disconnected_wrapper_becomes_stale_then_gone(wake_harness: WakeHarness) -> None:
    """An endpoint is stale on disconnect and gone after 45 seconds. Only then can its wakes move."""
    terminal = WrappedTerminal(wake_harness)
    (endpoint,) = wake_harness.call("endpoints")["endpoints"]
    sent = wake_harness.send()
    wake_harness.service.dispatcher.wrappers.clear()
    terminal.line.close()
    other = wake_harness.file_endpoint("later")
    wake_harness.pass_seconds(20)
    assert (
        wake_harness.call("endpoints", endpoint_id=endpoint["endpoint_id"])["endpoints"][0]["state"]
        == "stale"
    )
    with pytest.raises(Exception, match="may still reconnect"):
        wake_harness.send(endpoint_id=other["endpoint_id"])
    for _ in range(5):
        wake_harness.pass_seconds(16)
    assert (
        wake_harness.call("endpoints", endpoint_id=endpoint["endpoint_id"])["endpoints"][0]["state"] == "gone"
    )
    assert wake_harness.send(endpoint_id=other["endpoint_id"])["message_id"] == sent["message_id"]
