"""A client for a mirror node, the REST API for reading the public Hedera ledger.

This API provides both a message's content and the account that sent it.

After a failure, requests back off exponentially. The backoff is kept in the store and shared by all of its
processes, because each command that claims a task is a new process.

A topic is one ordered stream of messages. The functions that return `Operation` are generators. They yield
steps, such as a transaction, and receive each step's result (see `storage/operations.py`).
"""

from __future__ import annotations

import hashlib
import math
import threading
from collections.abc import Callable
from functools import partial
from typing import Final, TypeVar

import httpx
import msgspec
from msgspec import Struct

from tessera.access.grants import Caller
from tessera.claims.local_log import LOCAL
from tessera.claims.models import TopicMessage
from tessera.claims.ordered_log import AppendResult
from tessera.core.errors import InvalidRequest, Unavailable
from tessera.core.limits import CONTESTS_PER_CLAIM, PAGE_MAX, SECOND_US
from tessera.core.loggers import get_logger
from tessera.core.proxies import proxy_for
from tessera.core.retries import retry_after_seconds
from tessera.core.rows import Text
from tessera.core.runtime import Runtime
from tessera.storage.operations import Answer, Operation, ReadStep, VerbStep, Work
from tessera.storage.port import Transaction

MIRROR_PAGE_MAX: Final = 100  # rows per page from a mirror node
SECONDS_MAX: Final = 10.0  # timeout per request
_REASON_CHARS_MAX: Final = 200
Document = TypeVar("Document")
logger = get_logger("tessera.lite")
BACKOFF_SECONDS_MAX: Final = 30
RETRY_AFTER_SECONDS_MAX: Final = 3_600
State = TypeVar("State", bound=msgspec.Struct)


class MirrorError(Unavailable):
    """A request to the mirror node failed.

    Attributes:
        failure: What the mirror did, such as "returned HTTP 503".
        retry_header: The response's `Retry-After` header, or "".
    """

    def __init__(self, failure: str, retry_header: str = "") -> None:
        super().__init__(
            f"the Hedera mirror node {failure}: try again later, or check its URL (TESSERA_LITE_MIRROR)",
            definite=True,
        )
        self.failure = failure
        self.retry_header = retry_header


class _UnknownEntity(MirrorError):
    """The mirror node itself, and not a proxy, responded with 404."""


class _Page(msgspec.Struct, frozen=True):
    messages: list[TopicMessage]


class _PublicKey(msgspec.Struct, frozen=True):
    key: str


class _Entity(msgspec.Struct, frozen=True):
    key: _PublicKey | None = None  # of an account
    submit_key: _PublicKey | None = None  # of a topic


def rows_of(mirror: Mirror, topic_id: str, after: int, limit: int) -> list[TopicMessage]:
    """Read up to `limit` messages of a Hedera topic, starting after the sequence number `after`.

    Reading stops at the first gap in the sequence numbers, so the result never skips a message.
    """
    rows: list[TopicMessage] = []
    while len(rows) < limit:
        page = mirror.messages(topic_id, after, limit - len(rows))
        if not page:
            break
        if page[-1].sequence_number <= after:
            raise MirrorError("returned the same page instead of the next one")
        consecutive = [row for number, row in enumerate(page, after + 1) if row.sequence_number == number]
        rows += consecutive
        after += len(consecutive)
        if len(consecutive) < len(page):
            break
    return rows


class Mirror:
    """A thread-safe client for a mirror node, the REST API for reading the Hedera ledger."""

    def __init__(self, url: str) -> None:
        if not url.startswith(("http://", "https://")):
            raise InvalidRequest("the Hedera mirror node's URL must start with http:// or https://")
        transport = httpx.HTTPTransport(verify=url.startswith("https:"), proxy=proxy_for(url))
        self.url = url.rstrip("/").removesuffix("/api/v1")
        self._client = httpx.Client(base_url=self.url, timeout=SECONDS_MAX, transport=transport)

    def messages(self, topic_id: str, after: int = 0, limit: int = MIRROR_PAGE_MAX) -> list[TopicMessage]:
        """Return one page of a topic's messages after a sequence number. An unknown topic is empty.

        The page may be shorter than `limit` even if more messages follow.
        """
        return self._page(topic_id, limit, sequencenumber=f"gte:{after + 1}")  # a mirror rejects gt:0

    def since(self, topic_id: str, consensus_timestamp: str) -> list[TopicMessage]:
        """Return the messages that Hedera added to a topic at or after `consensus_timestamp`.

        At most `MIRROR_PAGE_MAX + PAGE_MAX` messages are returned.
        """
        first = self._page(topic_id, MIRROR_PAGE_MAX, timestamp=f"gte:{consensus_timestamp}")
        if not first:
            return first
        return first + rows_of(self, topic_id, first[-1].sequence_number, PAGE_MAX)

    def check_topic(self, topic_id: str, after: int) -> None:
        """Raise `MirrorError` unless the mirror serves a topic's messages after a sequence number."""
        self._get(f"topics/{topic_id}/messages", _Page, limit="1", sequencenumber=f"gte:{after + 1}")

    def public_key(self, entity: str) -> str:
        """Return the key that signs for `accounts/ID` or `topics/ID` in hex, or "" if there is none."""
        try:
            document = self._get(entity, _Entity)
        except _UnknownEntity:
            return ""
        key = document.key or document.submit_key
        return "" if key is None else key.key

    def close(self) -> None:
        """Close the HTTP connections."""
        self._client.close()

    def _page(self, topic_id: str, limit: int, **filters: str) -> list[TopicMessage]:
        query = {"limit": str(min(limit, MIRROR_PAGE_MAX)), "order": "asc", **filters}
        try:
            return self._get(f"topics/{topic_id}/messages", _Page, **query).messages
        except _UnknownEntity:
            return []

    def _get(self, path: str, document: type[Document], /, **query: str) -> Document:
        try:
            response = self._client.get(f"/api/v1/{path}", params=query)
        except (httpx.HTTPError, httpx.InvalidURL) as error:
            raise MirrorError(f"could not be reached ({type(error).__name__})") from error
        if response.status_code != httpx.codes.OK:
            raise _error_of(response)
        try:
            return msgspec.json.decode(response.content, type=document)
        except (msgspec.MsgspecError, UnicodeDecodeError) as error:
            raise MirrorError("returned an invalid response") from error


def _error_of(response: httpx.Response) -> MirrorError:
    failure = f"returned HTTP {response.status_code}"
    retry_header = response.headers.get("retry-after", "")
    try:
        reason = response.json()["_status"]["messages"][0]["message"][:_REASON_CHARS_MAX]
    except (ValueError, LookupError, TypeError):
        return MirrorError(failure, retry_header)
    kind = _UnknownEntity if response.status_code == httpx.codes.NOT_FOUND else MirrorError
    return kind(f"{failure} ({reason!r})", retry_header)


class MirrorLog:
    """A read-only client for the log of which agent asked for which task, on the Hedera public ledger.

    Auditors can use it without a Hedera account or private key.
    """

    is_local = False
    contests = CONTESTS_PER_CLAIM

    def __init__(self, url: str, account: str | None) -> None:
        self._mirror = Mirror(url)
        self._account = account

    def is_current(self, topic_id: str, after: int) -> Operation[bool]:
        """Return True, because a read-only log has sent nothing that could be missing."""
        yield from ()
        return True

    def enter(self, topic_id: str, message: bytes, after: int) -> Operation[AppendResult]:
        """Raise `InvalidRequest`, because this log is read-only."""
        yield from ()
        raise InvalidRequest("cannot append messages: a mirror node is read-only")

    def read(self, topic_id: str, after: int = 0, limit: int = PAGE_MAX) -> Operation[list[TopicMessage]]:
        """Return a topic's messages after a sequence number.

        The newest messages may be missing, because Hedera's mirror node (read API) lags by a few seconds.
        """
        return (yield Work(partial(rows_of, self._mirror, topic_id, after, limit), outside=True))

    def make_topic(self) -> Operation[str]:
        """Raise `InvalidRequest`, because this log is read-only."""
        yield from ()
        raise InvalidRequest(
            "cannot create a topic with a read-only Hedera client: set TESSERA_LITE_LOG=hedera, "
            "TESSERA_HEDERA_ACCOUNT and TESSERA_HEDERA_KEY_FILE"
        )

    def payer(self) -> Operation[str]:
        """Return the id of the Hedera account that is expected to have sent the log's messages.

        If the constructor got no `account`, return a placeholder id that is derived from the store's id.
        """
        if self._account is not None:
            return self._account
        return (yield from LOCAL.payer())

    def close(self) -> None:
        """Close the connections to the mirror."""
        self._mirror.close()


class Pause(Struct, frozen=True, order=True):
    """A period without requests to the mirror. A pause of 0 seconds records that the mirror has recovered."""

    start_us: int = 0
    seconds: int = 0
    failure: str = ""

    def seconds_left(self, now_us: int) -> int:
        """Return the rest of the pause, rounded up. Setting the clock back does not prolong it."""
        elapsed = (now_us - self.start_us) / SECOND_US
        return math.ceil(self.seconds - elapsed) if 0 <= elapsed < self.seconds else 0


class MirrorBackoff:
    """Runs requests to one mirror node. After a failure, it repeats the error for a while instead."""

    def __init__(self, url: str, runtime: Runtime) -> None:
        self._name = f"pause {hashlib.sha256(url.encode()).hexdigest()}"  # a URL may contain an API key
        self._now_us = runtime.now_us
        self._lock = threading.Lock()
        self._pause = Pause()

    def call(self, request: Callable[[], Answer]) -> Answer:
        """Return the result of `request()`, or raise `MirrorError` with the time to wait."""
        before = self._pause
        if before.seconds_left(self._now_us()):
            raise self._error(before)
        try:
            result = request()
        except MirrorError as error:
            raise self._error(self._pause_after(error)) from error
        with self._lock:
            if before.seconds and self._pause is before:
                self._pause = Pause(self._now_us())
        return result

    def shared(self, request: Callable[[], Answer]) -> Operation[Answer]:
        """Run `request` as `call` does, but load the pause from the store first, and save any change."""
        stored = (yield from load_state(self._name, Pause)) or Pause()
        with self._lock:
            self._pause = max(self._pause, stored)
        try:
            result: Answer = yield Work(partial(self.call, request), outside=True)
        except MirrorError:
            yield from self._publish(stored)
            raise
        yield from self._publish(stored)
        return result

    def _publish(self, stored: Pause) -> Operation[None]:
        if self._pause != stored:
            yield from save_state(self._name, self._pause)

    def _pause_after(self, error: MirrorError) -> Pause:
        with self._lock:
            now_us = self._now_us()
            requested_seconds = retry_after_seconds(error.retry_header, now_us // SECOND_US) or 0
            # Requests that fail together count as one failure.
            backoff = self._pause.seconds_left(now_us) or min(2 * self._pause.seconds, BACKOFF_SECONDS_MAX)
            self._pause = Pause(
                now_us, max(1, backoff, min(requested_seconds, RETRY_AFTER_SECONDS_MAX)), error.failure
            )
            logger.warning("the Hedera mirror node %s; pausing for %d s", error.failure, self._pause.seconds)
            return self._pause

    def _error(self, pause: Pause) -> MirrorError:
        error = MirrorError(pause.failure)
        error.extra["retry_after_seconds"] = pause.seconds_left(self._now_us())
        return error


def load_state(name: str, kind: type[State]) -> Operation[State | None]:
    """Return the state that was last saved under `name`, or None."""
    row: Text | None = yield ReadStep(_read_state, f"mirror {name}")
    return None if row is None else msgspec.json.decode(row.value, type=kind)


def save_state(name: str, state: msgspec.Struct) -> Operation[None]:
    """Replace the state that is saved under `name`."""
    yield VerbStep(_write_state, (f"mirror {name}", msgspec.json.encode(state).decode()))


def _read_state(tx: Transaction, runtime: Runtime, caller: Caller, name: str) -> Text | None:
    return tx.one("mirror_state", name=name)


def _write_state(tx: Transaction, runtime: Runtime, caller: Caller, entry: tuple[str, str]) -> None:
    name, value = entry
    tx.write("set_meta", name=name, value=value)
