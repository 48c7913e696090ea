"""HTTP through httpx, which is used for proxies and for URLs that need encoding.

httpx's own connection pool is slow under load: its work per request is quadratic in the number of
connections, and waiting requests all compete for the same idle connection. This module therefore keeps its
own pool of httpx transports, with one connection each.

Why: docs/decisions/clients-and-workers.md#http-without-a-library
"""

from __future__ import annotations

from typing import Final, Generic, TypeVar

import httpx

from tessera.client.connections import IdleConnections, tls_context
from tessera.client.http_messages import (
    CONNECT_SECONDS,
    READ_SECONDS,
    Received,
    Sent,
    Wire,
    connect_error,
    no_response_error,
)
from tessera.core.errors import InvalidRequest, TesseraError
from tessera.core.runtime import Runtime

# httpx does not wrap all TLS errors, nor the errors of the IDNA codec.
_FAILURES: Final = (httpx.HTTPError, httpx.InvalidURL, OSError, UnicodeError)
# These errors guarantee that no part of the request was sent. `ProxyError` is a refused tunnel.
_BEFORE_SENDING: Final = (httpx.ConnectError, httpx.ConnectTimeout, httpx.ProxyError)

Transport = TypeVar("Transport", httpx.HTTPTransport, httpx.AsyncHTTPTransport)


class _TransportPool(Generic[Transport]):
    """httpx transports to one service, with one connection each."""

    def __init__(self, wire: Wire, proxy: str | None, runtime: Runtime) -> None:
        self._url = wire.url
        self._proxy = proxy
        self._tls = tls_context() if wire.is_tls else httpx.create_ssl_context(verify=False)
        self._idle: IdleConnections[Transport] = IdleConnections(runtime)
        self.is_closed = False

    def _request(self, sent: Sent) -> httpx.Request:
        timeout = httpx.Timeout(READ_SECONDS + sent.waits_seconds, connect=CONNECT_SECONDS)
        return httpx.Request(
            sent.method,
            self._url + sent.target,
            headers={"Accept": "*/*", "Connection": "keep-alive", **sent.headers},
            content=sent.content,
            extensions={"timeout": timeout.as_dict()},
        )

    def _failure(self, error: Exception) -> TesseraError:
        """Convert an httpx exception. Its message is omitted because it may contain sensitive details."""
        if isinstance(error, httpx.InvalidURL | httpx.UnsupportedProtocol | UnicodeError):
            return InvalidRequest("the service URL is not valid")
        if isinstance(error, _BEFORE_SENDING):
            return connect_error(self._url, type(error).__name__, error)
        return no_response_error(type(error).__name__)


class HttpxHttp(_TransportPool[httpx.HTTPTransport]):
    """A thread-safe pool of httpx connections to one service."""

    def exchange(self, sent: Sent) -> Received:
        """Send a request and return the response. Raise `TesseraError` if no response arrives."""
        while expired := self._idle.pop_expired():
            expired.close()
        transport = self._idle.pop() or httpx.HTTPTransport(verify=self._tls, proxy=self._proxy)
        try:
            response = transport.handle_request(self._request(sent))
            response.read()
        except BaseException as error:
            transport.close()
            if isinstance(error, _FAILURES):
                raise self._failure(error) from error
            raise
        self._idle.push(transport)
        if self.is_closed:
            self.close()
        return Received(response.status_code, response.headers, response.content)

    def close(self) -> None:
        """Close the idle connections. A connection that is in use is closed when its response arrives."""
        self.is_closed = True
        while transport := self._idle.pop():
            transport.close()


class AsyncHttpxHttp(_TransportPool[httpx.AsyncHTTPTransport]):
    """A pool of httpx connections to one service, for asyncio."""

    def __init__(self, wire: Wire, proxy: str | None, runtime: Runtime) -> None:
        super().__init__(wire, proxy, runtime)
        self._busy: set[httpx.AsyncHTTPTransport] = set()

    async def exchange(self, sent: Sent) -> Received:
        """Send a request and return the response. Raise `TesseraError` if no response arrives."""
        while expired := self._idle.pop_expired():
            await expired.aclose()
        transport = self._idle.pop() or httpx.AsyncHTTPTransport(verify=self._tls, proxy=self._proxy)
        self._busy.add(transport)
        try:
            response = await transport.handle_async_request(self._request(sent))
            await response.aread()
        except BaseException as error:
            await transport.aclose()
            if isinstance(error, _FAILURES):
                raise self._failure(error) from error
            raise
        finally:
            self._busy.discard(transport)
        if self.is_closed:
            await transport.aclose()
        else:
            self._idle.push(transport)
        return Received(response.status_code, response.headers, response.content)

    async def close(self) -> None:
        """Close the connections, which fails the requests in progress."""
        self.is_closed = True
        while transport := self._idle.pop():
            await transport.aclose()
        while self._busy:
            await self._busy.pop().aclose()
