"""Build the response that gives an agent the task it claimed.

Only the agent that holds the lease may see the task's content. Never build this response before the lease is
granted.
"""

from __future__ import annotations

from tessera.claims.models import Claimed, Proof
from tessera.claims.rows import ClaimRow
from tessera.core.times.timestamps import rfc3339
from tessera.queue.leasing import leases
from tessera.queue.rows import TaskRow
from tessera.queue.state import brief_details
from tessera.queue.state.briefs import Brief
from tessera.storage.port import Transaction


def claimed_response(tx: Transaction, task: TaskRow, claim: ClaimRow, brief: Brief) -> Claimed:
    """Build the response to a successful claim, with the lease and the task's content.

    If the task's stored input is corrupt, the fields `title`, `brief` and `input` are left empty.
    """
    details = brief_details.of_stored_brief(brief.text)
    contents = leases.contents(tx, task, brief)
    proof = proof_of(claim)
    assert task.expires_at is not None
    assert proof is not None
    assert claim.event_id is not None
    return Claimed(
        task_id=task.task_id,
        claim_id=claim.claim_id,
        event_id=claim.event_id,
        title=details.title,
        brief=details.brief,
        input=details.input,
        fencing_token=task.fencing_token,
        lease_expires_at=rfc3339(task.expires_at),
        proof=proof,
        children=contents.children,
        dependencies=contents.dependencies,
        inputs=contents.inputs,
    )


def proof_of(claim: ClaimRow) -> Proof | None:
    """Return the position and hash of the entry for `claim` in the audit log, or None if unknown."""
    if claim.sequence_number is None:
        return None
    assert claim.running_hash is not None
    assert claim.transaction_id is not None
    return Proof(
        status="verified" if claim.proof_status == "verified" else "pending",
        topic_id=claim.topic_id,
        sequence_number=claim.sequence_number,
        consensus_timestamp=claim.consensus_timestamp,
        running_hash=claim.running_hash,
        transaction_id=claim.transaction_id,
    )
