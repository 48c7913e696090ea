"""HTTP responses: JSON documents, problem documents and empty responses, with their standard headers."""

from __future__ import annotations

from http import HTTPStatus
from typing import Any, Final

import msgspec

from tessera import models
from tessera.api.operations import Row
from tessera.core.errors import RangeNotSatisfiable, RateLimited, TesseraError, Unauthorized, Unavailable
from tessera.core.names import OTHER_BRIEFS
from tessera.server.http.exchange import Exchange, Pairs

OTHER_BRIEFS_LISTED_MAX: Final = 100  # task positions listed in a header; proxies allow only a few KiB
JSON: Final = (b"content-type", b"application/json")
PROBLEM: Final = (b"content-type", b"application/problem+json")
NO_STORE: Final = (b"cache-control", b"no-store")
NOSNIFF: Final = (b"x-content-type-options", b"nosniff")

# The headers of most responses.
PLAIN: Final[Pairs] = [JSON, NO_STORE, NOSNIFF]

_WITHOUT_BODY: Final = (HTTPStatus.NO_CONTENT, HTTPStatus.NOT_MODIFIED)
_encode = msgspec.json.Encoder().encode
# Results that created nothing, and so get status 200.
REPLAYED_RESULTS: Final = (models.EnqueuedBefore, models.KnownJob)


class Response:
    """An HTTP response with a status, headers and a complete body."""

    __slots__ = ("body", "code", "headers", "status")

    def __init__(self, status: int, headers: Pairs, body: bytes = b"", code: str | None = None) -> None:
        self.status = status
        self.headers = headers
        self.body = body
        self.code = code  # the error code, if this is an error response

    async def send(self, extra_headers: Pairs, exchange: Exchange) -> None:
        """Send the response with extra headers. A subclass may stream its body."""
        self.reply(extra_headers, exchange)

    def reply(self, extra_headers: Pairs, exchange: Exchange) -> None:
        """Write the response synchronously, with extra headers."""
        headers = [*self.headers, *extra_headers]
        if self.status not in _WITHOUT_BODY:
            headers.append((b"content-length", b"%d" % len(self.body)))
        exchange.reply(self.status, headers, self.body)


def from_result(row: Row, result: Any) -> Response:
    """Build the response for an operation's result. A claim that found no task becomes a 204."""
    if type(result) is row.response and not isinstance(result, REPLAYED_RESULTS):  # the common case
        return Response(row.status, PLAIN, _encode(result))
    if isinstance(result, models.Empty):
        return Response(HTTPStatus.NO_CONTENT, [NO_STORE, _retry_after(result.retry_after_seconds)])
    status = HTTPStatus.OK if isinstance(result, REPLAYED_RESULTS) else row.status
    headers = PLAIN
    if isinstance(result, models.EnqueuedElsewise):
        headers = [*PLAIN, (OTHER_BRIEFS.encode(), b"0")]
    elif isinstance(result, models.EnqueuedBatchElsewise):
        indexes = ",".join(map(str, result.other_briefs[:OTHER_BRIEFS_LISTED_MAX]))
        headers = [*PLAIN, (OTHER_BRIEFS.encode(), indexes.encode())]
        result = models.EnqueuedBatch(task_ids=result.task_ids)
    return Response(status, headers, _encode(result))


def document(body: bytes) -> Response:
    """Build a 200 response from encoded JSON."""
    return Response(HTTPStatus.OK, PLAIN, body)


def text(media_type: str, body: bytes) -> Response:
    """Build a 200 response with the given media type."""
    return Response(HTTPStatus.OK, [(b"content-type", media_type.encode()), NO_STORE, NOSNIFF], body)


def from_error(error: TesseraError) -> Response:
    """Build an RFC 9457 problem response. Details of internal errors are withheld."""
    if type(error) is TesseraError:
        error = TesseraError()
    headers = [PROBLEM, NO_STORE, NOSNIFF]
    problem = error.problem()
    if isinstance(error, RateLimited | Unavailable):
        headers.append(_retry_after(problem.pop("retry_after_seconds", 1)))
    if isinstance(error, RangeNotSatisfiable):
        headers.append((b"content-range", f"bytes */{problem['size']}".encode()))
    if isinstance(error, Unauthorized):
        headers.append((b"www-authenticate", b"Bearer"))
    allow = problem.pop("allow", None)
    if allow is not None:
        headers.append((b"allow", str(allow).encode()))
    return Response(error.status, headers, _encode(problem), error.code)


def no_content(headers: Pairs) -> Response:
    """Build a 204 response."""
    return Response(HTTPStatus.NO_CONTENT, headers)


def _retry_after(seconds: object) -> tuple[bytes, bytes]:
    return b"retry-after", str(seconds).encode()
