"""The interface of the append-only log that records which agent claimed a task first.

The log is kept either in the store's own tables or on Hedera, a public ledger.

It consists of topics, which are ordered streams of messages. A `Proof` is a message's position and hash in
its topic. The functions that return `Operation` are generators. They yield steps, such as a transaction, and
receive each step's result (see `storage/operations.py`).
"""

from __future__ import annotations

import threading
from collections.abc import Callable
from typing import TYPE_CHECKING, Protocol, TypeAlias

from tessera.claims.running_hash import entity
from tessera.core.errors import InvalidRequest, Unavailable
from tessera.core.limits import CLAIM_POLL_SECONDS, CLAIM_POLLS_MAX, PAGE_MAX, TOPIC_MESSAGE_BYTES_MAX
from tessera.storage.operations import Operation, PauseStep

if TYPE_CHECKING:
    from tessera.claims.models import Proof, TopicMessage
    from tessera.core.settings import LogSettings

AppendResult: TypeAlias = "tuple[Proof, list[TopicMessage] | None]"


class OrderedLog(Protocol):
    """A set of topics: append-only message streams that all readers see in the same order.

    The methods that do I/O are generators. Call them with `yield from` inside another operation. No method
    makes a network call during a transaction.
    """

    @property
    def is_local(self) -> bool:
        """True if this log is kept in the store's own tables, False if on the public Hedera ledger."""

    @property
    def contests(self) -> int:
        """The maximum number of tasks that an agent may compete for in one `claim_next` call."""

    def is_current(self, topic_id: str, after: int) -> Operation[bool]:
        """Return False if a message that this store appended after `after` is known to be unreadable.

        Raises `Unavailable` if the log cannot be read at all. In either case, do not append more.
        """

    def enter(self, topic_id: str, message: bytes, after: int) -> Operation[AppendResult]:
        """Durably append `message` to the stream `topic_id`, and read the stream up to the new message.

        Return `(proof, messages)`. `proof` says where the new message is in the stream. `messages` starts
        after the sequence number `after` and ends with the new message. If the append succeeded but cannot be
        read back yet, `messages` is None.

        Raises `InvalidRequest` unless the message has 1 to 1,024 bytes. Raises `Unavailable` with
        `definite=False` if it is unknown whether the message was appended.
        """

    def read(self, topic_id: str, after: int = 0, limit: int = PAGE_MAX) -> Operation[list[TopicMessage]]:
        """Return a topic's messages after a sequence number, in order. An unknown topic is empty.

        On the Hedera network, a new message can take a few seconds to become readable.
        """

    def close(self) -> None:
        """Release the log's connections."""

    def make_topic(self) -> Operation[str]:
        """Create a topic (an append-only message stream) and return its id.

        Only a writable Hedera log supports this. Other implementations raise `InvalidRequest`.
        """

    def payer(self) -> Operation[str]:
        """Return the account id, such as `0.0.1234`, that appears as the sender of appended messages."""


class LazyLog:
    """An `OrderedLog` that is opened on first use, because most commands never need it."""

    def __init__(self, open_log: Callable[[], OrderedLog], settings: Callable[[], LogSettings]) -> None:
        self._open_log = open_log
        self._settings = settings
        self._opened: OrderedLog | None = None
        self._lock = threading.Lock()

    @property
    def is_local(self) -> bool:
        """True if the log is kept in the store, not on the Hedera ledger. Does not open the log."""
        return self._settings().lite_log == "local"

    @property
    def contests(self) -> int:
        """The number of tasks that one `claim_next` call tries if other agents keep claiming them first."""
        return self._settings().lite_contests

    def is_current(self, topic_id: str, after: int) -> Operation[bool]:
        """Return False if a message that this store appended after `after` is known to be unreadable."""
        return self._log().is_current(topic_id, after)

    def enter(self, topic_id: str, message: bytes, after: int) -> Operation[AppendResult]:
        """Append `message` to the stream `topic_id`, and read the stream up to the new message.

        Return `(proof, messages)`. `proof` says where the new message is in the stream. `messages` starts
        after the sequence number `after` and ends with the new message. If that range cannot be read in full
        yet, `messages` is None.
        """
        return self._log().enter(topic_id, message, after)

    def read(self, topic_id: str, after: int = 0, limit: int = PAGE_MAX) -> Operation[list[TopicMessage]]:
        """Return a topic's messages after a sequence number."""
        return self._log().read(topic_id, after, limit)

    def make_topic(self) -> Operation[str]:
        """Create a topic (an append-only message stream) and return its id."""
        return self._log().make_topic()

    def payer(self) -> Operation[str]:
        """Return the sender id stamped on every entry that this store appends, such as `0.0.1234`."""
        return self._log().payer()

    def close(self) -> None:
        """Close the log if it was opened."""
        if self._opened is not None:
            self._opened.close()

    def _log(self) -> OrderedLog:
        with self._lock:
            if self._opened is None:
                self._opened = self._open_log()
            return self._opened


def check_appendable(topic_id: str, message: bytes) -> None:
    """Raise `InvalidRequest` if the topic id is malformed or the message is empty or too large."""
    try:
        entity(topic_id)
    except ValueError as error:
        raise InvalidRequest(f"topic_id: {error}") from error
    if not 1 <= len(message) <= TOPIC_MESSAGE_BYTES_MAX:
        raise InvalidRequest(f"a log message must have 1 to {TOPIC_MESSAGE_BYTES_MAX:,} bytes")


def rows_through(
    log: OrderedLog, topic_id: str, after: int, sequence_number: int
) -> Operation[list[TopicMessage]]:
    """Return the messages numbered from `after + 1` to `sequence_number`, inclusive.

    Raises `Unavailable` if the log does not show all the messages yet.
    """
    rows: list[TopicMessage] = []
    while after < sequence_number:
        page = yield from log.read(topic_id, after, min(PAGE_MAX, sequence_number - after))
        if not page:
            raise Unavailable(
                "the claim was sent, but its outcome is unknown because it cannot be read back from the "
                "log yet: try again in a few seconds"
            )
        rows += page
        after = page[-1].sequence_number
    return rows


def wait_for_rows(
    log: OrderedLog, topic_id: str, after: int, sequence_number: int
) -> Operation[list[TopicMessage] | None]:
    """Wait until the messages numbered `after + 1` to `sequence_number` can be read.

    Return the messages, or None on timeout.
    """
    for _ in range(CLAIM_POLLS_MAX):
        try:
            return (yield from rows_through(log, topic_id, after, sequence_number))
        except Unavailable:
            yield PauseStep(CLAIM_POLL_SECONDS)
    return None
