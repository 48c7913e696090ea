"""HTTP through httpx, which is used for async clients, proxies and TLS."""

from __future__ import annotations

from typing import Final

import httpx

from tessera.client.http_messages import (
    CONNECT_SECONDS,
    IDLE_SECONDS,
    READ_SECONDS,
    Received,
    Sent,
    Wire,
    connect_error,
    no_response_error,
)
from tessera.core.errors import InvalidRequest, TesseraError, Unavailable

CONNECTIONS_MAX: Final = 1_000  # each long-polling claim holds one

# These errors guarantee that no part of the request was sent.
_BEFORE_SENDING: Final = (httpx.ConnectError, httpx.ConnectTimeout, httpx.PoolTimeout)

LIMITS: Final = httpx.Limits(
    max_connections=CONNECTIONS_MAX, max_keepalive_connections=CONNECTIONS_MAX, keepalive_expiry=IDLE_SECONDS
)


def timeout(sent: Sent) -> httpx.Timeout:
    """Return the connect and read timeouts for a request."""
    return httpx.Timeout(READ_SECONDS + sent.waits_seconds, connect=CONNECT_SECONDS)


def url_of(wire: Wire, sent: Sent) -> httpx.URL:
    """Return the full URL of a request."""
    url = httpx.URL(wire.url + sent.path)
    return url.copy_merge_params(sent.query) if sent.query else url


def failure(error: Exception, url: str) -> TesseraError:
    """Convert an httpx exception to a `TesseraError`.

    httpx's own message is omitted because it may contain sensitive details. The service URL is safe to
    include: the caller provided it, and it contains no API key.
    """
    if isinstance(error, httpx.InvalidURL | httpx.UnsupportedProtocol):
        return InvalidRequest("the service URL is not valid")
    if "CERTIFICATE_VERIFY_FAILED" in str(error):
        return Unavailable(
            "the service's certificate is not trusted; set SSL_CERT_FILE to a CA certificate that signed it",
            definite=True,
        )
    if isinstance(error, _BEFORE_SENDING):
        return connect_error(url, type(error).__name__)
    return no_response_error(type(error).__name__)


class HttpxHttp:
    """A thread-safe httpx connection pool for one service."""

    def __init__(self, wire: Wire, proxy: str | None) -> None:
        self._wire = wire
        self._http = httpx.Client(
            transport=httpx.HTTPTransport(verify=wire.is_tls, limits=LIMITS, proxy=proxy),
            follow_redirects=False,
        )

    @property
    def is_closed(self) -> bool:
        """True if the pool has been closed."""
        return self._http.is_closed

    def exchange(self, sent: Sent) -> Received:
        """Send a request and return the response. Raise `TesseraError` if no response arrives."""
        try:
            response = self._http.request(
                sent.method,
                url_of(self._wire, sent),
                headers=sent.headers,
                content=sent.content,
                timeout=timeout(sent),
            )
        except (httpx.HTTPError, httpx.InvalidURL) as error:
            raise failure(error, self._wire.url) from error
        return Received(response.status_code, response.headers, response.content)

    def close(self) -> None:
        """Close the connections."""
        self._http.close()
