"""Requests by httpx: on an event loop, through a proxy or under TLS. And what is made of it when no answer
comes.
"""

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
    never_reached,
    no_answer,
)
from tessera.core.errors import InvalidRequest, TesseraError, Unavailable

CONNECTIONS_MAX: Final = 1_000  # waiting claims hold one each

# Nothing of the request has left this machine when one of these is raised.
_BEFORE_SENDING: Final = (httpx.ConnectError, httpx.ConnectTimeout, httpx.PoolTimeout)

LIMITS: Final = httpx.Limits(
    max_connections=CONNECTIONS_MAX, max_keepalive_connections=CONNECTIONS_MAX, keepalive_expiry=IDLE_SECONDS
)


def timeout(sent: Sent) -> httpx.Timeout:
    """How long each part of a request may take."""
    return httpx.Timeout(READ_SECONDS + sent.waits_seconds, connect=CONNECT_SECONDS)


def url_of(wire: Wire, sent: Sent) -> httpx.URL:
    """The whole address of a request."""
    url = httpx.URL(wire.url + sent.path)
    return url.copy_merge_params(sent.query) if sent.query else url


def failure(error: Exception, url: str) -> TesseraError:
    """The refusal that stands for an answer that did not come. Of addresses it names only the service's URL,
    which its caller gave and which holds no key: what else httpx says may be nobody's to tell.
    """
    if isinstance(error, httpx.InvalidURL | httpx.UnsupportedProtocol):
        return InvalidRequest("the service's URL cannot be used")
    if "CERTIFICATE_VERIFY_FAILED" in str(error):
        return Unavailable(
            "the service's certificate is not trusted; SSL_CERT_FILE can name one", definite=True
        )
    if isinstance(error, _BEFORE_SENDING):
        return never_reached(url, type(error).__name__)
    return no_answer(type(error).__name__)


class HttpxHttp:
    """Connections to one service, for threads."""

    def __init__(self, wire: Wire, proxy: str | None) -> None:
        self._wire = wire
        self._http = httpx.Client(
            transport=httpx.HTTPTransport(verify=wire.is_tls, limits=LIMITS, proxy=proxy),
            follow_redirects=False,
        )

    @property
    def is_closed(self) -> bool:
        """Whether it sends no more."""
        return self._http.is_closed

    def exchange(self, sent: Sent) -> Received:
        """Send a request and return what came back. Raises the refusal that stands for no answer."""
        try:
            got = self._http.request(
                sent.method,
                url_of(self._wire, sent),
                headers=sent.headers,
                content=sent.content,
                timeout=timeout(sent),
            )
        except (httpx.HTTPError, httpx.InvalidURL) as error:
            raise failure(error, self._wire.url) from error
        return Received(got.status_code, got.headers, got.content)

    def close(self) -> None:
        """Close the connections."""
        self._http.close()
