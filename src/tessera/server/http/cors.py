"""CORS headers for the configured origins, which must match exactly.

An allowed origin grants no permissions; requests still need an API key.
"""

from __future__ import annotations

from typing import Final

from tessera.server.http.exchange import Pairs
from tessera.server.http.request_parsing import Headers
from tessera.server.http.responses import Response, no_content

_ALLOWED_HEADERS: Final = (
    b"authorization, content-type, idempotency-key, if-match, if-none-match, if-range, last-event-id, "
    b"mcp-method, mcp-name, mcp-protocol-version, mcp-session-id, range, traceparent, tracestate"
)
_EXPOSED_HEADERS: Final = b"allow, content-range, etag, retry-after, x-created-at, x-request-id, x-version"
_MAX_AGE_SECONDS: Final = b"600"
_VARY: Final = (b"vary", b"Origin")


class Cors:
    """The CORS policy for a list of allowed origins."""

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
