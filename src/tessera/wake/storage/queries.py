"""Read-only queries on the database of wakes, the prompts that are delivered to running agents.

They return a wake's status (its receipt), the history of wakes, statistics and events.
"""

from __future__ import annotations

from typing import Any

import msgspec

from tessera.wake import states
from tessera.wake.errors import InvalidRequest, NotFound
from tessera.wake.limits import LINE_BYTES_MAX
from tessera.wake.protocol import GetMessage, History, Subscribe
from tessera.wake.storage.rows import EndpointRow, EventRow, MessageRow
from tessera.wake.storage.store import Transaction

HOUR_MS = 3_600_000
ROOM_BYTES = LINE_BYTES_MAX - 1_024  # Space for a page's messages, excluding the envelope.
_ATTEMPT_FIELDS = ("n", "endpoint_id", "phase", "started_at", "ended_at", "outcome", "reason")
_NOT_COPIED_TO_RECEIPT = (
    "lease_id",
    "ack_mode",
    "ack_timeout_ms",
    "body",
    "metadata",
    "ack_late",
    "deferred_since",
)


def _to_receipt(tx: Transaction, row: MessageRow, *, body: bool) -> dict[str, Any]:
    """Convert a stored wake-up prompt to the JSON object that describes it to clients."""
    fields = {
        name: value
        for name, value in msgspec.structs.asdict(row).items()
        if name not in _NOT_COPIED_TO_RECEIPT
    }
    fields |= {
        "metadata": msgspec.json.decode(row.metadata),
        "ack_late": bool(row.ack_late),
        "delivery_ack_mode": row.ack_mode,
        "deferred_reason": deferred_reason(tx, row),
    }
    if tx.task_texts.is_lost(row):
        fields["text_lost"] = True
    return fields | ({"body": row.body} if body else {})


def deferred_reason(tx: Transaction, row: MessageRow) -> str | None:
    """Return a short reason why a wake-up prompt is waiting for delivery, or None.

    This is normally the stored reason. If the prompt is pending and its agent session has ended, the result
    names the session's state instead, such as `endpoint_detached`.
    """
    if row.state == states.PENDING:
        endpoint: EndpointRow = tx.one("endpoint", endpoint_id=row.endpoint_id)
        if endpoint.state in states.ENDED:
            return f"endpoint_{endpoint.state}"
    return row.deferred_reason


def selected(tx: Transaction, request: GetMessage) -> MessageRow:
    """Return the wake-up prompt that a request selects by id, or by client and idempotency key."""
    if request.message_id is not None:
        row = tx.one("message", message_id=request.message_id)
    elif request.client_id is not None and request.idempotency_key is not None:
        row = tx.one("message_of_key", client_id=request.client_id, idempotency_key=request.idempotency_key)
    else:
        raise InvalidRequest(
            "specify either `message_id`, or both `client_id` and `idempotency_key`", field="message_id"
        )
    if row is None:
        raise NotFound("the message does not exist: see `tessera wake history`")
    return row


def message(tx: Transaction, request: GetMessage) -> dict[str, Any]:
    """Return a wake-up prompt's status and delivery attempts."""
    row = selected(tx, request)
    attempts = [
        {name: getattr(attempt, name) for name in _ATTEMPT_FIELDS}
        for attempt in tx.all("attempts", message_id=row.message_id)
    ]
    return {"message": _to_receipt(tx, row, body=request.include_body) | {"attempts": attempts}}


def history(tx: Transaction, request: History) -> dict[str, Any]:
    """Return a page of wake-up prompts, shortened if necessary to fit in one response.

    `next` is the next page's cursor.
    """
    ascending = request.order == "asc"
    rows = tx.all(
        "history_up" if ascending else "history_down",
        after=request.after or 0,
        before=request.before or 2**62,
        limit=request.limit + 1,
        target_repo=request.target_repo,
        endpoint_id=request.endpoint_id,
        client_id=request.client_id,
        correlation_id=request.correlation_id,
        updated_after=request.updated_after,
        states=f",{','.join(request.state)}," if request.state else None,
    )
    page: list[dict[str, Any]] = []
    bytes_left = ROOM_BYTES
    for row in rows[: request.limit]:
        receipt = _to_receipt(tx, row, body=request.include_body)
        bytes_left -= len(msgspec.json.encode(receipt)) + 1
        if bytes_left < 0 and page:
            break
        page.append(receipt)
    more = len(page) < len(rows)
    return {
        "messages": page,
        "next": page[-1]["seq"] if more and page else None,
        "high_water": tx.one("last_message").value,
    }


def stats(tx: Transaction) -> dict[str, Any]:
    """Return counts of wake-up prompts, delivery attempts and registered agent sessions."""
    since = tx.now - HOUR_MS
    oldest = tx.one("oldest_pending").value
    endpoint_states = [row.state for row in tx.all("open_endpoints")]
    return {
        "by_state": _counts(tx.all("by_state")),
        "oldest_pending_ms": None if oldest is None else max(0, tx.now - oldest),
        "attempts_1h": _counts(tx.all("attempts_since", since=since)),
        "failures_by_reason": _counts(tx.all("reasons_since", since=since)),
        "deferred": _counts(tx.all("deferred")),
        "endpoints": {state: endpoint_states.count(state) for state in (states.LIVE, states.STALE)},
    }


def _counts(rows: list[Any]) -> dict[str, int]:
    return {row.name: row.number for row in rows}


def events(tx: Transaction, after: int, limit: int) -> list[EventRow]:
    """Return the events with a sequence number greater than `after`."""
    return tx.all("events_after", after=after, limit=limit)


def event_to_json(row: EventRow) -> dict[str, Any]:
    """Convert an event to the form sent to subscribers, which never includes a prompt's body."""
    return {
        "event": row.type,
        "seq": row.seq,
        "at": row.at,
        "message_id": row.message_id,
        "endpoint_id": row.endpoint_id,
        "data": msgspec.json.decode(row.data),
    }


def last_event(tx: Transaction) -> int:
    """Return the sequence number of the newest event."""
    return tx.one("last_event").value


def matching_events(tx: Transaction, rows: list[EventRow], request: Subscribe) -> list[EventRow]:
    """Return the events that match a subscription's filters."""
    return [
        row
        for row in rows
        if (not request.types or row.type in request.types)
        and request.endpoint_id in (None, row.endpoint_id)
        and (request.client_id is None or _client_of(tx, row) == request.client_id)
    ]


def _client_of(tx: Transaction, row: EventRow) -> str | None:
    message = None if row.message_id is None else tx.one("message", message_id=row.message_id)
    return None if message is None else message.client_id
