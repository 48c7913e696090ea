"""A wake-up prompt's state changes, as pure functions of its database row and `now` in ms.

`deliveries.py` checks each transition against `states.py`, stores the row and records the event.
"""

from __future__ import annotations

from msgspec.structs import replace

from tessera.wake import states
from tessera.wake.limits import DEFER_MS_MAX, LEASE_MS, RETRY_MS, TTL_MS
from tessera.wake.storage.rows import EndpointRow, MessageRow


def retry_delay_ms(attempts: int) -> int:
    """Return the backoff delay after the given number of failed attempts."""
    return RETRY_MS[min(max(attempts, 1), len(RETRY_MS)) - 1]


def deferred(row: MessageRow, now: int, reason: str) -> MessageRow:
    """Record why a wake-up prompt's delivery has to wait.

    `deferred_since` records when the wait began, so that the wait can time out. It is None if the cause is
    the user or a busy agent, because those waits never time out.
    """
    since = None if reason in states.HUMAN else row.deferred_since or now
    if (row.deferred_reason, row.deferred_since) == (reason, since):
        return row
    return replace(row, deferred_reason=reason, deferred_since=since, updated_at=now)


def deferred_too_long(row: MessageRow, now: int) -> bool:
    """Return True if a prompt's delivery was postponed for so long that it counts as a failed attempt."""
    return row.deferred_since is not None and now - row.deferred_since >= DEFER_MS_MAX


def claimed(row: MessageRow, now: int, lease_id: str) -> MessageRow:
    """Lease a wake-up prompt for delivery and count the attempt.

    This happens before any text is written to the agent's session.
    """
    return replace(
        row,
        attempt_count=row.attempt_count + 1,
        total_attempts=row.total_attempts + 1,
        lease_id=lease_id,
        lease_expires_at=now + LEASE_MS,
        deferred_reason=None,
        deferred_since=None,
        updated_at=now,
    )


def put_back(row: MessageRow, now: int, reason: str) -> MessageRow:
    """Release the lease on a wake-up prompt without counting the delivery attempt.

    Use this when no text reached the agent's session.
    """
    released = replace(
        row,
        lease_id=None,
        lease_expires_at=None,
        attempt_count=row.attempt_count - 1,
        total_attempts=row.total_attempts - 1,
    )
    return deferred(released, now, reason)


def written(row: MessageRow, now: int) -> MessageRow:
    """Mark a wake-up prompt as delivered.

    The new state is `awaiting_ack` if the agent must acknowledge the prompt. Otherwise it is `injected`,
    which is final.
    """
    released = replace(row, lease_id=None, lease_expires_at=None, next_attempt_at=None, updated_at=now)
    if row.ack_mode == "injected":
        return replace(released, state=states.INJECTED)
    return replace(released, state=states.AWAITING_ACK, ack_deadline_at=now + row.ack_timeout_ms)


def failed(row: MessageRow, now: int, reason: str) -> MessageRow:
    """Return `row` updated after a failed delivery: due for a retry, or `failed` if no attempts remain."""
    released = replace(
        row,
        lease_id=None,
        lease_expires_at=None,
        ack_deadline_at=None,
        deferred_reason=None,
        deferred_since=None,
        last_failure_reason=reason,
        updated_at=now,
    )
    if row.attempt_count >= row.max_attempts:
        return replace(released, state=states.FAILED, next_attempt_at=None)
    return replace(released, state=states.PENDING, next_attempt_at=now + retry_delay_ms(row.attempt_count))


def withdrawn(row: MessageRow, now: int) -> MessageRow:
    """End a wake-up prompt's delivery, however many attempts remain."""
    return replace(failed(row, now, states.WITHDRAWN), state=states.FAILED, next_attempt_at=None)


def unanswered(row: MessageRow, now: int) -> MessageRow:
    """Fail a delivery because the agent did not acknowledge the prompt in time.

    The retry is due immediately, without backoff.
    """
    after = failed(row, now, "ack_timeout")
    return replace(after, next_attempt_at=now) if after.state == states.PENDING else after


def acknowledged(row: MessageRow, now: int, source: str, by: str | None, note: str | None) -> MessageRow:
    """Mark a wake-up prompt as acknowledged, whatever its current state."""
    return replace(
        row,
        state=states.ACKNOWLEDGED,
        acknowledged_at=now,
        ack_source=source,
        ack_by=by,
        ack_note=note,
        ack_late=int(row.state == states.FAILED),
        lease_id=None,
        lease_expires_at=None,
        next_attempt_at=None,
        ack_deadline_at=None,
        deferred_reason=None,
        deferred_since=None,
        updated_at=now,
    )


def retried(row: MessageRow, now: int) -> MessageRow:
    """Reset a failed wake-up prompt to `pending`, with an attempt count of zero."""
    return replace(
        row,
        state=states.PENDING,
        attempt_count=0,
        retry_count=row.retry_count + 1,
        next_attempt_at=now,
        updated_at=now,
    )


def rebound(row: MessageRow, now: int, endpoint: EndpointRow) -> MessageRow:
    """Reassign a wake-up prompt to another registered agent session, `endpoint`.

    The attempt count is kept, and a failed prompt stays failed.
    """
    moved = replace(
        row,
        endpoint_id=endpoint.endpoint_id,
        ack_mode=endpoint.ack_mode,
        max_attempts=endpoint.max_attempts,
        ack_timeout_ms=endpoint.ack_timeout_ms,
        ack_deadline_at=None,
        deferred_reason=None,
        deferred_since=None,
        updated_at=now,
    )
    if row.state == states.FAILED:
        return moved
    return replace(moved, state=states.PENDING, next_attempt_at=now)


def may_rebind_from(endpoint: EndpointRow, now: int) -> bool:
    """Return True if the prompts for an agent session (`endpoint`) may be reassigned to another.

    That is the case if the session has ended, or has been unreachable for more than `TTL_MS`.
    """
    if endpoint.state in states.ENDED:
        return True
    away_since = endpoint.away_since
    return endpoint.state == states.STALE and away_since is not None and now - away_since > TTL_MS
