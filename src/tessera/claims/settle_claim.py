"""The last step of a claim: grant the lease, or record that the agent did not get the task.

Competing agents have each written a claim to a shared log. The agent with the earliest entry gets the task.

A stored claim starts as `RESERVED`, and settling makes it `CLAIMED` (it won), `MISSED` (it is in the log, but
did not win) or `VOID` (any other outcome). Its proof is the position and hash of its log entry. The brief is
the task's input.
"""

from __future__ import annotations

from functools import partial
from typing import Literal

from msgspec import Struct
from msgspec.structs import replace

from tessera.access import api_keys
from tessera.access.grants import Caller
from tessera.claims.models import Claimed, Proof
from tessera.claims.rows import AgentRow, ClaimRow, RequestRow
from tessera.claims.rules import CLAIMED, MISSED, RESERVED, VOID
from tessera.core.errors import Unauthorized
from tessera.core.limits import CLAIM_REPLAY_SECONDS, SECOND_US
from tessera.core.runtime import Runtime
from tessera.core.states import READY
from tessera.core.timestamps import rfc3339
from tessera.queue.lifecycle import leases, overdue
from tessera.queue.rows import QueueRow, TaskRow
from tessera.queue.state import briefs, tasks, transitions
from tessera.queue.state.briefs import Brief
from tessera.storage.port import Overdue, Transaction

WRITE = "claim_arbitration_write"  # the type of the usage event that is recorded for each logged claim
LossReason = Literal["lost", "gone", "unauthorized", "inactive_agent"]


class Settle(Struct, frozen=True):
    """A request to record whether an agent was the first to claim a task.

    Attributes:
        claim_id: The agent's claim.
        proof: The receipt for appending the claim to the audit log, or None if it was not appended.
        winner: The id of the earliest valid claim on the task, if any.
    """

    claim_id: str
    proof: Proof | None
    winner: str | None


class Settled(Struct, frozen=True):
    """The final outcome of an agent's attempt to claim a task.

    If the agent got the lease, `answer` is the response to send. Otherwise `why` gives the reason.
    """

    state: int
    answer: Claimed | None = None
    why: LossReason | None = None


def settle_claim(tx: Transaction, runtime: Runtime, caller: Caller, settle: Settle) -> Settled:
    """Finish an agent's attempt to claim a task: grant the lease, or record that the attempt failed.

    The lease goes to the agent whose claim is first in the shared log. Even that agent can be refused, for
    example if the queue was paused meanwhile. An attempt that is already finished is left unchanged.
    """
    claim: ClaimRow = tx.one("claim_named", claim_id=settle.claim_id)
    if claim.state != RESERVED:
        return Settled(claim.state, why="gone")
    task: TaskRow = tx.one("task_numbered", serial=claim.serial)
    queue = tasks.queue_of(tx, task)
    is_open = task.state == READY and task.fencing_token + 1 == claim.fencing_token
    idempotency_record = _request(tx, claim)
    why = _loss_reason(tx, claim, task, queue, settle, is_wanted=is_open and idempotency_record is not None)
    brief = briefs.intact(tx, task) if why is None else None
    if why is None and brief is None:
        # The task's input is corrupt. The engine dead-letters the task, then runs this function again.
        raise Overdue(partial(overdue.dead_letter_unreadable, task.serial))
    # If the winner is refused the lease, its entry is still first in the log, so no rival can win. A claim
    # that went missing could likewise turn up first. In both cases, the fencing token is incremented below.
    # Claims name the token that they compete for, so this cancels them all and starts a new contest.
    cancels_contest = is_open and (settle.proof is None or why not in (None, "lost"))
    if why is None:
        state = CLAIMED
    elif why == "lost" and settle.proof is not None:
        state = MISSED
    else:
        state = VOID
    after = _settled(claim, state, tx.now, settle.proof, runtime)
    leased_task = transitions.won(task, tx.now, claim.agent_id, claim.key_id, claim.lease_seconds)
    answer = None if brief is None else claimed_response(tx, leased_task, after, brief)
    runtime.crash_point("settle_claim.read")

    tx.save("settle_claim", after)
    if settle.proof is not None:
        tx.write(
            "add_usage_event",
            event_id=after.event_id,
            workspace_id=claim.workspace_id,
            claim_id=claim.claim_id,
            agent_id=claim.agent_id,
            type=WRITE,
            at=tx.now,
        )
    if answer is not None:
        assert idempotency_record is not None
        tx.save("save_request", replace(idempotency_record, until=tx.now + CLAIM_REPLAY_SECONDS * SECOND_US))
        tasks.move(tx, task, leased_task, "claimed", claim.key_id, claim_id=claim.claim_id)
    elif cancels_contest:
        tasks.save(tx, transitions.voided(task, tx.now))
        tx.event("contest_voided", task.queue, task.task_id, fencing_token=claim.fencing_token)
    runtime.crash_point("settle_claim.written")
    return Settled(state, answer, why)


def _loss_reason(
    tx: Transaction, claim: ClaimRow, task: TaskRow, queue: QueueRow, settle: Settle, is_wanted: bool
) -> LossReason | None:
    """Return the reason to deny the agent a lease on `task`, or None if there is none."""
    if settle.proof is None or settle.winner != claim.claim_id:
        return "lost"
    if not is_wanted or task.due is not None or queue.paused:
        return "gone"
    try:
        api_keys.require_valid_key(tx, Caller(claim.key_id))
    except Unauthorized:
        return "unauthorized"
    agent: AgentRow | None = tx.one("agent_named", workspace_id=claim.workspace_id, agent_id=claim.agent_id)
    return None if agent is not None and agent.active else "inactive_agent"


def _request(tx: Transaction, claim: ClaimRow) -> RequestRow | None:
    """Return the claim's idempotency record, or None if the record is gone or now refers to another claim."""
    request: RequestRow | None = tx.one(
        "request_keyed",
        workspace_id=claim.workspace_id,
        agent_id=claim.agent_id,
        target=claim.target,
        idempotency_sha256=claim.idempotency_sha256,
    )
    return request if request is not None and request.claim_id == claim.claim_id else None


def _settled(claim: ClaimRow, state: int, now: int, proof: Proof | None, runtime: Runtime) -> ClaimRow:
    """Return a copy of `claim` with its final `state`, and with the fields of `proof` if given."""
    after = replace(claim, state=state, settled_at=now)
    if proof is None:
        return after
    return replace(
        after,
        event_id=runtime.new_id("evt_"),
        sequence_number=proof.sequence_number,
        consensus_timestamp=proof.consensus_timestamp,
        running_hash=proof.running_hash,
        transaction_id=proof.transaction_id,
        proof_status=proof.status,
    )


def claimed_response(tx: Transaction, task: TaskRow, claim: ClaimRow, brief: Brief) -> Claimed:
    """Build the response to a successful claim, with the lease and the task's content.

    Only the agent that holds the lease may see the task's content, so never build this response before the
    lease is granted. If the task's stored input is corrupt, `title`, `brief` and `input` are left empty.
    """
    details = briefs.stored_details(brief.text)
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
