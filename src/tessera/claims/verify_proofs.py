"""Confirm that the task claims in the store also appear in the audit log.

Each claim is stored with the position and hash of its log entry, called its proof. A proof's status is
`pending` until the entry has been read back and checked.
"""

from __future__ import annotations

from base64 import b64decode
from functools import partial

from msgspec import Struct

from tessera.access.grants import Caller, require_admin
from tessera.access.guard import Guarded
from tessera.claims.message_chain import Chain
from tessera.claims.models import TopicMessage
from tessera.claims.ordered_log import OrderedLog
from tessera.claims.rows import PendingProof, VerifiedPlace
from tessera.claims.running_hash import nanoseconds
from tessera.core.errors import Unavailable
from tessera.core.limits import PAGE_MAX
from tessera.core.loggers import get_logger
from tessera.core.models import Nothing
from tessera.core.runtime import Runtime
from tessera.storage.operations import Operation, ReadStep, VerbStep, Work
from tessera.storage.port import Transaction

logger = get_logger("tessera.lite")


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


def verify_proofs(ordered_log: OrderedLog) -> Operation[int]:
    """Check that each unverified task claim appears in `ordered_log` at its recorded position.

    Return how many claims were confirmed. Entries that cannot be read yet are left for the next run. If a
    claim does not match its entry, an error is logged and the claim stays unverified.
    """
    topics: list[str] = yield ReadStep(_TOPICS, Nothing())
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
        pending: PendingProofs = yield ReadStep(_PENDING, ProofsAfter(topic_id, after))
        if not pending.proofs:
            return verified
        chain = _chain(topic_id, pending.start)
        found, is_complete = yield from _check_proofs(chain, pending.proofs, ordered_log)
        if found:
            yield VerbStep(_NOTE, found)
            verified += len(found)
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
    found: list[VerifiedProof] = []
    while (before := chain.sequence_number) < last:
        page = yield from ordered_log.read(chain.topic_id, before, min(PAGE_MAX, last - before))
        if not page:
            return found, False
        broken = yield Work(partial(chain.follow, page))
        for row in page[: chain.sequence_number - before]:
            proof = wanted.get(row.sequence_number)
            if proof is not None and _matches(proof, row):
                found.append(VerifiedProof(proof.claim_id, row.consensus_timestamp))
        if broken is not None:
            logger.error(
                "topic %s is broken: row %d %s", chain.topic_id, broken.sequence_number, broken.reason
            )
            return found, False
    return found, True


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
    runtime.reach("note_verified.read")
    if new:
        tx.save_all("verify_proof", new)
    runtime.reach("note_verified.written")


_TOPICS = Guarded(topics_pending)
_PENDING = Guarded(proofs_pending)
_NOTE = Guarded(note_verified)
