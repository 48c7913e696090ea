"""HTTP responses: JSON documents, problem documents and empty responses, with their standard headers.

A problem document is the JSON form of an error (RFC 9457). A `Row` is an operation's entry in the table of
operations, and a task's `brief` is its input.
"""

from __future__ import annotations

from http import HTTPStatus
from typing import Any, Final

import msgspec
from msgspec import Raw
from msgspec.structs import replace

from tessera import models
from tessera.api.operations import Row
from tessera.core.errors import RangeNotSatisfiable, RateLimited, TesseraError, Unauthorized, Unavailable
from tessera.core.names import LEASE_KEEPERS, OMIT_BRIEF, OTHER_BRIEFS
from tessera.queue.models import Extended, Lease
from tessera.server.http.request import Exchange, Pairs, Request
from tessera.server.http.request_parsing import Headers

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
_EMPTY_BRIEF: Final = Raw(b"{}")

# For CORS.
_ALLOWED_HEADERS: Final = (
    b"authorization, content-type, idempotency-key, if-match, if-none-match, if-range, last-event-id, "
    b"mcp-method, mcp-name, mcp-protocol-version, mcp-session-id, range, traceparent, tracestate"
)
_EXPOSED_HEADERS: Final = b"allow, content-range, etag, retry-after, x-created-at, x-request-id, x-version"
_MAX_AGE_SECONDS: Final = b"600"
_VARY: Final = (b"vary", b"Origin")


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
    # The "Elsewise" results mean that a task id already exists with another input. A header lists which.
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


def as_preferred(request: Request, result: Any) -> Any:
    """Return an operation's result in the form that the `Prefer` header (RFC 7240) asks for.

    A worker uses it to keep the responses to its heartbeats small. Each would otherwise repeat the task's
    input, which can saturate a slow link until the lease expires.
    """
    if request.verb not in LEASE_KEEPERS:
        return result
    preferences = (request.headers.single(b"prefer") or b"").split(b",")
    if OMIT_BRIEF.encode() not in map(bytes.strip, preferences):
        return result
    if isinstance(result, Extended):
        return replace(result, results=[_without_brief(entry) for entry in result.results])
    return _without_brief(result)


def _without_brief(entry: object) -> object:
    return replace(entry, brief=_EMPTY_BRIEF) if isinstance(entry, Lease) else entry


class Cors:
    """The CORS policy for a list of allowed origins, which must match exactly.

    An allowed origin grants no permissions; requests still need an API key.
    """

    def __init__(self, origins: tuple[str, ...]) -> None:
        self._origins = frozenset(origin.encode() for origin in origins)

    def headers(self, headers: Headers) -> Pairs:
        """Return the CORS response headers for a request."""
        if not self._origins:
            return []
        origin = headers.single(b"origin")
        if origin is None or origin not in self._origins:
            return [_VARY]
        return [
            _VARY,
            (b"access-control-allow-origin", origin),
            (b"access-control-expose-headers", _EXPOSED_HEADERS),
        ]

    def preflight(self, allow: str) -> Response:
        """Build the response to OPTIONS: the allowed methods, plus preflight headers if CORS is enabled."""
        methods = allow.encode()
        headers: Pairs = [(b"allow", methods)]
        if self._origins:
            headers += [
                (b"access-control-allow-methods", methods),
                (b"access-control-allow-headers", _ALLOWED_HEADERS),
                (b"access-control-max-age", _MAX_AGE_SECONDS),
            ]
        return no_content(headers)
