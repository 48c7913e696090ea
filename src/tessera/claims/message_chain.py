"""Check a topic's hash chain, to detect messages that are missing, reordered or changed."""

from __future__ import annotations

from collections.abc import Sequence

from msgspec import Struct

from tessera.claims.models import TopicMessage
from tessera.claims.running_hash import GENESIS, VERSION, entity, nanoseconds, running_hash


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
        found = rows[0].sequence_number
        if found < expected:
            return Break(found, f"appears where row {expected} was expected")
        if len(rows) > 1 and rows[1].sequence_number == expected:
            return Break(expected, f"is swapped with row {found}")
        return Break(expected, f"is missing: found row {found} instead")
