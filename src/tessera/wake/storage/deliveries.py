"""Store operations that start, finish, time out and acknowledge wake-up prompt deliveries.

Each runs in one transaction. A delivery is leased before anything is written to the agent's session, and its
result is stored afterwards. A crash in between therefore appears as an expired lease.

A `MessageRow` is one prompt, and an endpoint is the agent session that it is addressed to. An attempt has
three phases: `claimed`, `typing` (text may have been sent) and `typed` (Enter may have been pressed).
"""

from __future__ import annotations

from typing import Any

import msgspec

from tessera.core.canonical_json import json_text
from tessera.wake import states
from tessera.wake.errors import InvalidRequest, NotFound
from tessera.wake.limits import EXPIRED_PER_SWEEP_MAX, NOTE_BYTES_MAX, REASON_CHARS_MAX
from tessera.wake.message_text import frame
from tessera.wake.protocol import Ack, GetMessage, HookActivity
from tessera.wake.storage import endpoint_registry, queries, transitions
from tessera.wake.storage.rows import AttemptRow, EndpointRow, MessageRow
from tessera.wake.storage.store import Transaction


class Delivery(msgspec.Struct, frozen=True):
    """One attempt to deliver a wake-up prompt. Its lease keeps other attempts from running.

    The `*_before` flags help to avoid duplicates. For example, `typed_before` means that an earlier attempt
    may already have typed the prompt into the same agent session.
    """

    message: MessageRow
    lease_id: str
    written_before: bool  # An earlier attempt reported the text as written.
    typed_before: bool  # An earlier attempt may have typed the text.
    entered_before: bool  # An earlier attempt may have pressed Enter.
    handed_before: bool  # The session received the text in an attempt since the last retry.

    def framed(self) -> str:
        """Return the text to show the agent: the prompt's body, wrapped with its id and sender.

        The text is labelled as a repeat if an earlier attempt already delivered the prompt.
        """
        row = self.message
        repeat = self.written_before
        return frame(row.message_id, row.sender_repo, row.body, delivery=row.total_attempts, repeat=repeat)


def change(tx: Transaction, before: MessageRow, after: MessageRow, event: str, **data: object) -> MessageRow:
    """Save a wake-up prompt's new state and log an event, asserting that the change is allowed."""
    assert event in states.DELIVERY[before.state, after.state], (before.state, after.state, event)
    tx.save("save_message", after)
    # Drop task text once it is no longer needed, or when the prompt moves to another session. Its sender has
    # then ended, and could not withdraw the text if the task were erased.
    if event == "rebound" or after.state not in (states.PENDING, states.AWAITING_ACK):
        tx.task_texts.release(after.message_id)
    tx.event(event, after.message_id, after.endpoint_id, json_text({"state": after.state, **data}))
    return after


def message(tx: Transaction, message_id: str) -> MessageRow:
    """Return the stored wake-up prompt with this id, or raise `NotFound`."""
    row: MessageRow | None = tx.one("message", message_id=message_id)
    if row is None:
        raise NotFound("the message does not exist", message_id=message_id)
    return row


def defer(tx: Transaction, message_id: str, reason: str) -> None:
    """Postpone a wake-up prompt because the agent's session is not ready to receive it.

    This does not use up a delivery attempt, unless the prompt has been postponed for too long.
    """
    row = message(tx, message_id)
    if row.state != states.PENDING or row.lease_id is not None:
        return
    after = transitions.deferred(row, tx.now, reason[:REASON_CHARS_MAX])
    if transitions.deferred_too_long(after, tx.now):
        lease_id = tx.runtime.new_id("l_")
        leased = transitions.claimed(after, tx.now, lease_id)
        tx.runtime.crash_point("wake.defer.read")
        _begin_attempt(tx, row, leased)
        _fail(tx, leased, "not_ready", reason)
        tx.runtime.crash_point("wake.defer.written")
    elif after is not row:
        change(tx, row, after, "deferred", reason=reason)


def claim(tx: Transaction, message_id: str) -> Delivery | None:
    """Lease a wake-up prompt for one delivery attempt, or return None if it is not available."""
    row = message(tx, message_id)
    other_leased = tx.one("leased_on", endpoint_id=row.endpoint_id)
    is_due = row.next_attempt_at is not None and row.next_attempt_at <= tx.now
    if row.state != states.PENDING or row.lease_id is not None or other_leased is not None or not is_due:
        return None
    tried = [
        attempt
        for attempt in tx.all("attempts", message_id=message_id)
        if attempt.endpoint_id == row.endpoint_id
    ]
    lease_id = tx.runtime.new_id("l_")
    after = transitions.claimed(row, tx.now, lease_id)
    tx.runtime.crash_point("wake.claim.read")
    _begin_attempt(tx, row, after)
    tx.runtime.crash_point("wake.claim.written")
    return Delivery(
        message=tx.task_texts.for_delivery(after),
        lease_id=lease_id,
        written_before=any(attempt.outcome in ("written", "written_late") for attempt in tried),
        typed_before=any(attempt.phase != "claimed" for attempt in tried),
        entered_before=any(attempt.phase == "typed" for attempt in tried),
        handed_before=any(
            attempt.phase != "claimed" and attempt.outcome != states.NOT_READY and not _was_cut_off(attempt)
            for attempt in tried
            if attempt.n > row.total_attempts - row.attempt_count  # Only attempts since the last retry.
        ),
    )


def _was_cut_off(attempt: AttemptRow) -> bool:
    """Return True if the service stopped in the middle of delivering a wake-up prompt.

    Such a prompt may or may not have reached the agent.
    """
    return attempt.phase == "typing" and attempt.outcome == "lease_expired"


def _begin_attempt(tx: Transaction, before: MessageRow, leased: MessageRow) -> None:
    tx.write(
        "add_attempt",
        message_id=leased.message_id,
        n=leased.total_attempts,
        endpoint_id=leased.endpoint_id,
        lease_id=leased.lease_id,
        now=tx.now,
    )
    change(tx, before, leased, "claimed", attempt=leased.total_attempts)


def _end_attempt(tx: Transaction, row: MessageRow, outcome: str, reason: str | None) -> None:
    ids = {"message_id": row.message_id, "lease_id": row.lease_id}
    tx.write("end_attempt", **ids, now=tx.now, outcome=outcome, reason=reason)


def note_phase(tx: Transaction, message_id: str, lease_id: str, phase: str) -> bool:
    """Record that a delivery attempt is entering `phase`, such as `typing` or `typed`.

    Returns False if the attempt has lost its lease, in which case the caller must stop.
    """
    row = message(tx, message_id)
    if row.lease_id != lease_id:
        return False
    tx.write("note_phase", message_id=message_id, lease_id=lease_id, phase=phase)
    return True


def report(tx: Transaction, message_id: str, lease_id: str, outcome: str, reason: str | None) -> str:
    """Record a delivery attempt's outcome, and return the wake-up prompt's resulting state.

    An attempt that has lost its lease cannot change the prompt's state. A late success is still noted in the
    history of attempts.
    """
    row = message(tx, message_id)
    if row.lease_id != lease_id:
        if outcome == states.WRITTEN:
            tx.write("end_attempt_late", message_id=message_id, lease_id=lease_id)
            tx.event("written_late", message_id, row.endpoint_id)
        return row.state
    tx.runtime.crash_point("wake.report.read")
    if outcome == states.WRITTEN:
        after = transitions.written(row, tx.now)
        _end_attempt(tx, row, outcome, reason)
        change(tx, row, after, after.state)
    else:
        after = _fail(tx, row, outcome, reason or outcome)
    tx.runtime.crash_point("wake.report.written")
    return after.state


def put_back(tx: Transaction, message_id: str, lease_id: str, reason: str) -> None:
    """Release the lease on a wake-up prompt without counting a delivery attempt.

    Use this when none of the text reached the agent's session.
    """
    row = message(tx, message_id)
    if row.lease_id != lease_id:
        return
    tx.write("drop_attempt", message_id=message_id, lease_id=lease_id)
    change(tx, row, transitions.put_back(row, tx.now, reason[:REASON_CHARS_MAX]), "deferred", reason=reason)


def _fail(tx: Transaction, row: MessageRow, outcome: str, reason: str) -> MessageRow:
    """Record that the current attempt to deliver a wake-up prompt has failed."""
    reason = reason[:REASON_CHARS_MAX]
    _end_attempt(tx, row, outcome, reason)
    return change(tx, row, transitions.failed(row, tx.now, reason), "attempt_failed", reason=reason)


def withdraw(tx: Transaction, request: GetMessage) -> dict[str, Any]:
    """Stop delivering a wake-up prompt, unless it is finished or partly typed.

    A partly typed prompt has to be completed. Otherwise it would stay in the input box, and block all others.
    """
    row = queries.selected(tx, request)
    endpoint = endpoint_registry.endpoint(tx, row.endpoint_id)
    is_terminal = endpoint.kind in ("tmux", "pty") and endpoint.state not in states.ENDED
    last_attempt = tx.all("attempts", message_id=row.message_id)[-1:]
    is_partial = is_terminal and any(
        attempt.outcome in (states.STAGED, "lease_expired") for attempt in last_attempt
    )
    if row.state in (states.PENDING, states.AWAITING_ACK) and row.lease_id is None and not is_partial:
        row = change(tx, row, transitions.withdrawn(row, tx.now), states.WITHDRAWN)
    is_withdrawn = (row.state, row.last_failure_reason) == (states.FAILED, states.WITHDRAWN)
    return {"message_id": row.message_id, "state": row.state, "withdrawn": is_withdrawn}


def sweep(tx: Transaction) -> None:
    """Fail the wake-up prompt deliveries that are overdue.

    A delivery is overdue if its lease expired, or if the agent did not acknowledge the prompt in time.
    """
    expired = tx.all("leases_over", now=tx.now, limit=EXPIRED_PER_SWEEP_MAX)
    unacknowledged = tx.all("unanswered", now=tx.now, limit=EXPIRED_PER_SWEEP_MAX)
    if not (expired or unacknowledged):
        return
    tx.runtime.crash_point("wake.sweep.read")
    for row in expired:
        _fail(tx, row, "lease_expired", "lease_expired")
    for row in unacknowledged:
        after = transitions.unanswered(row, tx.now)
        change(tx, row, after, "attempt_failed", reason="ack_timeout")
    tx.runtime.crash_point("wake.sweep.written")


def shift(tx: Transaction, by_ms: int) -> None:
    """Move all pending deadlines by `by_ms`, to compensate for a clock change or system sleep."""
    tx.write("shift_messages", by=by_ms)
    tx.write("shift_endpoints", by=by_ms)


def acknowledge(tx: Transaction, request: Ack) -> dict[str, Any]:
    """Record that the agent has received a wake-up prompt.

    This succeeds even if the prompt is marked as failed or a delivery attempt is in progress.
    """
    if request.note is not None and len(request.note.encode()) > NOTE_BYTES_MAX:
        raise InvalidRequest(f"the note is larger than {NOTE_BYTES_MAX} bytes", field="note")
    row = message(tx, request.message_id)
    return _acknowledge(tx, row, request.source, request.by, request.note)


def _acknowledge(
    tx: Transaction, row: MessageRow, source: str, by: str | None, note: str | None
) -> dict[str, Any]:
    response: dict[str, Any] = {"message_id": row.message_id, "state": states.ACKNOWLEDGED}
    if row.state == states.ACKNOWLEDGED:
        return response | {"already": True, "late": False, "was": row.state}
    tx.runtime.crash_point("wake.ack.read")
    if row.lease_id is not None:
        _end_attempt(tx, row, "acknowledged", None)
    after = transitions.acknowledged(row, tx.now, source, by, note)
    late = bool(after.ack_late)
    change(tx, row, after, "acknowledged", source=source, late=late, was=row.state)
    tx.runtime.crash_point("wake.ack.written")
    return response | {"already": False, "late": late, "was": row.state}


_ACTIVITY_AFTER = {"prompt": "busy", "stop": "idle", "permission": "blocked", "tool": "busy",
                   "session_start": "idle", "session_end": "unknown"}  # fmt: skip


def hook_activity(tx: Transaction, request: HookActivity) -> dict[str, Any]:
    """Record an event reported by an agent, such as a submitted prompt or the end of a turn.

    The wake-up prompts in `request.message_ids` are marked as acknowledged, if they were addressed to the
    reporting session or to a session that it replaced. Other ids are ignored, because the agent's input may
    merely quote them.
    """
    endpoint = endpoint_registry.endpoint(tx, request.endpoint_id)
    wakes = [
        row
        for message_id in request.message_ids
        if (row := tx.one("message", message_id=message_id))
        and _is_for(tx, row, endpoint)
        and row.state != states.ACKNOWLEDGED
        and (row.total_attempts or row.lease_id)
    ]
    tx.save(
        "save_endpoint",
        msgspec.structs.replace(
            endpoint, activity=_ACTIVITY_AFTER[request.hook_event], last_seen=max(tx.now, endpoint.last_seen)
        ),
    )
    for row in wakes:
        _acknowledge(tx, row, source="hook", by=endpoint.harness, note=None)
    return {"acknowledged": [row.message_id for row in wakes]}


def _is_for(tx: Transaction, row: MessageRow, endpoint: EndpointRow) -> bool:
    if row.endpoint_id == endpoint.endpoint_id:
        return True
    other: EndpointRow = tx.one("endpoint", endpoint_id=row.endpoint_id)
    # `endpoint_registry.register` and `live_sessions.bind` write this reason.
    return other.state == states.REPLACED and other.reason == f"replaced by {endpoint.endpoint_id}"
