"""The `send` and `retry` operations, which queue prompts that wake up idle agents.

Each prompt is addressed to one running agent session. Sending again with the same idempotency key creates no
second prompt. If the session has ended, either operation can redirect (rebind) the prompt to another one.

In the code, a prompt is a `MessageRow`, and a session that is registered to receive prompts is an endpoint.
"""

from __future__ import annotations

import hashlib
from typing import Any, Final

from tessera.core.canonical_json import json_text
from tessera.wake import states
from tessera.wake.errors import (
    AmbiguousEndpoint,
    BodyTooLarge,
    IdempotencyConflict,
    InvalidRequest,
    InvalidState,
    MetadataTooLarge,
    Unavailable,
)
from tessera.wake.limits import BODY_BYTES_MAX, METADATA_BYTES_MAX
from tessera.wake.protocol import Retry, Send
from tessera.wake.storage import endpoint_registry, transitions
from tessera.wake.storage.deliveries import change, message
from tessera.wake.storage.queries import deferred_reason
from tessera.wake.storage.rows import EndpointRow, MessageRow
from tessera.wake.storage.store import Transaction
from tessera.wake.storage.task_texts import stored_body

NAMED_MAX: Final = 10  # Endpoints listed in an error message.


def check_sizes(request: Send) -> str:
    """Validate the sizes of a wake-up prompt's body and metadata, and return the metadata as JSON.

    The body must not be empty, and neither the body nor the metadata may exceed its size limit.
    """
    size = len(request.body.encode())
    if size > BODY_BYTES_MAX:
        raise BodyTooLarge(limit=BODY_BYTES_MAX, got=size)
    if not request.body.strip():
        raise InvalidRequest("the body is empty", field="body")
    metadata = json_text(request.metadata)
    size = len(metadata.encode())
    if size > METADATA_BYTES_MAX:
        raise MetadataTooLarge(limit=METADATA_BYTES_MAX, got=size)
    return metadata


def send(tx: Transaction, request: Send, metadata: str) -> dict[str, Any]:
    """Store a new wake-up prompt, or return the stored one that has the same idempotency key.

    Raises `Unavailable` if no agent session is running in the target repository, and `AmbiguousEndpoint` if
    there are several to choose from. Nothing is stored in either case. Raises `IdempotencyConflict` if the
    key was used for different content.
    """
    existing: MessageRow | None = tx.one(
        "message_of_key", client_id=request.client_id, idempotency_key=request.idempotency_key
    )
    if existing is not None:
        return _resend(tx, existing, request, metadata)
    endpoint = _choose_endpoint(tx, request.target_repo, request.endpoint_id)
    response = {
        "message_id": None,
        "deduplicated": False,
        "rebound": False,
        "state": states.PENDING,
        "endpoint_id": endpoint.endpoint_id,
        "next_attempt_at": tx.now,
    }
    if request.dry_run:
        return response
    # The id is unpredictable, so a body cannot forge the frame around it.
    message_id = "m_" + hashlib.sha256(tx.runtime.token().encode()).hexdigest()[:16]
    tx.runtime.crash_point("wake.send.read")
    tx.write(
        "add_message",
        message_id=message_id,
        client_id=request.client_id,
        idempotency_key=request.idempotency_key,
        correlation_id=request.correlation_id,
        sender_repo=request.sender_repo,
        target_repo=request.target_repo,
        provenance=request.provenance,
        metadata=metadata,
        body=tx.task_texts.hold(request.client_id, message_id, request.body),
        endpoint_id=endpoint.endpoint_id,
        ack_mode=endpoint.ack_mode,
        max_attempts=endpoint.max_attempts,
        ack_timeout_ms=endpoint.ack_timeout_ms,
        now=tx.now,
    )
    tx.event("admitted", message_id, endpoint.endpoint_id)
    tx.runtime.crash_point("wake.send.written")
    return response | {"message_id": message_id}


def retry(tx: Transaction, request: Retry) -> dict[str, Any]:
    """Queue a failed or stranded wake-up prompt for delivery again.

    A prompt is stranded if it is still pending but its agent session has ended. Raises `InvalidState` if the
    prompt is neither failed nor stranded.

    A failed prompt's attempt count is reset. If the session has ended, the prompt moves to the session
    `request.endpoint_id`, which defaults to the repository's only live session.
    """
    row = message(tx, request.message_id)
    old: EndpointRow = tx.one("endpoint", endpoint_id=row.endpoint_id)
    has_ended = transitions.may_rebind_from(old, tx.now)
    is_stranded = has_ended and row.state == states.PENDING and row.lease_id is None
    if row.state != states.FAILED and not is_stranded:
        raise InvalidState(f"only a failed message can be retried; this one is {row.state}", state=row.state)
    if request.expect_total_attempts not in (None, row.total_attempts):
        raise InvalidState(
            f"the message was not retried: `expect_total_attempts` is {request.expect_total_attempts}, but "
            f"the actual count is {row.total_attempts}; check the message with `tessera wake show`",
            state=row.state,
            total_attempts=row.total_attempts,
        )
    endpoint = None
    if has_ended:
        if is_stranded or request.endpoint_id is not None or endpoint_registry.serving(tx, row.target_repo):
            endpoint = _choose_endpoint(tx, row.target_repo, request.endpoint_id)
    elif request.endpoint_id not in (None, row.endpoint_id):
        raise InvalidState(
            "cannot redirect the message while its original agent session may still be running: omit "
            "`endpoint_id` to retry with that session",
            state=row.state,
        )
    after = row if endpoint is None else transitions.rebound(row, tx.now, endpoint)
    tx.runtime.crash_point("wake.retry.read")
    if row.state == states.FAILED:
        after = change(tx, row, transitions.retried(after, tx.now), "retried", reason=request.reason)
    else:
        after = change(tx, row, after, "rebound", previous=row.endpoint_id)
    tx.runtime.crash_point("wake.retry.written")
    response = {"state": after.state, "attempt_count": after.attempt_count, "retry_count": after.retry_count}
    if endpoint is not None:
        return response | _moved(row, after)
    return response | ({"deferred_reason": f"endpoint_{old.state}"} if has_ended else {})


def _choose_endpoint(tx: Transaction, repo: str, named: str | None) -> EndpointRow:
    """Choose the endpoint (registered agent session) that should receive a prompt for `repo`.

    This is the endpoint with the id `named`, or else the repository's only live endpoint. Raises
    `AmbiguousEndpoint` if several are live, and `Unavailable` if none is.
    """
    live = endpoint_registry.serving(tx, repo, named)
    if named is not None:
        live = [row for row in live if row.endpoint_id == named]
        if not live:
            why = _why_unavailable(tx.one("endpoint", endpoint_id=named))
            raise Unavailable(
                f"the requested agent session cannot receive prompts for this repository: {why}",
                reason="endpoint_not_live",
            )
    if len(live) > 1:
        names = ", ".join(f"{row.endpoint_id} ({row.name})" for row in live[:NAMED_MAX])
        raise AmbiguousEndpoint(
            f"{len(live)} agent sessions are live in this repository; choose one with --endpoint ID"
            f" (endpoint_id in a request): {names}",
            endpoints=[row.endpoint_id for row in live],
        )
    if live:
        return live[0]
    stale = [
        f"{row.name} is stale ({row.reason})"
        for row in tx.all("open_endpoints")
        if row.state == states.STALE and repo in row.repo_names
    ]
    if not stale:
        raise Unavailable(reason="no_endpoint")
    detail = f"this repository has no live agent session: {', '.join(stale)}; no message was created"
    raise Unavailable(detail, reason="no_endpoint")


def _why_unavailable(row: EndpointRow | None) -> str:
    if row is None:
        return "it does not exist"
    if row.state == states.LIVE:
        return f"it serves {', '.join(row.repo_names)}"
    return f"it is {row.state}" + (f" ({row.reason})" if row.reason not in (None, row.state) else "")


def _resend(tx: Transaction, existing: MessageRow, request: Send, metadata: str) -> dict[str, Any]:
    """Handle a request to send a wake-up prompt whose idempotency key is already stored.

    Return the stored prompt if the content matches. Otherwise raise `IdempotencyConflict`.

    If the prompt's agent session has ended, also redirect the prompt to the session `request.endpoint_id`,
    which defaults to the repository's only live session.
    """
    differs = [
        name for name in ("sender_repo", "target_repo") if getattr(request, name) != getattr(existing, name)
    ]
    if stored_body(request.client_id, request.body) != existing.body:
        differs.append("body")
    if differs:
        raise IdempotencyConflict(message_id=existing.message_id, differs=differs)
    response = _duplicate_response(tx, existing, request, metadata)
    old: EndpointRow = tx.one("endpoint", endpoint_id=existing.endpoint_id)
    # Naming an ended session does not ask for a move: it may just repeat the original request, after the
    # prompt has moved elsewhere.
    wants_move = request.endpoint_id != existing.endpoint_id and _names_open_endpoint(tx, request.endpoint_id)
    if wants_move and old.state == states.LIVE:
        raise IdempotencyConflict(
            "this idempotency key was already used to send a prompt to a different agent session: use a "
            "new key",
            message_id=existing.message_id,
            differs=["endpoint_id"],
        )
    if existing.state in (states.ACKNOWLEDGED, states.INJECTED):
        return response
    if not transitions.may_rebind_from(old, tx.now):
        if wants_move:
            raise Unavailable(
                "this prompt was already sent to a different agent session, which may still reconnect: try "
                "again after that session has ended",
                reason="endpoint_stale",
            )
        return response
    live = endpoint_registry.serving(tx, existing.target_repo)
    if wants_move:
        endpoint = _choose_endpoint(tx, existing.target_repo, request.endpoint_id)
        if existing.lease_id is not None:
            raise Unavailable(
                "this prompt is being delivered to a different agent session right now, so it cannot be "
                "redirected: try again shortly",
                reason="attempt_in_flight",
            )
    elif request.endpoint_id is None and len(live) == 1 and existing.lease_id is None:
        endpoint = live[0]
    else:
        return response  # The wake stays put, and `deferred_reason` explains why.
    if request.dry_run:
        return response
    tx.runtime.crash_point("wake.rebind.read")
    after = change(
        tx,
        existing,
        transitions.rebound(existing, tx.now, endpoint),
        "rebound",
        previous=existing.endpoint_id,
    )
    tx.runtime.crash_point("wake.rebind.written")
    moved = {"state": after.state, "next_attempt_at": after.next_attempt_at, "deferred_reason": None}
    return response | moved | _moved(existing, after)


def _names_open_endpoint(tx: Transaction, named: str | None) -> bool:
    """Return True if `named` is the id of an agent session that has not ended.

    An unknown id also gives True. None gives False.
    """
    other: EndpointRow | None = tx.one("endpoint", endpoint_id=named)
    return named is not None and (other is None or other.state not in states.ENDED)


def _duplicate_response(tx: Transaction, row: MessageRow, request: Send, metadata: str) -> dict[str, Any]:
    """Build the response for a duplicate send, without changing anything."""
    response: dict[str, Any] = {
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
        for name, requested, stored in (
            ("metadata", metadata, row.metadata),
            ("correlation_id", request.correlation_id, row.correlation_id),
        )
        if requested != stored
    ]
    return response | ({"differs": differs} if differs else {})


def _moved(before: MessageRow, after: MessageRow) -> dict[str, Any]:
    return {"rebound": True, "endpoint_id": after.endpoint_id, "previous_endpoint_id": before.endpoint_id}
