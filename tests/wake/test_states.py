"""Delivery state transitions, retry delays, attempt limits and clock changes, on a scripted clock."""

from __future__ import annotations

import pytest

from tessera.wake import states, transitions
from tessera.wake.errors import EndpointLive, IdempotencyConflict, InvalidState, NotFound, Unavailable
from tests.wake.conftest import Room


def test_written_waits_for_its_acknowledgement(room: Room) -> None:
    """A written wake waits 30 seconds for an acknowledgement, and acknowledging is idempotent."""
    room.file_endpoint()
    sent = room.send()
    assert sent["state"] == "pending"
    room.step()
    message = room.message(sent["message_id"])
    assert (message["state"], message["attempt_count"]) == ("awaiting_ack", 1)
    assert message["ack_deadline_at"] == message["updated_at"] + 30_000
    assert [attempt["outcome"] for attempt in message["attempts"]] == ["written"]
    first = room.call("ack", message_id=sent["message_id"], source="agent")
    again = room.call("ack", message_id=sent["message_id"], source="agent")
    assert (first["already"], again["already"]) == (False, True)
    assert room.message(sent["message_id"])["ack_source"] == "agent"


def test_injected_is_complete_once_written(room: Room) -> None:
    """In `injected` mode a written wake is complete, but can still be acknowledged."""
    room.file_endpoint(delivery_ack_mode="injected")
    sent = room.send()
    room.step()
    assert room.message(sent["message_id"])["state"] == "injected"
    room.pass_seconds(10_000)
    assert room.message(sent["message_id"])["state"] == "injected"
    assert room.call("ack", message_id=sent["message_id"])["was"] == "injected"


def test_retry_backoff_schedule(room: Room) -> None:
    """Retries wait 5, 15, 60 and then 300 seconds, until the ninth attempt fails the wake."""
    room.failing_endpoint(delivery_max_attempts=9)
    sent = room.send()
    delays = []
    for _ in range(9):
        room.step()
        message = room.message(sent["message_id"])
        if message["state"] == "failed":
            break
        delays.append((message["next_attempt_at"] - message["updated_at"]) // 1_000)
        room.pass_seconds(delays[-1] - 0.01)
        assert room.message(sent["message_id"])["attempt_count"] == message["attempt_count"]
        room.world.pass_seconds(0.02)
    assert delays == [5, 15, 60, 300, 300, 300, 300, 300]
    assert (message["attempt_count"], message["last_failure_reason"]) == (9, "command_exit_1: ")


def test_acknowledgement_timeout_redelivers_immediately(room: Room) -> None:
    """The wake is redelivered as a repeat without backoff, and fails with `ack_timeout` at the limit."""
    room.file_endpoint(delivery_max_attempts=2)
    sent = room.send(body="only once in full")
    room.step()
    room.pass_seconds(31)
    message = room.message(sent["message_id"])
    assert (message["state"], message["attempt_count"]) == ("awaiting_ack", 2)
    text = (room.folder / "f.txt").read_text()
    assert text.count("only once in full") == 1
    assert text.count("a repeat of the same message") == 1
    room.pass_seconds(31)
    message = room.message(sent["message_id"])
    assert (message["state"], message["last_failure_reason"]) == ("failed", "ack_timeout")


def test_late_acknowledgement_wins(room: Room) -> None:
    """An acknowledgement after the failure marks the wake as acknowledged and late."""
    room.file_endpoint(delivery_max_attempts=1)
    sent = room.send()
    room.step()
    room.pass_seconds(31)
    assert room.message(sent["message_id"])["state"] == "failed"
    response = room.call("ack", message_id=sent["message_id"], source="operator")
    assert (response["late"], response["was"]) == (True, "failed")
    room.pass_seconds(1_000)
    message = room.message(sent["message_id"])
    assert (message["state"], message["ack_late"], message["attempt_count"]) == ("acknowledged", True, 1)


def test_retry_accepts_only_failed_wakes(room: Room) -> None:
    """A retry resets the attempt count, keeps the total, and is rejected in other states."""
    room.failing_endpoint(delivery_max_attempts=1)
    sent = room.send()
    with pytest.raises(InvalidState):
        room.call("retry", message_id=sent["message_id"])
    room.step()
    response = room.call("retry", message_id=sent["message_id"])
    assert response == {"state": "pending", "attempt_count": 0, "retry_count": 1}
    assert room.message(sent["message_id"])["total_attempts"] == 1
    room.call("ack", message_id=sent["message_id"])
    with pytest.raises(InvalidState):
        room.call("retry", message_id=sent["message_id"])
    with pytest.raises(NotFound):
        room.call("retry", message_id="m_nowhere")


def test_send_is_idempotent(room: Room) -> None:
    """Reusing a key returns the first message, or conflicts if the body, sender or target differs."""
    room.file_endpoint()
    room.file_endpoint("w", repos=["web"])
    first = room.send()
    again = room.send(metadata={"new": 1})
    assert again["message_id"] == first["message_id"]
    assert (again["deduplicated"], again["differs"]) == (True, ["metadata"])
    for change in ({"body": "other"}, {"sender_repo": "web"}, {"target_repo": "web"}):
        with pytest.raises(IdempotencyConflict) as raised:
            room.send(**change)
        assert raised.value.extra["differs"] == list(change)
    assert room.send(client_id="another")["message_id"] != first["message_id"]


def test_no_live_endpoint_makes_no_message(room: Room) -> None:
    """A send without a live endpoint raises Unavailable and stores nothing."""
    with pytest.raises(Unavailable):
        room.send()
    room.call("detach", endpoint_id=room.file_endpoint()["endpoint_id"])
    with pytest.raises(Unavailable):
        room.send()
    assert room.call("history")["high_water"] == 0


def test_resend_rebinds_only_from_an_ended_endpoint(room: Room) -> None:
    """A resent wake moves to the requested endpoint only if its own is no longer live."""
    old = room.file_endpoint()
    new = room.file_endpoint("g")
    sent = room.send(endpoint_id=old["endpoint_id"])
    with pytest.raises(IdempotencyConflict) as raised:
        room.send(endpoint_id=new["endpoint_id"])
    assert raised.value.extra["differs"] == ["endpoint_id"]
    room.call("detach", endpoint_id=old["endpoint_id"])
    room.step()
    moved = room.send(endpoint_id=new["endpoint_id"])
    assert (moved["rebound"], moved["previous_endpoint_id"]) == (True, old["endpoint_id"])
    assert moved["message_id"] == sent["message_id"]
    room.step()
    message = room.message(sent["message_id"])
    assert (message["state"], message["endpoint_id"]) == ("awaiting_ack", new["endpoint_id"])
    assert message["attempt_count"] == 1
    assert (room.folder / "g.txt").exists()


def test_a_failed_wake_rebinds_but_stays_failed(room: Room) -> None:
    """Only a retry redelivers a failed wake, and it uses the new endpoint."""
    old = room.failing_endpoint(delivery_max_attempts=1)
    sent = room.send()
    room.step()
    room.call("detach", endpoint_id=old["endpoint_id"])
    new = room.file_endpoint("g")
    assert room.send(endpoint_id=new["endpoint_id"])["state"] == "failed"
    room.call("retry", message_id=sent["message_id"])
    room.step()
    assert room.message(sent["message_id"])["state"] == "awaiting_ack"


def test_live_endpoint_name_requires_replace(room: Room) -> None:
    """Registering a live endpoint's name fails unless `replace` is set, which ends the old endpoint."""
    old = room.file_endpoint()
    with pytest.raises(EndpointLive):
        room.file_endpoint()
    new = room.file_endpoint(replace=True)
    assert new["replaced"] == old["endpoint_id"]
    states_of = {
        endpoint["endpoint_id"]: endpoint["state"] for endpoint in room.call("endpoints")["endpoints"]
    }
    assert states_of == {old["endpoint_id"]: "replaced", new["endpoint_id"]: "live"}


def test_expired_lease_costs_an_attempt(room: Room) -> None:
    """A writer that crashes after claiming costs one attempt, and its late report keeps the state."""
    from tessera.wake import deliveries

    room.file_endpoint()
    sent = room.send()
    taken = room.service.store.run(deliveries.claim, sent["message_id"])
    assert room.service.store.run(deliveries.claim, sent["message_id"]) is None
    room.pass_seconds(19)
    assert room.message(sent["message_id"])["lease_expires_at"] is not None
    room.pass_seconds(2)
    message = room.message(sent["message_id"])
    assert (message["state"], message["last_failure_reason"]) == ("pending", "lease_expired")
    assert message["next_attempt_at"] == message["updated_at"] + 5_000
    room.service.store.run(deliveries.report, sent["message_id"], taken.lease_id, "written", None)
    message = room.message(sent["message_id"])
    assert (message["state"], message["attempts"][0]["outcome"]) == ("pending", "written_late")


def test_acknowledgement_beats_the_writer(room: Room) -> None:
    """An acknowledgement during an attempt is final, whatever the writer reports afterwards."""
    from tessera.wake import deliveries

    room.file_endpoint()
    sent = room.send()
    taken = room.service.store.run(deliveries.claim, sent["message_id"])
    room.call("ack", message_id=sent["message_id"])
    state = room.service.store.run(deliveries.report, sent["message_id"], taken.lease_id, "staged", "x")
    assert state == "acknowledged"
    assert room.message(sent["message_id"])["state"] == "acknowledged"


@pytest.mark.parametrize("seconds", [3_600.0, -3_600.0, 900_000.0])
def test_wall_clock_changes_do_not_move_deadlines(room: Room, seconds: float) -> None:
    """Setting the wall clock neither costs an attempt nor changes a deadline."""
    room.file_endpoint()
    sent = room.send()
    room.step()
    room.world.now_us += int(seconds * 1e6)
    room.step()
    message = room.message(sent["message_id"])
    assert (message["state"], message["attempt_count"]) == ("awaiting_ack", 1)
    room.pass_seconds(29)
    assert room.message(sent["message_id"])["attempt_count"] == 1
    room.pass_seconds(2)
    assert room.message(sent["message_id"])["attempt_count"] == 2


def test_a_restart_keeps_everything(room: Room) -> None:
    """Messages, idempotency keys and due attempts survive a restart of the service."""
    room.file_endpoint()
    first, second = room.send("k1"), room.send("k2")
    room.step()
    room.reopen()
    assert room.send("k1")["message_id"] == first["message_id"]
    assert [message["message_id"] for message in room.call("history")["messages"]] == [
        first["message_id"],
        second["message_id"],
    ]
    room.pass_seconds(31)
    assert room.message(second["message_id"])["attempt_count"] == 2


def test_wakes_are_delivered_in_admission_order(room: Room) -> None:
    """Fifty wakes for one endpoint each arrive once, in order."""
    room.file_endpoint()
    sent = [room.send(f"k{number}", f"body {number}", client_id=f"c{number % 5}") for number in range(50)]
    room.step()
    text = (room.folder / "f.txt").read_text()
    assert [text.count(f"[Tessera wake {message['message_id']} ") for message in sent] == [1] * 50
    positions = [text.index(message["message_id"]) for message in sent]
    assert positions == sorted(positions)


def test_transition_table_covers_every_state() -> None:
    """Every state is reachable, only `acknowledged` is final, and the retry delays match the schedule."""
    assert {after for _, after in states.DELIVERY} == set(states.DELIVERY_STATES)
    leaving = {before for before, _ in states.DELIVERY} - {None}
    assert leaving == set(states.DELIVERY_STATES) - {"acknowledged"}
    delays = [transitions.retry_delay_ms(number) for number in range(1, 7)]
    assert delays == [5_000, 15_000, 60_000, 300_000, 300_000, 300_000]
