"""The interface of the ordered log that decides lite claims, whether local or on a public network."""

from __future__ import annotations

import threading
from collections.abc import Callable
from typing import TYPE_CHECKING, Protocol, TypeAlias

from tessera.core.errors import InvalidRequest, Unavailable
from tessera.core.limits import CLAIM_POLL_SECONDS, CLAIM_POLLS_MAX, PAGE_MAX, TOPIC_MESSAGE_BYTES_MAX
from tessera.lite.running_hash import entity
from tessera.storage.operations import Operation, PauseStep

if TYPE_CHECKING:
    from tessera.core.settings import LogSettings
    from tessera.lite.models import Proof, TopicMessage

AppendResult: TypeAlias = "tuple[Proof, list[TopicMessage] | None]"


class OrderedLog(Protocol):
    """A set of append-only topics whose messages every reader sees in the same order.

    The methods that do I/O are generators of steps, to be called with `yield from` inside another operation.
    None of them makes a network call during a transaction.
    """

    @property
    def is_local(self) -> bool:
        """True if the log is kept in the store, where topics are created automatically."""

    @property
    def contests(self) -> int:
        """The number of tasks that one `claim_next` may compete for. Each attempt costs a message."""

    def enter(self, topic_id: str, message: bytes, after: int) -> Operation[AppendResult]:
        """Durably append a claim message, and return its proof and the messages that decide its contest.

        These are the topic's messages after `after`, up to and including the new one. They are None if the
        append succeeded but the log does not show them yet.

        Raises `InvalidRequest` unless the message has 1 to 1,024 bytes. Raises `Unavailable` with `definite`
        false if the outcome is unknown, in which case the message may be in the topic or arrive later.
        """

    def read(self, topic_id: str, after: int = 0, limit: int = PAGE_MAX) -> Operation[list[TopicMessage]]:
        """Return a topic's messages after a sequence number, in order. An unknown topic is empty.

        A public log's mirror can lag by a few seconds.
        """

    def close(self) -> None:
        """Release the log's connections."""

    def make_topic(self) -> Operation[str]:
        """Create a topic for a role and return its id, if this log needs topics to be created."""

    def payer(self) -> Operation[str]:
        """Return the account that pays for appends. A role that lists no accounts trusts only this one."""


class LazyLog:
    """An `OrderedLog` that is opened on first use, because most commands never need it."""

    def __init__(self, open_log: Callable[[], OrderedLog], settings: Callable[[], LogSettings]) -> None:
        self._open_log = open_log
        self._settings = settings
        self._opened: OrderedLog | None = None
        self._lock = threading.Lock()

    @property
    def is_local(self) -> bool:
        """True if the log is kept in the store. Reading this does not open the log."""
        return self._settings().lite_log == "local"

    @property
    def contests(self) -> int:
        """The configured number of tasks that one `claim_next` may compete for."""
        return self._settings().lite_contests

    def enter(self, topic_id: str, message: bytes, after: int) -> Operation[AppendResult]:
        """Append a claim message, and return its proof and the messages that decide its contest."""
        return self._log().enter(topic_id, message, after)

    def read(self, topic_id: str, after: int = 0, limit: int = PAGE_MAX) -> Operation[list[TopicMessage]]:
        """Return a topic's messages after a sequence number."""
        return self._log().read(topic_id, after, limit)

    def make_topic(self) -> Operation[str]:
        """Create a topic for a role and return its id."""
        return self._log().make_topic()

    def payer(self) -> Operation[str]:
        """Return the account that pays for appends."""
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
    """Return the messages after `after`, up to and including `sequence_number`.

    To decide a contest, `after` can be any number that the topic had reached before the contest's first
    message was sent. Raises `Unavailable` if the log does not show all the messages yet.
    """
    rows: list[TopicMessage] = []
    while after < sequence_number:
        page = yield from log.read(topic_id, after, min(PAGE_MAX, sequence_number - after))
        if not page:
            raise Unavailable("the claim message is not in the ordered log yet: try again in a few seconds")
        rows += page
        after = page[-1].sequence_number
    return rows


def wait_for_rows(
    log: OrderedLog, topic_id: str, after: int, sequence_number: int
) -> Operation[list[TopicMessage] | None]:
    """Poll `rows_through` until the log shows all the messages, or return None on timeout."""
    for _ in range(CLAIM_POLLS_MAX):
        try:
            return (yield from rows_through(log, topic_id, after, sequence_number))
        except Unavailable:
            yield PauseStep(CLAIM_POLL_SECONDS)
    return None
