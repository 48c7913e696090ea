"""Finish task claims that were interrupted, for example by a crash.

A workspace's agent claims a task by appending a message to an ordered log. Recovery reads that log to learn
whether the message arrived and whether it was the first for the task.
"""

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
    """An agent's unfinished attempt to claim a task, with what is needed to find its log message.

    Attributes:
        claim: The stored claim, whose outcome has not been recorded.
        accounts: The sender accounts whose log messages are trusted. If empty, only the store's own.
        is_local: True if the log is in the store's tables, and False if it is on the Hedera network.
    """

    claim: ClaimRow
    accounts: list[str]
    is_local: bool


class RecoveryWork(Struct, frozen=True):
    """Pending recovery work: the interrupted claims, and whether any idempotency records have expired."""

    claims: list[InterruptedClaim]
    has_expired_requests: bool


def recover_claims(request: Nothing, log: OrderedLog = LOCAL) -> Operation[Recovered]:
    """Finish the task claims that were interrupted at least a minute ago.

    If the ordered log shows that a claim won its task, the lease is granted. The agent can retrieve the lease
    by retrying with the same idempotency key. If a claim's message never reached the log, the claim is
    voided, and so are competing claims for the same lease. Claims logged on the Hedera network are skipped
    unless Hedera is configured.

    This operation also deletes expired idempotency records, and checks each `pending` proof (a claim's
    recorded position in the log) against the log.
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
    """Read the log messages that decide whether `claim` was the first claim on its task.

    Reading starts after `claim.after_sequence` and ends with the message sent for `claim`. If that message is
    not in the log, read to the end of the topic.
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
    """Determine the outcome of `claim` from `rows`, the messages read from the ordered log.

    If the message sent for `claim` reached the log, it must be the last of `rows`. The result gives that
    message's position and the id of the claim that won the task.
    """
    message = decode(claim.message.encode())
    if message is None or not rows or not _is_claim_message(claim, rows[-1], trusted):
        return Settle(claim.claim_id, None, None)
    won = winner(rows, trusted, message.task, message.fencing_token)
    return Settle(claim.claim_id, _proof(rows[-1]), None if won is None else won.claim.claim_id)


def _proof(row: TopicMessage) -> Proof:
    """Build a `Proof` that records a claim message's position in the ordered log.

    The proof's status is `pending` until `verify_proofs` has checked it against the log's hash chain.
    """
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
