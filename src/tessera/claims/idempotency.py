"""Idempotency keys for agents' requests to claim a task.

Each response is stored for a limited time. During that time, a request with the same key gets the stored
response instead of claiming another task.
"""

from __future__ import annotations

import hashlib

import msgspec

from tessera.access.grants import Caller
from tessera.claims.claim_details import claimed_response
from tessera.claims.eligibility import CLAIMED, RESERVED
from tessera.claims.models import ClaimAnswer, Claimed, ClaimNext, ClaimTask, Missed, NoTasks, Rejected
from tessera.claims.rows import ClaimRow, RequestRow
from tessera.core.canonical_json import json_text
from tessera.core.limits import CLAIM_REPLAY_SECONDS, SECOND_US
from tessera.core.states import LEASED
from tessera.queue.rows import QueueRow, TaskRow
from tessera.queue.state import briefs
from tessera.storage.port import Transaction

ClaimRequest = ClaimNext | ClaimTask
StoredResponse = NoTasks | Missed | Rejected
_LEASE_ENDED = Rejected("idempotency_conflict", retryable=True, retry_after_seconds=1)
_DIFFERENT_OPTIONS = Rejected("idempotency_conflict", retryable=False)


class ClaimTarget(msgspec.Struct, frozen=True):
    """What an agent asked to claim: any task in a queue, or one specific task."""

    queue: QueueRow
    workspace_id: str
    task: TaskRow | None

    @property
    def scope(self) -> str:
        """The namespace of the agent's idempotency key: `queue:NAME` or `task:ID`."""
        return f"queue:{self.queue.name}" if self.task is None else f"task:{self.task.task_id}"


class Pending(msgspec.Struct, frozen=True):
    """A marker that a claim with the same idempotency key is in progress, so the caller should poll."""


def _key_hash(request: ClaimRequest) -> str:
    """Return the hash under which a request's idempotency key is stored."""
    return hashlib.sha256(request.idempotency_key.encode()).hexdigest()


def _body_hash(request: ClaimRequest) -> str:
    """Hash a request's options, to detect an idempotency key that is reused with different options."""
    options = {"role_ids": request.role_ids, "lease_seconds": request.lease_seconds}
    return hashlib.sha256(json_text(options).encode()).hexdigest()


def _previous_response(
    tx: Transaction, caller: Caller, target: ClaimTarget, request: ClaimRequest, last: str | None
) -> ClaimAnswer | Pending | None:
    """Look up a request's idempotency key, and return the stored response if there is one.

    Return `Pending` if a claim with the same key is in progress, or None if the new claim should proceed.

    A request that loses one task to another agent may try the next task. Pass the lost claim's id as `last`,
    so that the new try is not mistaken for a duplicate.
    """
    row: RequestRow | None = tx.one(
        "request_keyed",
        workspace_id=target.workspace_id,
        agent_id=request.agent_id,
        target=target.scope,
        idempotency_sha256=_key_hash(request),
    )
    if row is None:
        return None
    claim: ClaimRow | None = None
    if row.claim_id is not None:
        claim = tx.one("claim_named", claim_id=row.claim_id)
    if claim is not None and claim.claim_id == last and claim.state != CLAIMED:
        return None
    in_progress = claim is not None and claim.state == RESERVED
    if row.until <= tx.now and not in_progress:
        return None
    if row.body_sha256 != _body_hash(request):
        return _DIFFERENT_OPTIONS
    if row.answer is not None:
        return msgspec.json.decode(row.answer, type=StoredResponse)
    if claim is not None and claim.state == CLAIMED:
        return _replay_claim(tx, caller, claim)
    return Pending()


def _save_request(
    tx: Transaction, target: ClaimTarget, request: ClaimRequest, until: int, **fields: str | None
) -> None:
    """Store an idempotency record, which holds either a response or the id of a claim in progress."""
    row = RequestRow(
        workspace_id=target.workspace_id,
        agent_id=request.agent_id,
        target=target.scope,
        idempotency_sha256=_key_hash(request),
        body_sha256=_body_hash(request),
        claim_id=fields.get("claim_id"),
        answer=fields.get("answer"),
        until=until,
    )
    tx.save("save_request", row)


def _save_response(
    tx: Transaction, target: ClaimTarget, request: ClaimRequest, answer: StoredResponse
) -> None:
    """Store the response to a claim that got no lease, so that a repeated request gets the same response.

    A rejection is kept for a day. Any other response is kept for its `retry_after_seconds`.
    """
    seconds = CLAIM_REPLAY_SECONDS if isinstance(answer, Rejected) else answer.retry_after_seconds
    _save_request(
        tx, target, request, tx.now + seconds * SECOND_US, answer=msgspec.json.encode(answer).decode()
    )


def _replay_claim(tx: Transaction, caller: Caller, claim: ClaimRow) -> Claimed | Rejected:
    """Return the response of a successful claim again, for a repeated request.

    Returns a rejection instead if the lease has ended or is held by a different API key.
    """
    task: TaskRow = tx.one("task_numbered", serial=claim.serial)
    is_live = (
        task.state == LEASED
        and task.fencing_token == claim.fencing_token
        and task.expires_at is not None
        and tx.now < task.expires_at
    )
    if not is_live or task.key_id != caller.key_id:
        return _LEASE_ENDED
    return claimed_response(tx, task, claim, briefs.for_holder(tx, task))
