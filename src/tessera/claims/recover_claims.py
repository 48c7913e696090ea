"""Finish task claims that were interrupted, for example by a crash, and confirm their proofs.

An agent claims a task by appending a message to a shared log, and the earliest message gets the task.
Recovery reads the log to learn whether an interrupted claim arrived and came first.

Each claim is stored with the position and hash of its log entry, called its proof. A proof's status is
`pending` until the entry has been read back and checked.

A topic is the log of one agent role. To settle a claim is to store its outcome. The functions that return
`Operation` are generators. They yield steps, such as a transaction, and receive each step's result (see
`storage/operations.py`).
"""

from __future__ import annotations

from base64 import b64decode, b64encode
from collections import Counter
from functools import partial
from typing import Final

from msgspec import Struct

from tessera.access.grants import Caller, require_admin
from tessera.access.guard import Guarded
from tessera.claims.claim_message import decode
from tessera.claims.local_log import LOCAL, is_local_topic, log_for
from tessera.claims.models import Proof, Recovered, TopicMessage
from tessera.claims.ordered_log import OrderedLog
from tessera.claims.rows import ClaimRow, PendingProof, RoleRow, VerifiedPlace
from tessera.claims.rules import CLAIMED, MISSED, VOID, winner
from tessera.claims.running_hash import nanoseconds
from tessera.claims.settle_claim import Settle, Settled, settle_claim
from tessera.claims.topic_check import Chain
from tessera.claims.workspaces import decode_names
from tessera.core.errors import Unavailable
from tessera.core.limits import CLAIM_STEPS_SECONDS, PAGE_MAX, SECOND_US
from tessera.core.loggers import get_logger
from tessera.core.models import Nothing
from tessera.core.runtime import Runtime
from tessera.storage.operations import Operation, ReadStep, VerbStep, Work
from tessera.storage.port import Transaction

CLAIMS_PER_RECOVERY_MAX: Final = 100
REQUESTS_PER_SWEEP_MAX: Final = 500
logger = get_logger("tessera.lite")


class InterruptedClaim(Struct, frozen=True):
    """An agent's unfinished attempt to claim a task, with what is needed to look up its outcome.

    Attributes:
        claim: The stored claim, whose outcome has not been recorded.
        accounts: The accounts trusted to write to the claim log. If empty, only Tessera's own.
        is_local: True if the claim log is in the store, and False if it is on the Hedera ledger.
    """

    claim: ClaimRow
    accounts: list[str]
    is_local: bool


class RecoveryWork(Struct, frozen=True):
    """What needs cleaning up: task claims cut off by a crash, and expired idempotency records."""

    claims: list[InterruptedClaim]
    has_expired_requests: bool


def recover_claims(request: Nothing, log: OrderedLog = LOCAL) -> Operation[Recovered]:
    """Resolve task claims that are still unfinished after a minute, for example after a crash.

    Agents claim a task by writing to a shared log. Each unfinished claim is looked up there:

    - If it is the earliest claim on its task, its agent gets the lease. The agent can fetch the
      lease by retrying with the same idempotency key.
    - If it is missing, all claims in progress on that task are cancelled, and agents can try again.
    - If the log cannot be read, or is known to lag, the claim is left for the next run.

    This also deletes expired idempotency records, and checks unverified claims against the log's hashes.
    """
    work: RecoveryWork = yield ReadStep(Guarded(left_behind), request)
    outcomes: Counter[int] = Counter()
    for item in work.claims:
        topic_log = log_for(log, item.is_local)
        if topic_log is None:
            continue
        try:
            trusted = item.accounts or [(yield from topic_log.payer())]
            is_current = yield from topic_log.is_current(item.claim.topic_id, item.claim.after_sequence)
            rows = yield from _read_contest(topic_log, item.claim, trusted)
        except Unavailable:
            continue  # try again in the next recovery run
        settlement = _settlement(item.claim, rows, trusted)
        if settlement.proof is None and not is_current:
            continue
        settled: Settled = yield VerbStep(settle_claim, settlement)
        outcomes[settled.state] += 1
    if work.has_expired_requests:
        yield VerbStep(Guarded(forget_requests), request)
    verified = yield from _verify_proofs(log)
    return Recovered(
        claimed=outcomes[CLAIMED], missed=outcomes[MISSED], void=outcomes[VOID], verified=verified
    )


def left_behind(tx: Transaction, runtime: Runtime, caller: Caller, request: Nothing) -> RecoveryWork:
    """Find what `recover_claims` must clean up: unfinished claims and expired idempotency records."""
    require_admin(caller)
    before = tx.now - CLAIM_STEPS_SECONDS * SECOND_US
    claims: list[ClaimRow] = tx.all("claims_left_behind", before=before, limit=CLAIMS_PER_RECOVERY_MAX)
    return RecoveryWork(
        [_interrupted(tx, claim) for claim in claims], tx.one("request_to_forget", now=tx.now) is not None
    )


def forget_requests(tx: Transaction, runtime: Runtime, caller: Caller, request: Nothing) -> None:
    """Delete a batch of expired idempotency records."""
    require_admin(caller)
    any_expired = tx.one("request_to_forget", now=tx.now) is not None
    runtime.crash_point("forget_requests.read")
    if any_expired:
        tx.write("forget_requests", now=tx.now, limit=REQUESTS_PER_SWEEP_MAX)
    runtime.crash_point("forget_requests.written")


def _interrupted(tx: Transaction, claim: ClaimRow) -> InterruptedClaim:
    role: RoleRow = tx.one("role_named", workspace_id=claim.workspace_id, role_id=claim.role_id)
    is_local = is_local_topic(tx, claim.workspace_id, claim.role_id, claim.topic_id)
    return InterruptedClaim(claim, decode_names(role.accounts), is_local)


def _read_contest(log: OrderedLog, claim: ClaimRow, trusted: list[str]) -> Operation[list[TopicMessage]]:
    """Read `log` up to the entry for `claim`, to see whether another agent claimed the task first.

    Reading starts after `claim.after_sequence`. If `claim` is not in the log, reading continues to the end.
    """
    rows: list[TopicMessage] = []
    after = claim.after_sequence
    while page := (yield from log.read(claim.topic_id, after)):
        for row in page:
            rows.append(row)
            if _is_claim_message(claim, row, trusted):
                return rows
        after = page[-1].sequence_number
    return rows


def _is_claim_message(claim: ClaimRow, row: TopicMessage, trusted: list[str]) -> bool:
    """Return True if the log entry `row` matches `claim` and came from a `trusted` account."""
    return row.payer_account_id in trusted and row.message == claim.message.encode()


def _settlement(claim: ClaimRow, rows: list[TopicMessage], trusted: list[str]) -> Settle:
    """Work out whether `claim` was the first claim on its task, and return the outcome to store.

    The caller reads the shared log until it finds `claim`, and passes the entries as `rows`. If it never
    found `claim`, the claim is treated as never sent.
    """
    message = decode(claim.message.encode())
    if message is None or not rows or not _is_claim_message(claim, rows[-1], trusted):
        return Settle(claim.claim_id, proof=None, winner=None)
    won = winner(rows, trusted, message.task, message.fencing_token)
    return Settle(claim.claim_id, _proof(rows[-1]), None if won is None else won.claim.claim_id)


def _proof(row: TopicMessage) -> Proof:
    """Build a `Proof` from the position and hash of the log entry `row`.

    The proof's status is `pending` until `_verify_proofs` has checked it against the log's hash chain.
    """
    initial_id = None if row.chunk_info is None else row.chunk_info.initial_transaction_id
    return Proof(
        status="pending",
        topic_id=row.topic_id,
        sequence_number=row.sequence_number,
        consensus_timestamp=row.consensus_timestamp,
        running_hash=b64encode(row.running_hash).decode(),
        transaction_id=(
            f"{row.payer_account_id}@{row.consensus_timestamp}"
            if initial_id is None
            else f"{initial_id.account_id}@{initial_id.transaction_valid_start}"
        ),
    )


class PendingProofs(Struct, frozen=True):
    """A page of unverified proofs. A proof is the position and hash of a task claim's log entry.

    `start` is the log entry after which checking resumes, or None to start at the beginning.
    """

    proofs: list[PendingProof]
    start: VerifiedPlace | None


class ProofsAfter(Struct, frozen=True):
    """A request for the unverified proofs in the log `topic_id`, past the sequence number `after`.

    A proof is the stored position and hash of a log entry.
    """

    topic_id: str
    after: int


class VerifiedProof(Struct, frozen=True):
    """The result of confirming that an agent's claim on a task appears in the audit log.

    `consensus_timestamp` is the time of the log entry.
    """

    claim_id: str
    consensus_timestamp: str


def _verify_proofs(ordered_log: OrderedLog) -> Operation[int]:
    """Check that each unverified task claim appears in `ordered_log` at its recorded position.

    Return how many claims were confirmed. Entries that cannot be read yet are left for the next run. If a
    claim does not match its entry, an error is logged and the claim stays unverified.
    """
    topics: list[str] = yield ReadStep(Guarded(topics_pending), Nothing())
    verified = 0
    for topic_id in topics:
        try:
            verified += yield from _verify_topic_proofs(topic_id, ordered_log)
        except Unavailable as error:
            logger.warning("cannot verify the proofs of topic %s yet: %s", topic_id, error.detail)
    return verified


def _verify_topic_proofs(topic_id: str, ordered_log: OrderedLog) -> Operation[int]:
    verified = 0
    after = 0
    while True:
        pending: PendingProofs = yield ReadStep(Guarded(proofs_pending), ProofsAfter(topic_id, after))
        if not pending.proofs:
            return verified
        chain = _chain(topic_id, pending.start)
        matching, is_complete = yield from _check_proofs(chain, pending.proofs, ordered_log)
        if matching:
            yield VerbStep(Guarded(note_verified), matching)
            verified += len(matching)
        if not is_complete:
            return verified
        after = pending.proofs[-1].sequence_number


def _check_proofs(
    chain: Chain, proofs: list[PendingProof], ordered_log: OrderedLog
) -> Operation[tuple[list[VerifiedProof], bool]]:
    """Check `proofs`, the stored positions and hashes of log entries, against `ordered_log`.

    Return `(verified, complete)`. `verified` lists the proofs that match their entries. `complete` is False
    if an entry is not available yet or the hash chain is broken.
    """
    wanted = {proof.sequence_number: proof for proof in proofs}
    last = proofs[-1].sequence_number
    verified: list[VerifiedProof] = []
    while (before := chain.sequence_number) < last:
        page = yield from ordered_log.read(chain.topic_id, before, min(PAGE_MAX, last - before))
        if not page:
            return verified, False
        broken = yield Work(partial(chain.follow, page))
        # `follow` has advanced the chain over the valid rows only.
        for row in page[: chain.sequence_number - before]:
            proof = wanted.get(row.sequence_number)
            if proof is not None and _matches(proof, row):
                verified.append(VerifiedProof(proof.claim_id, row.consensus_timestamp))
        if broken is not None:
            logger.error(
                "topic %s is broken: row %d %s", chain.topic_id, broken.sequence_number, broken.reason
            )
            return verified, False
    return verified, True


def _matches(proof: PendingProof, row: TopicMessage) -> bool:
    """Return True if the log entry `row` has the content, hash and time stored in `proof`.

    Otherwise, log an error and return False.
    """
    matches = (
        row.message == proof.message.encode()
        and row.running_hash == b64decode(proof.running_hash)
        and proof.consensus_timestamp in (None, row.consensus_timestamp)
    )
    if not matches:
        logger.error("claim %s: its proof does not match row %d", proof.claim_id, row.sequence_number)
    return matches


def _chain(topic_id: str, start: VerifiedPlace | None) -> Chain:
    if start is None:
        return Chain(topic_id)
    return Chain(
        topic_id, start.sequence_number, b64decode(start.running_hash), nanoseconds(start.consensus_timestamp)
    )


def topics_pending(tx: Transaction, runtime: Runtime, caller: Caller, request: Nothing) -> list[str]:
    """List the ids of the topics (audit logs) that still need to be compared with the database."""
    require_admin(caller)
    return [row.value for row in tx.all("topics_pending")]


def proofs_pending(tx: Transaction, runtime: Runtime, caller: Caller, request: ProofsAfter) -> PendingProofs:
    """Return the next page of proofs that have not been verified yet.

    When an agent claims a task, an entry is added to an audit log. A proof is the position and hash of that
    entry. The result also includes the last verified entry before the page, to continue the hash chain from.
    """
    require_admin(caller)
    proofs = tx.all("proofs_pending", topic_id=request.topic_id, after=request.after, limit=PAGE_MAX)
    if not proofs:
        return PendingProofs([], None)
    return PendingProofs(
        proofs, tx.one("verified_before", topic_id=request.topic_id, before=proofs[0].sequence_number)
    )


def note_verified(tx: Transaction, runtime: Runtime, caller: Caller, request: list[VerifiedProof]) -> None:
    """Record that the proofs in `request` match the audit log. Skip any that are already verified."""
    require_admin(caller)
    new = [
        proof for proof in request if tx.one("claim_named", claim_id=proof.claim_id).proof_status == "pending"
    ]
    runtime.crash_point("note_verified.read")
    if new:
        tx.save_all("verify_proof", new)
    runtime.crash_point("note_verified.written")
