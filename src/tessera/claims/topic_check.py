"""Audit a log of task claims: verify its hash chain and compare it with the stored claims.

A topic is one ordered stream of log messages, or rows. The claims for one lease on a task form a contest,
which the earliest wins. Each check returns a description of the first problem that it finds, or None.
"""

from __future__ import annotations

from base64 import b64encode
from collections.abc import Collection, Sequence
from itertools import pairwise

from msgspec import Struct

from tessera.claims.claim_message import Commitments, LiteClaim
from tessera.claims.models import TopicMessage
from tessera.claims.rows import PlacedClaim
from tessera.claims.rules import CLAIMED, MISSED, Winners, claim_of
from tessera.claims.running_hash import GENESIS, VERSION, entity, nanoseconds, running_hash
from tessera.core.timestamps import rfc3339


class TopicCheck:
    """An audit that compares the append-only log of task claims with the claims in the store.

    For each page of the log, call `rows()` with its entries, then `claims()` with the matching stored claims.
    """

    def __init__(self, topic_id: str, trusted: Collection[str]) -> None:
        self.chain = Chain(topic_id)
        self.winners = Winners()
        self.contested: list[str] = []  # ids of the winning claims in the latest page
        self._trusted = frozenset(trusted)
        self._page: Sequence[TopicMessage] = ()
        self._logged: list[LiteClaim | None] = []

    def rows(self, page: Sequence[TopicMessage]) -> str | None:
        """Verify a page of log messages against the hash chain, and note who claimed each task first.

        Return a description of the first problem, or None.
        """
        broken = self.chain.follow(page)
        if broken is not None:
            return f"row {broken.sequence_number} {broken.reason}"
        self._page = page
        self._logged = [claim_of(row, self._trusted) for row in page]
        self.contested = [
            logged.claim_id
            for row, logged in zip(page, self._logged, strict=True)
            if logged is not None and self.winners.see(row.sequence_number, logged)
        ]
        return None

    def claims(self, claims: Sequence[PlacedClaim]) -> str | None:
        """Compare stored claims with the current page of log entries.

        Return a description of the first problem, or None.
        """
        for first, second in pairwise(claims):
            if first.sequence_number == second.sequence_number:
                return (
                    f"claims {first.claim_id} and {second.claim_id} both refer to row {first.sequence_number}"
                )
        for claim in claims:
            problem = self._check_claim(claim)
            if problem is not None:
                return f"claim {claim.claim_id}: {problem}"
        return None

    def end(self, sequence_number: int, running_hash: bytes | None) -> str | None:
        """Check that no entries are missing from, or were added to, the end of the log of task claims.

        `sequence_number` and `running_hash` describe the expected last entry. Return a description of the
        problem, or None.
        """
        last = self.chain.sequence_number
        if last < sequence_number:
            return f"row {last + 1} is missing: the topic ends at row {sequence_number}"
        if last > sequence_number:
            return f"row {sequence_number + 1} is beyond the topic's recorded end"
        if last and running_hash != self.chain.running_hash:
            return f"row {last} has a running hash that differs from the topic's head"
        return None

    def unknown(self, known: Collection[str]) -> str | None:
        """Check that the store has every claim that won a task. Return the first problem, or None.

        A claim wins if it is the first to request a task. `known` holds the ids of the stored claims. Only
        the log entries from the latest call to `rows()` are checked.
        """
        for claim_id in self.contested:
            if claim_id not in known:
                return f"claim {claim_id} won according to the log, but is not in the store"
        return None

    def _check_claim(self, claim: PlacedClaim) -> str | None:
        number = claim.sequence_number
        index = number - self._page[0].sequence_number
        row = self._page[index]
        logged = self._logged[index]
        if claim.running_hash != b64encode(row.running_hash).decode():
            return f"its proof's running hash differs from row {number}"
        if claim.consensus_timestamp not in (None, row.consensus_timestamp):
            return f"its proof's consensus time differs from row {number}"
        if logged is None:  # the message arrived late or came from an untrusted account
            problem = f"is recorded as won, but row {number} is not a valid claim"
            return problem if claim.state == CLAIMED else None
        expected = self._expected_message(claim)
        if logged != expected:
            return f"its {_first_difference(logged, expected)} differs from row {number}"
        won = self.winners.found[logged.task, logged.fencing_token].claim.claim_id == claim.claim_id
        if claim.state == CLAIMED and not won:
            return f"is recorded as won, but another claim won its contest before row {number}"
        if claim.state == MISSED and won:
            return f"is recorded as missed, but won in row {number}"
        return None

    def _expected_message(self, claim: PlacedClaim) -> LiteClaim:
        """Build the log entry that a stored claim should have, for comparison with the real entry."""
        hashed = Commitments(bytes.fromhex(claim.secret)).of
        return LiteClaim(
            claim.claim_id,
            hashed("workspace", claim.workspace_id),
            hashed("queue", claim.queue_id),
            hashed("role", claim.role_id),
            hashed("task", claim.task_id),
            hashed("agent", claim.agent_id),
            claim.fencing_token,
            claim.lease_seconds,
            hashed("idempotency", claim.idempotency_sha256),
            rfc3339(claim.reserved_at),
        )


def _first_difference(first: LiteClaim, second: LiteClaim) -> str:
    """Return the name of the first field in which two claims differ."""
    fields = LiteClaim.__struct_fields__
    return next(name for name in fields if getattr(first, name) != getattr(second, name))


class Break(Struct, frozen=True):
    """The first row at which a topic's hash chain is invalid.

    `reason` completes a sentence that starts with "row N", for example "is out of order".
    """

    sequence_number: int
    reason: str


class Chain:
    """Verifies that each message in a stream is linked by its hash to the previous message.

    It keeps the sequence number, hash and timestamp of the last valid message.
    """

    __slots__ = ("_topic", "consensus_ns", "running_hash", "sequence_number", "topic_id")

    def __init__(
        self, topic_id: str, sequence_number: int = 0, running_hash: bytes = GENESIS, consensus_ns: int = 0
    ) -> None:
        self.topic_id = topic_id
        self.sequence_number = sequence_number
        self.running_hash = running_hash
        self.consensus_ns = consensus_ns
        self._topic = entity(topic_id)

    def follow(self, rows: Sequence[TopicMessage]) -> Break | None:
        """Verify the next log entries, `rows`. Return a `Break` for the first invalid one, or None."""
        for index, row in enumerate(rows):
            reason = self._step(row)
            if reason is not None:
                if row.sequence_number != self.sequence_number + 1:
                    return self._out_of_order(rows[index : index + 2])
                return Break(row.sequence_number, reason)
        return None

    def _step(self, row: TopicMessage) -> str | None:
        if row.sequence_number != self.sequence_number + 1:
            return "is out of order"
        if row.topic_id != self.topic_id:
            return "belongs to another topic"
        if row.running_hash_version != VERSION:
            return f"has a running hash version other than {VERSION}"
        try:
            payer = entity(row.payer_account_id)
            consensus_ns = nanoseconds(row.consensus_timestamp)
        except ValueError as error:
            return f"is malformed: {error}"
        if consensus_ns <= self.consensus_ns:
            return "is not later than the previous row"
        digest = running_hash(
            self.running_hash, payer, self._topic, consensus_ns, row.sequence_number, row.message
        )
        if digest != row.running_hash:
            return "has a running hash that does not match its content and the previous row"
        self.sequence_number = row.sequence_number
        self.running_hash = digest
        self.consensus_ns = consensus_ns
        return None

    def _out_of_order(self, rows: Sequence[TopicMessage]) -> Break:
        expected = self.sequence_number + 1
        actual = rows[0].sequence_number
        if actual < expected:
            return Break(actual, f"appears where row {expected} was expected")
        if len(rows) > 1 and rows[1].sequence_number == expected:
            return Break(expected, f"is swapped with row {actual}")
        return Break(expected, f"is missing: found row {actual} instead")
