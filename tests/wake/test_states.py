"""Delivery state transitions, retry delays, attempt limits and clock changes, on a scripted clock."""

from __future__ import annotations

import pytest

from tessera.wake import states
from tessera.wake.errors import EndpointLive, IdempotencyConflict, InvalidState, NotFound, Unavailable
from tessera.wake.storage import deliveries, transitions
from tests.wake.conftest import WakeHarness


def test_written_waits_for_its_acknowledgement(wake_harness: WakeHarness) -> None:
    """A written wake waits 30 seconds for an acknowledgement, and acknowledging is idempotent."""
    wake_harness.file_endpoint()
    sent = wake_harness.send()
    assert sent["state"] == "pending"
    wake_harness.step()
    message = wake_harness.message(sent["message_id"])
    assert (message["state"], message["attempt_count"]) == ("awaiting_ack", 1)
    assert message["ack_deadline_at"] == message["updated_at"] + 30_000
    assert [attempt["outcome"] for attempt in message["attempts"]] == ["written"]
    first = wake_harness.call("ack", message_id=sent["message_id"], source="agent")
    again = wake_harness.call("ack", message_id=sent["message_id"], source="agent")
    assert (first["already"], again["already"]) == (False, True)
    assert wake_harness.message(sent["message_id"])["ack_source"] == "agent"


def test_injected_is_complete_once_written(wake_harness: WakeHarness) -> None:
    """In `injected` mode a written wake is complete, but can still be acknowledged."""
    wake_harness.file_endpoint(delivery_ack_mode="injected")
    sent = wake_harness.send()
    wake_harness.step()
    assert wake_harness.message(sent["message_id"])["state"] == "injected"
    wake_harness.pass_seconds(10_000)
    assert wake_harness.message(sent["message_id"])["state"] == "injected"
    assert wake_harness.call("ack", message_id=sent["message_id"])["was"] == "injected"


def test_retry_backoff_schedule(wake_harness: WakeHarness) -> None:
    """Retries wait 5, 15, 60 and then 300 seconds, until the ninth attempt fails the wake."""
    wake_harness.failing_endpoint(delivery_max_attempts=9)
    sent = wake_harness.send()
    delays = []
    for _ in range(9):
        wake_harness.step()
        message = wake_harness.message(sent["message_id"])
        if message["state"] == "failed":
            break
        delays.append((message["next_attempt_at"] - message["updated_at"]) // 1_000)
        wake_harness.pass_seconds(delays[-1] - 0.01)
        assert wake_harness.message(sent["message_id"])["attempt_count"] == message["attempt_count"]
        wake_harness.world.pass_seconds(0.02)
    assert delays == [5, 15, 60, 300, 300, 300, 300, 300]
    assert (message["attempt_count"], message["last_failure_reason"]) == (9, "command_exit_1: ")


def test_acknowledgement_timeout_redelivers_immediately(wake_harness: WakeHarness) -> None:
    """The wake is redelivered as a repeat without backoff, and fails with `ack_timeout` at the limit."""
    wake_harness.file_endpoint(delivery_max_attempts=2)
    sent = wake_harness.send(body="only once in full")
    wake_harness.step()
    wake_harness.pass_seconds(31)
    message = wake_harness.message(sent["message_id"])
    assert (message["state"], message["attempt_count"]) == ("awaiting_ack", 2)
    text = (wake_harness.directory / "f.txt").read_text()
    assert text.count("only once in full") == 1
    assert text.count("a repeat of the same message") == 1
    wake_harness.pass_seconds(31)
    message = wake_harness.message(sent["message_id"])
    assert (message["state"], message["last_failure_reason"]) == ("failed", "ack_timeout")


def test_late_acknowledgement_wins(wake_harness: WakeHarness) -> None:
    """An acknowledgement after the failure marks the wake as acknowledged and late."""
    wake_harness.file_endpoint(delivery_max_attempts=1)
    sent = wake_harness.send()
    wake_harness.step()
    wake_harness.pass_seconds(31)
    assert wake_harness.message(sent["message_id"])["state"] == "failed"
    response = wake_harness.call("ack", message_id=sent["message_id"], source="operator")
    assert (response["late"], response["was"]) == (True, "failed")
    wake_harness.pass_seconds(1_000)
    message = wake_harness.message(sent["message_id"])
    assert (message["state"], message["ack_late"], message["attempt_count"]) == ("acknowledged", True, 1)


def test_retry_accepts_only_failed_wakes(wake_harness: WakeHarness) -> None:
    """A retry resets the attempt count, keeps the total, and is rejected in other states."""
    wake_harness.failing_endpoint(delivery_max_attempts=1)
    sent = wake_harness.send()
    with pytest.raises(InvalidState):
        wake_harness.call("retry", message_id=sent["message_id"])
    wake_harness.step()
    response = wake_harness.call("retry", message_id=sent["message_id"])
    assert response == {"state": "pending", "attempt_count": 0, "retry_count": 1}
    assert wake_harness.message(sent["message_id"])["total_attempts"] == 1
    wake_harness.call("ack", message_id=sent["message_id"])
    with pytest.raises(InvalidState):
        wake_harness.call("retry", message_id=sent["message_id"])
    with pytest.raises(NotFound):
        wake_harness.call("retry", message_id="m_nowhere")


def test_send_is_idempotent(wake_harness: WakeHarness) -> None:
    """Reusing a key returns the first message, or conflicts if the body, sender or target differs."""
    wake_harness.file_endpoint()
    wake_harness.file_endpoint("w", repos=["web"])
    first = wake_harness.send()
    again = wake_harness.send(metadata={"new": 1})
    assert again["message_id"] == first["message_id"]
    assert (again["deduplicated"], again["differs"]) == (True, ["metadata"])
    for change in ({"body": "other"}, {"sender_repo": "web"}, {"target_repo": "web"}):
        with pytest.raises(IdempotencyConflict) as raised:
            wake_harness.send(**change)
        assert raised.value.extra["differs"] == list(change)
    assert wake_harness.send(client_id="another")["message_id"] != first["message_id"]


def test_no_live_endpoint_makes_no_message(wake_harness: WakeHarness) -> None:
    """A send without a live endpoint raises Unavailable and stores nothing."""
    with pytest.raises(Unavailable):
        wake_harness.send()
    wake_harness.call("detach", endpoint_id=wake_harness.file_endpoint()["endpoint_id"])
    with pytest.raises(Unavailable):
        wake_harness.send()
    assert wake_harness.call("history")["high_water"] == 0


def test_resend_rebinds_only_from_an_ended_endpoint(wake_harness: WakeHarness) -> None:
    """A resent wake moves to the requested endpoint only if its own is no longer live."""
    old = wake_harness.file_endpoint()
    new = wake_harness.file_endpoint("g")
    sent = wake_harness.send(endpoint_id=old["endpoint_id"])
    with pytest.raises(IdempotencyConflict) as raised:
        wake_harness.send(endpoint_id=new["endpoint_id"])
    assert raised.value.extra["differs"] == ["endpoint_id"]
    wake_harness.call("detach", endpoint_id=old["endpoint_id"])
    wake_harness.step()
    moved = wake_harness.send(endpoint_id=new["endpoint_id"])
    assert (moved["rebound"], moved["previous_endpoint_id"]) == (True, old["endpoint_id"])
    assert moved["message_id"] == sent["message_id"]
    wake_harness.step()
    message = wake_harness.message(sent["message_id"])
    assert (message["state"], message["endpoint_id"]) == ("awaiting_ack", new["endpoint_id"])
    assert message["attempt_count"] == 1
    assert (wake_harness.directory / "g.txt").exists()


def test_a_failed_wake_rebinds_but_stays_failed(wake_harness: WakeHarness) -> None:
    """Only a retry redelivers a failed wake, and it uses the new endpoint."""
    old = wake_harness.failing_endpoint(delivery_max_attempts=1)
    sent = wake_harness.send()
    wake_harness.step()
    wake_harness.call("detach", endpoint_id=old["endpoint_id"])
    new = wake_harness.file_endpoint("g")
    assert wake_harness.send(endpoint_id=new["endpoint_id"])["state"] == "failed"
    wake_harness.call("retry", message_id=sent["message_id"])
    wake_harness.step()
    assert wake_harness.message(sent["message_id"])["state"] == "awaiting_ack"


def test_live_endpoint_name_requires_replace(wake_harness: WakeHarness) -> None:
    """Registering a live endpoint's name fails unless `replace` is set, which ends the old endpoint."""
    old = wake_harness.file_endpoint()
    with pytest.raises(EndpointLive):
        wake_harness.file_endpoint()
    new = wake_harness.file_endpoint(replace=True)
    assert new["replaced"] == old["endpoint_id"]
    states_of = {
        endpoint["endpoint_id"]: endpoint["state"] for endpoint in wake_harness.call("endpoints")["endpoints"]
    }
    assert states_of == {old["endpoint_id"]: "replaced", new["endpoint_id"]: "live"}


def test_expired_lease_costs_an_attempt(wake_harness: WakeHarness) -> None:
    """A writer that crashes after claiming costs one attempt, and its late report keeps the state."""
    from tessera.wake.storage import deliveries

    wake_harness.file_endpoint()
    sent = wake_harness.send()
    taken = wake_harness.service.store.run(deliveries.claim, sent["message_id"])
    assert wake_harness.service.store.run(deliveries.claim, sent["message_id"]) is None
    wake_harness.pass_seconds(19)
    assert wake_harness.message(sent["message_id"])["lease_expires_at"] is not None
    wake_harness.pass_seconds(2)
    message = wake_harness.message(sent["message_id"])
    assert (message["state"], message["last_failure_reason"]) == ("pending", "lease_expired")
    assert message["next_attempt_at"] == message["updated_at"] + 5_000
    wake_harness.service.store.run(deliveries.report, sent["message_id"], taken.lease_id, "written", None)
    message = wake_harness.message(sent["message_id"])
    assert (message["state"], message["attempts"][0]["outcome"]) == ("pending", "written_late")


def test_acknowledgement_beats_the_writer(wake_harness: WakeHarness) -> None:
    """An acknowledgement during an attempt is final, whatever the writer reports afterwards."""
    from tessera.wake.storage import deliveries

    wake_harness.file_endpoint()
    sent = wake_harness.send()
    taken = wake_harness.service.store.run(deliveries.claim, sent["message_id"])
    wake_harness.call("ack", message_id=sent["message_id"])
    state = wake_harness.service.store.run(
        deliveries.report, sent["message_id"], taken.lease_id, "staged", "x"
    )
    assert state == "acknowledged"
    assert wake_harness.message(sent["message_id"])["state"] == "acknowledged"


@pytest.mark.parametrize("seconds", [3_600.0, -3_600.0, 900_000.0])
def test_wall_clock_changes_do_not_move_deadlines(wake_harness: WakeHarness, seconds: float) -> None:
    """Setting the wall clock neither costs an attempt nor changes a deadline."""
    wake_harness.file_endpoint()
    sent = wake_harness.send()
    wake_harness.step()
    wake_harness.world.now_us += int(seconds * 1e6)
    wake_harness.step()
    message = wake_harness.message(sent["message_id"])
    assert (message["state"], message["attempt_count"]) == ("awaiting_ack", 1)
    wake_harness.pass_seconds(29)
    assert wake_harness.message(sent["message_id"])["attempt_count"] == 1
    wake_harness.pass_seconds(2)
    assert wake_harness.message(sent["message_id"])["attempt_count"] == 2


def test_a_restart_keeps_everything(wake_harness: WakeHarness) -> None:
    """Messages, idempotency keys and due attempts survive a restart of the service."""
    wake_harness.file_endpoint()
    first = wake_harness.send("k1")
    second = wake_harness.send("k2")
    wake_harness.step()
    wake_harness.reopen()
    assert wake_harness.send("k1")["message_id"] == first["message_id"]
    assert [message["message_id"] for message in wake_harness.call("history")["messages"]] == [
        first["message_id"],
        second["message_id"],
    ]
    wake_harness.pass_seconds(31)
    assert wake_harness.message(second["message_id"])["attempt_count"] == 2


def test_wakes_are_delivered_in_admission_order(wake_harness: WakeHarness) -> None:
    """Fifty wakes for one endpoint each arrive once, in order."""
    wake_harness.file_endpoint()
    sent = [
        wake_harness.send(f"k{number}", f"body {number}", client_id=f"c{number % 5}") for number in range(50)
    ]
    wake_harness.step()
    text = (wake_harness.directory / "f.txt").read_text()
    assert [text.count(f"[Tessera wake {message['message_id']} ") for message in sent] == [1] * 50
    positions = [text.index(message["message_id"]) for message in sent]
    assert positions == sorted(positions)


def test_transition_table_covers_every_state() -> None:
    """Every state is reachable, only `acknowledged` is final, and the retry delays match the schedule."""
    all_states = {states.PENDING, states.AWAITING_ACK, states.INJECTED, states.ACKNOWLEDGED, states.FAILED}
    assert {after for _, after in states.DELIVERY} == all_states
    leaving = {before for before, _ in states.DELIVERY} - {None}
    assert leaving == all_states - {"acknowledged"}
    delays = [transitions.retry_delay_ms(number) for number in range(1, 7)]
    assert delays == [5_000, 15_000, 60_000, 300_000, 300_000, 300_000]


def test_a_partly_typed_wake_is_withdrawn_only_once_its_terminal_has_ended(wake_harness: WakeHarness) -> None:
    run = wake_harness.service.store.run
    endpoint_id = wake_harness.file_endpoint(kind="pty", target={})["endpoint_id"]
    wake_harness.service.dispatcher.wrappers[endpoint_id] = object()
    message_id = wake_harness.send()["message_id"]

    delivery = run(deliveries.claim, message_id)
    assert not wake_harness.call("withdraw", message_id=message_id)["withdrawn"]
    run(deliveries.report, message_id, delivery.lease_id, states.STAGED, "enter_not_taken")
    assert not wake_harness.call("withdraw", message_id=message_id)["withdrawn"]
    wake_harness.call("detach", endpoint_id=endpoint_id)
    assert wake_harness.call("withdraw", message_id=message_id)["withdrawn"]
