"""Admitting a wake: checked, bound to exactly one live endpoint, stored once for each key. And what binds it
anew: the same wake again, and a retry. (Adapter contract, "Wake mapping".)
"""

from __future__ import annotations

import hashlib
from typing import Any, Final

import msgspec

from tessera.core.canonical_json import json_text
from tessera.wake import endpoint_registry, states, transitions
from tessera.wake.deliveries import change, message
from tessera.wake.errors import (
    AmbiguousEndpoint,
    BodyTooLarge,
    IdempotencyConflict,
    InvalidRequest,
    InvalidState,
    MetadataTooLarge,
    Unavailable,
)
from tessera.wake.limits import BODY_BYTES_MAX, METADATA_BYTES_MAX, TTL_MS
from tessera.wake.protocol import Retry, Send
from tessera.wake.queries import deferred_reason
from tessera.wake.rows import EndpointRow, MessageRow
from tessera.wake.store import Transaction

NAMED_MAX: Final = 10  # endpoints in the text of a refusal


def check_sizes(ask: Send) -> str:
    """The metadata as text. Refuses what is too large, and a body with nothing in it."""
    size = len(ask.body.encode())
    if size > BODY_BYTES_MAX:
        raise BodyTooLarge(limit=BODY_BYTES_MAX, got=size)
    if not ask.body.strip():
        raise InvalidRequest("the body is empty", field="body")
    metadata = json_text(ask.metadata)
    size = len(metadata.encode())
    if size > METADATA_BYTES_MAX:
        raise MetadataTooLarge(limit=METADATA_BYTES_MAX, got=size)
    return metadata


def send(tx: Transaction, ask: Send, metadata: str) -> dict[str, Any]:
    """Admit a wake, or find the one that its key already belongs to. Refuses `unavailable` and
    `ambiguous_endpoint` without making a message, and a key's other use with `idempotency_conflict`.
    """
    known: MessageRow | None = tx.one(
        "message_of_key", client_id=ask.client_id, idempotency_key=ask.idempotency_key
    )
    if known is not None:
        return _again(tx, known, ask, metadata)
    endpoint = _taker(tx, ask.target_repo, ask.endpoint_id)
    answer = {
        "message_id": None,
        "deduplicated": False,
        "rebound": False,
        "state": states.PENDING,
        "endpoint_id": endpoint.endpoint_id,
        "next_attempt_at": tx.now,
    }
    if ask.dry_run:
        return answer
    message_id = "m_" + hashlib.sha256(tx.runtime.token().encode()).hexdigest()[:16]  # a body cannot guess it
    tx.runtime.reach("wake.send.read")
    tx.write(
        "add_message",
        message_id=message_id,
        client_id=ask.client_id,
        idempotency_key=ask.idempotency_key,
        correlation_id=ask.correlation_id,
        sender_repo=ask.sender_repo,
        target_repo=ask.target_repo,
        provenance=ask.provenance,
        metadata=metadata,
        body=ask.body,
        endpoint_id=endpoint.endpoint_id,
        ack_mode=endpoint.ack_mode,
        max_attempts=endpoint.max_attempts,
        ack_timeout_ms=endpoint.ack_timeout_ms,
        now=tx.now,
    )
    tx.event("admitted", message_id, endpoint.endpoint_id)
    tx.runtime.reach("wake.send.written")
    return answer | {"message_id": message_id}


def retry(tx: Transaction, ask: Retry) -> dict[str, Any]:
    """Start a failed wake's attempts anew. A wake whose endpoint has ended, failed or still waiting, moves to
    the one that is named, or to the only live one. Any other state refuses with `invalid_state`.
    """
    row = message(tx, ask.message_id)
    old: EndpointRow = tx.one("endpoint", endpoint_id=row.endpoint_id)
    has_ended = transitions.may_rebind_from(old, tx.now, TTL_MS)
    is_left = has_ended and row.state == states.PENDING and row.lease_id is None
    if row.state != states.FAILED and not is_left:
        raise InvalidState(f"a retry needs a failed message; this one is {row.state}", state=row.state)
    if ask.expect_total_attempts not in (None, row.total_attempts):
        raise InvalidState("it was tried again since", state=row.state, total_attempts=row.total_attempts)
    endpoint = None
    if has_ended:
        if is_left or ask.endpoint_id is not None or endpoint_registry.serving(tx, row.target_repo):
            endpoint = _taker(tx, row.target_repo, ask.endpoint_id)
    elif ask.endpoint_id not in (None, row.endpoint_id):
        raise InvalidState("the message's own endpoint has not ended", state=row.state)
    after = row if endpoint is None else transitions.rebound(row, tx.now, endpoint)
    tx.runtime.reach("wake.retry.read")
    if row.state == states.FAILED:
        after = change(tx, row, transitions.retried(after, tx.now), "retried", reason=ask.reason)
    else:
        after = change(tx, row, after, "rebound", previous=row.endpoint_id)
    tx.runtime.reach("wake.retry.written")
    answer = {"state": after.state, "attempt_count": after.attempt_count, "retry_count": after.retry_count}
    if endpoint is not None:
        return answer | _moved(row, after)
    return answer | ({"deferred_reason": f"endpoint_{old.state}"} if has_ended else {})


def _taker(tx: Transaction, repo: str, named: str | None) -> EndpointRow:
    """The live endpoint for a repository's wakes: the one that is named, or the only one; never an
    arbitrary one of several. Refuses `unavailable`, saying who is away, and `ambiguous_endpoint`.
    """
    live = endpoint_registry.serving(tx, repo, named)
    if named is not None:
        live = [row for row in live if row.endpoint_id == named]
        if not live:
            why = _why_unfit(tx.one("endpoint", endpoint_id=named))
            raise Unavailable(
                f"the endpoint is not live for this repository: {why}", reason="endpoint_not_live"
            )
    if len(live) > 1:
        names = ", ".join(f"{row.endpoint_id} ({row.name})" for row in live[:NAMED_MAX])
        raise AmbiguousEndpoint(
            f"{len(live)} live endpoints take wakes for this repository, so name one with --endpoint ID"
            f" (endpoint_id in a request): {names}",
            endpoints=[row.endpoint_id for row in live],
        )
    if live:
        return live[0]
    away = [
        f"{row.name} is away ({row.reason})"
        for row in tx.all("open_endpoints")
        if row.state == states.STALE and repo in msgspec.json.decode(row.repos)
    ]
    if not away:
        raise Unavailable(reason="no_endpoint")
    detail = f"no live endpoint takes wakes for this repository: {', '.join(away)}; no message was made"
    raise Unavailable(detail, reason="no_endpoint")


def _why_unfit(row: EndpointRow | None) -> str:
    if row is None:
        return "there is no such endpoint"
    if row.state == states.LIVE:
        return f"it takes wakes for {', '.join(msgspec.json.decode(row.repos))}"
    return f"it is {row.state}" + (f" ({row.reason})" if row.reason not in (None, row.state) else "")


def _again(tx: Transaction, known: MessageRow, ask: Send, metadata: str) -> dict[str, Any]:
    """The key is known: the same wake is answered with its message, another one is refused. If its endpoint
    has ended, the wake moves to the one that is named, or to the only live one.
    """
    differs = [
        name for name in ("sender_repo", "target_repo", "body") if getattr(ask, name) != getattr(known, name)
    ]
    if differs:
        raise IdempotencyConflict(message_id=known.message_id, differs=differs)
    found = _found(tx, known, ask, metadata)
    old: EndpointRow = tx.one("endpoint", endpoint_id=known.endpoint_id)
    goes_elsewhere = ask.endpoint_id != known.endpoint_id and _may_take(tx, ask.endpoint_id)
    if goes_elsewhere and old.state == states.LIVE:
        raise IdempotencyConflict(
            "the message belongs to another endpoint, which is live",
            message_id=known.message_id,
            differs=["endpoint_id"],
        )
    if known.state in (states.ACKNOWLEDGED, states.INJECTED):
        return found
    if not transitions.may_rebind_from(old, tx.now, TTL_MS):
        if goes_elsewhere:
            raise Unavailable("the previous endpoint may still come back", reason="endpoint_stale")
        return found
    live = endpoint_registry.serving(tx, known.target_repo)
    if goes_elsewhere:
        endpoint = _taker(tx, known.target_repo, ask.endpoint_id)
        if known.lease_id is not None:
            raise Unavailable("an attempt is under way", reason="attempt_in_flight")
    elif ask.endpoint_id is None and len(live) == 1 and known.lease_id is None:
        endpoint = live[0]
    else:
        return found  # it stays stored, and says what it waits for
    if ask.dry_run:
        return found
    tx.runtime.reach("wake.rebind.read")
    after = change(
        tx, known, transitions.rebound(known, tx.now, endpoint), "rebound", previous=known.endpoint_id
    )
    tx.runtime.reach("wake.rebind.written")
    moved = {"state": after.state, "next_attempt_at": after.next_attempt_at, "deferred_reason": None}
    return found | moved | _moved(known, after)


def _may_take(tx: Transaction, named: str | None) -> bool:
    """Whether a repeated wake asks for an endpoint that could take it. One that has ended cannot: who names
    it repeats what was asked before the wake moved.
    """
    other: EndpointRow | None = tx.one("endpoint", endpoint_id=named)
    return named is not None and (other is None or other.state not in states.ENDED)


def _found(tx: Transaction, row: MessageRow, ask: Send, metadata: str) -> dict[str, Any]:
    """The answer to a wake that is known. Refuses nothing and changes nothing."""
    found: dict[str, Any] = {
        "message_id": row.message_id,
        "deduplicated": True,
        "rebound": False,
        "state": row.state,
        "endpoint_id": row.endpoint_id,
        "next_attempt_at": row.next_attempt_at,
        "deferred_reason": deferred_reason(tx, row),
        "last_failure_reason": row.last_failure_reason,
    }
    differs = [
        name
        for name, given, kept in (
            ("metadata", metadata, row.metadata),
            ("correlation_id", ask.correlation_id, row.correlation_id),
        )
        if given != kept
    ]
    return found | ({"differs": differs} if differs else {})


def _moved(before: MessageRow, after: MessageRow) -> dict[str, Any]:
    return {"rebound": True, "endpoint_id": after.endpoint_id, "previous_endpoint_id": before.endpoint_id}
