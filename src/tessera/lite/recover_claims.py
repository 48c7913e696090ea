"""Finish lite claims that were interrupted between steps, based on the contents of the log."""

from __future__ import annotations

from base64 import b64encode
from collections import Counter
from typing import Final

from msgspec import Struct

from tessera.access import grants
from tessera.access.grants import Caller
from tessera.access.guard import Guarded
from tessera.core.errors import Unavailable
from tessera.core.limits import (
    CLAIM_STEPS_SECONDS,
    CLAIMS_PER_RECOVERY_MAX,
    REQUESTS_PER_SWEEP_MAX,
    SECOND_US,
)
from tessera.core.models import Nothing
from tessera.core.runtime import Runtime
from tessera.lite.claim_message import decode
from tessera.lite.eligibility import CLAIM_STATES
from tessera.lite.local_log import LOCAL
from tessera.lite.models import Proof, Recovered, TopicMessage
from tessera.lite.ordered_log import OrderedLog
from tessera.lite.rows import ClaimRow, RoleRow
from tessera.lite.settle_claim import Settle, Settled, settle_claim
from tessera.lite.topic_location import is_local_topic, log_for
from tessera.lite.verify_proofs import verify_proofs
from tessera.lite.winner import winner
from tessera.lite.workspace_views import names
from tessera.storage.operations import Operation, ReadStep, VerbStep
from tessera.storage.port import Transaction


class InterruptedClaim(Struct, frozen=True):
    """A claim that was interrupted between steps.

    `accounts` lists the trusted accounts. Messages from any other account are ignored. `is_local` is True if
    the claim's topic is in the local log.
    """

    claim: ClaimRow
    accounts: list[str]
    is_local: bool


class RecoveryWork(Struct, frozen=True):
    """Pending recovery work: the interrupted claims, and whether any idempotency records have expired."""

    claims: list[InterruptedClaim]
    has_expired_requests: bool


def recover_claims(request: Nothing, log: OrderedLog = LOCAL) -> Operation[Recovered]:
    """Finish claims that were interrupted at least a minute ago, and verify pending proofs.

    If the log shows that a claim won its task, the lease is granted. The agent can retrieve the lease by
    retrying with the same idempotency key. If a claim's message never reached the log, the claim is voided,
    and so are competing claims for the same lease. Claims on a network that is not configured are skipped.
    Expired idempotency records are deleted.
    """
    work: RecoveryWork = yield ReadStep(_FIND_WORK, request)
    outcomes: Counter[int] = Counter()
    for item in work.claims:
        topic_log = log_for(log, item.is_local)
        if topic_log is None:
            continue
        try:
            trusted = item.accounts or [(yield from topic_log.payer())]
            rows = yield from _read_contest(topic_log, item.claim, trusted)
        except Unavailable:
            continue  # try again in the next recovery run
        settled: Settled = yield VerbStep(settle_claim, _settlement(item.claim, rows, trusted))
        outcomes[settled.state] += 1
    if work.has_expired_requests:
        yield VerbStep(_FORGET, request)
    verified = yield from verify_proofs(log)
    counted = {name: outcomes[number] for number, name in enumerate(CLAIM_STATES) if number}
    return Recovered(**counted, verified=verified)


def left_behind(tx: Transaction, runtime: Runtime, caller: Caller, request: Nothing) -> RecoveryWork:
    """Find interrupted claims, and check for expired idempotency records."""
    grants.require_admin(caller)
    before = tx.now - CLAIM_STEPS_SECONDS * SECOND_US
    claims: list[ClaimRow] = tx.all("claims_left_behind", before=before, limit=CLAIMS_PER_RECOVERY_MAX)
    return RecoveryWork(
        [_interrupted(tx, claim) for claim in claims], tx.one("request_to_forget", now=tx.now) is not None
    )


def forget_requests(tx: Transaction, runtime: Runtime, caller: Caller, request: Nothing) -> None:
    """Delete a batch of expired idempotency records."""
    grants.require_admin(caller)
    any_expired = tx.one("request_to_forget", now=tx.now) is not None
    runtime.reach("forget_requests.read")
    if any_expired:
        tx.write("forget_requests", now=tx.now, limit=REQUESTS_PER_SWEEP_MAX)
    runtime.reach("forget_requests.written")


def _interrupted(tx: Transaction, claim: ClaimRow) -> InterruptedClaim:
    role: RoleRow = tx.one("role_named", workspace_id=claim.workspace_id, role_id=claim.role_id)
    is_local = is_local_topic(tx, claim.workspace_id, claim.role_id, claim.topic_id)
    return InterruptedClaim(claim, names(role.accounts), is_local)


def _read_contest(log: OrderedLog, claim: ClaimRow, trusted: list[str]) -> Operation[list[TopicMessage]]:
    """Read the messages that may compete with a claim, up to and including the claim's own message.

    If the claim's message is not in the log, read to the end of the topic.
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
    """Return True if `row` holds the message that was sent for this claim.

    An identical message from an untrusted account does not count.
    """
    return row.payer_account_id in trusted and row.message == claim.message.encode()


def _settlement(claim: ClaimRow, rows: list[TopicMessage], trusted: list[str]) -> Settle:
    """Determine from the log whether a claim's message arrived, and which claim won the task.

    If the claim's message arrived, it must be the last of `rows`.
    """
    message = decode(claim.message.encode())
    if message is None or not rows or not _is_claim_message(claim, rows[-1], trusted):
        return Settle(claim.claim_id, None, None)
    won = winner(rows, trusted, message.task, message.fencing_token)
    return Settle(claim.claim_id, _proof(rows[-1]), None if won is None else won.claim.claim_id)


def _proof(row: TopicMessage) -> Proof:
    """Build a pending proof from a message. `verify_proofs` checks the proof's running hash later."""
    first = None if row.chunk_info is None else row.chunk_info.initial_transaction_id
    return Proof(
        status="pending",
        topic_id=row.topic_id,
        sequence_number=row.sequence_number,
        consensus_timestamp=row.consensus_timestamp,
        running_hash=b64encode(row.running_hash).decode(),
        transaction_id=(
            f"{row.payer_account_id}@{row.consensus_timestamp}"
            if first is None
            else f"{first.account_id}@{first.transaction_valid_start}"
        ),
    )


_FIND_WORK: Final = Guarded(left_behind)
_FORGET: Final = Guarded(forget_requests)
