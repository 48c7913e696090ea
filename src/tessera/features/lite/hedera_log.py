"""An ordered log on the public Hedera ledger, read through a mirror node (Hedera's read API).

A signed message has a fixed transaction id, and Hedera accepts each id at most once. Retries therefore reuse
the signed message, and cannot create duplicates. When Hedera accepts a message, it returns the sequence
number. The timestamp becomes available from the mirror node a few seconds later.

Retries happen here, not in Hedera's SDK. Avoid passing on the SDK's error messages, because they can contain
private keys.
"""

from __future__ import annotations

import logging
from base64 import b64encode
from collections.abc import Iterator
from functools import partial

from tessera.core.errors import TesseraError, Unavailable
from tessera.core.limits import (
    APPEND_SECONDS_MAX,
    CONTESTS_PER_CLAIM,
    MIRROR_POLL_SECONDS,
    PAGE_MAX,
    SECOND_US,
)
from tessera.core.runtime import Runtime
from tessera.features.lite.hedera_mirror import Mirror, rows_of
from tessera.features.lite.hedera_network import Network, Placed, SendOutcome, Signed
from tessera.features.lite.models import Proof, TopicMessage
from tessera.features.lite.ordered_log import AppendResult, check_appendable, wait_for_rows
from tessera.storage.operations import Operation, Work

log = logging.getLogger("tessera.lite")


class HederaLog:
    """A log on the public Hedera ledger that records which agent claimed each task first.

    All network calls run outside the store's transactions.
    """

    is_local = False
    contests = CONTESTS_PER_CLAIM

    def __init__(self, network: Network, mirror: Mirror, runtime: Runtime) -> None:
        self._network = network
        self._mirror = mirror
        self._runtime = runtime

    def append(self, topic_id: str, message: bytes) -> Operation[Proof]:
        """Append a message to a Hedera topic, and return an unverified `Proof` of its position.

        The proof's `consensus_timestamp` is None if Hedera's mirror node (read API) does not have the message
        yet.

        Raises `Unavailable` on failure. If the error's `definite` flag is true, the message was not appended.
        Otherwise the message may be in the topic or may arrive later.
        """
        check_appendable(topic_id, message)
        return (yield Work(partial(self._append, topic_id, message), outside=True))

    def enter(self, topic_id: str, message: bytes, after: int) -> Operation[AppendResult]:
        """Append a claim message to a Hedera topic, and wait until the message can be read back.

        Return `(proof, messages)`. `proof` says where the new message is in the topic. `messages` starts
        after the sequence number `after` and ends with the new message. On timeout, `messages` is None.
        """
        proof = yield from self.append(topic_id, message)
        return proof, (yield from wait_for_rows(self, topic_id, after, proof.sequence_number))

    def read(self, topic_id: str, after: int = 0, limit: int = PAGE_MAX) -> Operation[list[TopicMessage]]:
        """Return a topic's messages after a sequence number.

        The newest messages may be missing, because Hedera's mirror node (read API) lags by a few seconds.
        """
        return (yield Work(partial(rows_of, self._mirror, topic_id, after, limit), outside=True))

    def payer(self) -> Operation[str]:
        """Return the id of the Hedera account that sends this store's messages and pays their fees."""
        yield from ()
        return self._network.account

    def make_topic(self) -> Operation[str]:
        """Create a Hedera topic and return its id. Writing to it requires the configured submit key."""
        return (yield Work(self._network.create_topic, outside=True))

    def close(self) -> None:
        """Close all connections to Hedera."""
        self._network.close()
        self._mirror.close()

    def _append(self, topic_id: str, message: bytes) -> Proof:
        signed = self._network.sign(topic_id, message)
        placed = self._send(signed)
        row = self._find_on_mirror(topic_id, message, signed, placed)
        if row is not None:
            return _proof(topic_id, signed, row.sequence_number, row.running_hash, row.consensus_timestamp)
        if placed is not None:
            return _proof(topic_id, signed, placed.sequence_number, placed.running_hash, None)
        raise Unavailable(
            "Hedera did not confirm whether it accepted the claim: retry with the same idempotency key"
        )

    def _send(self, signed: Signed) -> Placed | None:
        """Send a message to Hedera, with retries, and return its position in the topic.

        Return None if the outcome is unknown. Raises `Unavailable` if the message was definitely not
        accepted.
        """
        uncertain = False
        for attempt, _ in enumerate(self._attempts()):
            outcome, status = self._network.submit(signed, attempt)
            if outcome is SendOutcome.REJECTED:
                if uncertain:  # this may be a rejected duplicate of an earlier attempt that was accepted
                    return self._network.placed(signed)
                raise Unavailable(f"the Hedera network rejected the claim message: {status}", definite=True)
            if outcome is SendOutcome.ACCEPTED:
                return self._network.placed(signed)
            if outcome is SendOutcome.UNKNOWN:
                log.warning("no response to a claim message (%s): resending", status)
                uncertain = True
        if uncertain:
            return self._network.placed(signed)
        raise Unavailable("the Hedera network is not accepting messages: try again later", definite=True)

    def _find_on_mirror(
        self, topic_id: str, message: bytes, signed: Signed, placed: Placed | None
    ) -> TopicMessage | None:
        """Poll Hedera's mirror node (read API) until a sent message appears, and return the message.

        `signed` is the transaction that carried the message. `placed` is the message's position, if known.
        Return None on timeout.
        """
        for _ in self._attempts():
            try:
                if placed is not None:
                    rows = self._mirror.messages(topic_id, placed.sequence_number - 1, 1)
                else:
                    rows = self._mirror.since(topic_id, signed.valid_start)
            except TesseraError as error:
                log.warning("could not look up a claim message: %s", error.detail)
                continue
            for row in rows:
                if row.message == message and row.payer_account_id == self._network.account:
                    if placed is None or row.running_hash == placed.running_hash:
                        return row
                    log.error("topic %s: node and mirror disagree on row %d", topic_id, row.sequence_number)
                elif placed is not None and row.sequence_number == placed.sequence_number:
                    raise Unavailable(
                        "the task claim was written to the Hedera ledger, but reading it back returned "
                        "different data: check that TESSERA_LITE_MIRROR and TESSERA_HEDERA_NETWORK refer to "
                        "the same network"
                    )
        return None

    def _attempts(self) -> Iterator[None]:
        """Pace a retry loop: yield immediately, then at intervals until `APPEND_SECONDS_MAX` is up."""
        until_us = self._runtime.elapsed_us() + APPEND_SECONDS_MAX * SECOND_US
        yield
        while self._runtime.elapsed_us() < until_us:
            self._runtime.sleep(MIRROR_POLL_SECONDS)
            yield


def _proof(topic_id: str, signed: Signed, number: int, running_hash: bytes, stamp: str | None) -> Proof:
    return Proof(
        status="pending",
        topic_id=topic_id,
        sequence_number=number,
        consensus_timestamp=stamp,
        running_hash=b64encode(running_hash).decode(),
        transaction_id=signed.transaction_id,
    )
