"""A client for a mirror node, the REST API for reading the public Hedera ledger.

This API provides both a message's content and the account that sent it.
"""

from __future__ import annotations

from functools import partial
from typing import Final, TypeVar

import httpx
import msgspec

from tessera.claims.local_log import LOCAL
from tessera.claims.models import TopicMessage
from tessera.claims.ordered_log import AppendResult
from tessera.core.errors import InvalidRequest, Unavailable
from tessera.core.limits import CONTESTS_PER_CLAIM, PAGE_MAX
from tessera.core.network.proxies import proxy_for
from tessera.storage.operations import Operation, Work

MIRROR_PAGE_MAX: Final = 100  # rows per page from a mirror node
SECONDS_MAX: Final = 10.0  # timeout per request
_REASON_CHARS_MAX: Final = 200
Document = TypeVar("Document")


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
            found = self._get(entity, _Entity)
        except _UnknownEntity:
            return ""
        key = found.key or found.submit_key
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
