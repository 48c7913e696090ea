"""An ordered log on the public Hedera ledger, read through a mirror node (Hedera's read API).

A signed message has a fixed transaction id, and Hedera accepts each id at most once. Retries therefore reuse
the signed message, and cannot create duplicates. When Hedera accepts a message, it returns the sequence
number. The timestamp becomes available from the mirror node a few seconds later.

Every message costs a fee, and is useless unless it can be read back. `is_current` therefore tests the mirror
before a claim, and `enter` records in the store any sent message that the mirror has not shown yet
(the "owed" message).

Retries happen here, not in Hedera's SDK. Avoid passing on the SDK's error messages, because they can contain
private keys.

A topic is one ordered stream of messages, and a `Proof` is a message's position and hash in it. The functions
that return `Operation` are generators. They yield steps, such as a transaction, and receive each step's
result (see `storage/operations.py`).
"""

from __future__ import annotations

from base64 import b64decode, b64encode
from collections.abc import Iterator
from contextlib import suppress
from functools import partial
from typing import Final

from tessera.claims import hedera_mirror
from tessera.claims.hedera_mirror import Mirror, MirrorBackoff, MirrorError, rows_of
from tessera.claims.hedera_network import Network, Placed, SendOutcome, Signed, rejection
from tessera.claims.models import Proof, TopicMessage
from tessera.claims.ordered_log import AppendResult, check_appendable
from tessera.core.errors import TesseraError, Unavailable
from tessera.core.limits import CONTESTS_PER_CLAIM, PAGE_MAX, SECOND_US
from tessera.core.loggers import get_logger
from tessera.core.runtime import Runtime
from tessera.storage.operations import Operation, PauseStep, Work

# Timeout for the network to accept a message, and again for the mirror to show it.
APPEND_SECONDS_MAX: Final = 8
MIRROR_POLL_SECONDS: Final = 0.5  # interval for polling the mirror node for a message

log = get_logger("tessera.lite")
READ_BACK_DELAYS_SECONDS: Final = (1, 2, 3, 4)
_OTHER_NETWORK: Final = (
    "a task claim was written to the Hedera ledger, but reading it back returned different data: check that "
    "TESSERA_LITE_MIRROR and TESSERA_HEDERA_NETWORK refer to the same network"
)


class _Contradicted(Unavailable):
    """The mirror node has another message at the position that Hedera reported."""

    def __init__(self, placed: Placed) -> None:
        super().__init__(_OTHER_NETWORK)
        self.placed = placed


class HederaLog:
    """A log on the public Hedera ledger that records which agent claimed each task first.

    All network calls run outside the store's transactions.
    """

    is_local = False
    contests = CONTESTS_PER_CLAIM

    def __init__(self, network: Network, mirror: Mirror, runtime: Runtime) -> None:
        self._network = network
        self._mirror = mirror
        self._backoff = MirrorBackoff(mirror.url, runtime)
        self._runtime = runtime

    def is_current(self, topic_id: str, after: int) -> Operation[bool]:
        """Return False if the mirror node still lacks a message that an earlier claim could not read back.

        Raises `Unavailable` if the mirror fails, or shows another network's messages.
        """
        owed = yield from hedera_mirror.load_state(f"owes {topic_id}", Placed)
        return (yield from self._backoff.shared(partial(self._is_current, topic_id, after, owed)))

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
        try:
            proof = yield from self.append(topic_id, message)
        except _Contradicted as error:
            yield from _record_owed(topic_id, error.placed)
            raise
        placed = Placed(proof.sequence_number, b64decode(proof.running_hash))
        try:
            return proof, (yield from self._read_back(topic_id, after, placed))
        except Unavailable as error:  # no longer definite, because the message was appended
            raise Unavailable(
                f"the claim was sent, so keep its idempotency key, but {error.detail}",
                retry_after_seconds=error.retry_after or 1,
            ) from error

    def read(self, topic_id: str, after: int = 0, limit: int = PAGE_MAX) -> Operation[list[TopicMessage]]:
        """Return a topic's messages after a sequence number.

        The newest messages may be missing, because Hedera's mirror node (read API) lags by a few seconds.
        """
        request = partial(rows_of, self._mirror, topic_id, after, limit)
        return (yield Work(partial(self._backoff.call, request), outside=True))

    def payer(self) -> Operation[str]:
        """Return the id of the Hedera account that sends this store's messages and pays their fees."""
        yield from ()  # makes this a generator, as `OrderedLog` requires
        return self._network.account

    def make_topic(self) -> Operation[str]:
        """Create a Hedera topic and return its id. Writing to it requires the configured submit key."""
        yield Work(self._try_to_identify_keys, outside=True)
        return (yield Work(self._network.create_topic, outside=True))

    def close(self) -> None:
        """Close all connections to Hedera."""
        self._network.close()
        self._mirror.close()

    def _is_current(self, topic_id: str, after: int, owed: Placed | None) -> bool:
        self._mirror.check_topic(topic_id, after)
        self._network.identify_keys(self._mirror.public_key, topic_id)
        if owed is None or owed.sequence_number <= after:
            return True
        rows = self._rows_through(topic_id, after, owed)
        if rows and rows[-1].running_hash != owed.running_hash:
            raise Unavailable(_OTHER_NETWORK, definite=True)
        return rows is not None

    def _read_back(self, topic_id: str, after: int, placed: Placed) -> Operation[list[TopicMessage] | None]:
        """Return the messages up to a new one, or None if the mirror lags. Raise its error if it fails."""
        request = partial(self._rows_through, topic_id, after, placed)
        for attempt, seconds in enumerate(READ_BACK_DELAYS_SECONDS):
            with suppress(MirrorError):
                if rows := (yield from self._backoff.shared(request)):
                    return rows
            if attempt == 0:
                yield from _record_owed(topic_id, placed)
            yield PauseStep(seconds)
        return (yield from self._backoff.shared(request))

    def _rows_through(self, topic_id: str, after: int, last: Placed) -> list[TopicMessage] | None:
        count = last.sequence_number - after
        rows = rows_of(self._mirror, topic_id, after, count)
        return rows[:count] if len(rows) >= count else None

    def _try_to_identify_keys(self, topic_id: str | None = None) -> None:
        with suppress(MirrorError):  # sending does not need the mirror, and Hedera rejects a wrong key
            self._backoff.call(partial(self._network.identify_keys, self._mirror.public_key, topic_id))

    def _append(self, topic_id: str, message: bytes) -> Proof:
        self._try_to_identify_keys(topic_id)
        signed = self._network.sign(topic_id, message)
        placed = self._send(signed)
        row = self._find_on_mirror(topic_id, message, signed, placed)
        if row is not None:
            return _proof(topic_id, signed, row.sequence_number, row.running_hash, row.consensus_timestamp)
        if placed is not None:
            return _proof(topic_id, signed, placed.sequence_number, placed.running_hash, stamp=None)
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
                raise rejection("the claim message", status)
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
        if placed is not None:
            request = partial(self._mirror.messages, topic_id, placed.sequence_number - 1, 1)
        else:
            request = partial(self._mirror.since, topic_id, signed.valid_start)
        for _ in self._attempts():
            try:
                rows = self._backoff.call(request)
            except MirrorError:
                continue
            for row in rows:
                if row.message == message and row.payer_account_id == self._network.account:
                    if placed is None or row.running_hash == placed.running_hash:
                        return row
                    log.error("topic %s: node and mirror disagree on row %d", topic_id, row.sequence_number)
                elif placed is not None and row.sequence_number == placed.sequence_number:
                    raise _Contradicted(placed)
        return None

    def _attempts(self) -> Iterator[None]:
        """Pace a retry loop: yield immediately, then at intervals until `APPEND_SECONDS_MAX` is up."""
        until_us = self._runtime.elapsed_us() + APPEND_SECONDS_MAX * SECOND_US
        yield
        while self._runtime.elapsed_us() < until_us:
            self._runtime.sleep(MIRROR_POLL_SECONDS)
            yield


def _record_owed(topic_id: str, placed: Placed) -> Operation[None]:
    """Record a message that the mirror must show before any process sends another to its topic."""
    try:
        yield from hedera_mirror.save_state(f"owes {topic_id}", placed)
    except TesseraError as error:  # the caller would mistake it for a failure to append
        log.warning("could not record that the mirror node lacks a message: %s", error.detail)


def _proof(topic_id: str, signed: Signed, number: int, running_hash: bytes, stamp: str | None) -> Proof:
    return Proof(
        status="pending",
        topic_id=topic_id,
        sequence_number=number,
        consensus_timestamp=stamp,
        running_hash=b64encode(running_hash).decode(),
        transaction_id=signed.transaction_id,
    )
