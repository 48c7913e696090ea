"""HTTP through httpx, for what libcurl cannot do: `ssl_context`, `use_httpx`, and the event loop of Windows.

httpx's own connection pool is slow under load: its work per request is quadratic in the number of
connections, and waiting requests all compete for the same idle connection. This module therefore keeps its
own pool of httpx transports, with one connection each.

Why: docs/decisions/libraries.md#http
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterator
from typing import Any, Final, Generic, TypeVar

import httpx

from tessera.client.connections import CHUNK_BYTES, CONNECT_SECONDS, IdleConnections, Timeouts
from tessera.client.http_messages import Endpoint, Received, Sent, connect_error, no_response_error
from tessera.core.errors import InvalidRequest, TesseraError
from tessera.core.runtime import Runtime

# httpx does not wrap all TLS errors, nor the errors of the IDNA codec.
_FAILURES: Final = (httpx.HTTPError, httpx.InvalidURL, OSError, UnicodeError)
# These errors guarantee that no part of the request was sent. `ProxyError` is a refused tunnel.
_BEFORE_SENDING: Final = (httpx.ConnectError, httpx.ConnectTimeout, httpx.ProxyError)

Transport = TypeVar("Transport", httpx.HTTPTransport, httpx.AsyncHTTPTransport)


class _TimedBody(httpx.SyncByteStream, httpx.AsyncByteStream):
    """A body with an overall time limit. It comes in small pieces, because httpx times each as a whole."""

    def __init__(self, stream: Any, timeouts: Timeouts) -> None:
        self._stream = stream
        self._timeouts = timeouts

    def __iter__(self) -> Iterator[bytes]:
        for chunk in self._stream:
            yield from self._pieces(chunk)

    async def __aiter__(self) -> AsyncIterator[bytes]:
        async for chunk in self._stream:
            for piece in self._pieces(chunk):
                yield piece

    def close(self) -> None:
        self._stream.close()

    async def aclose(self) -> None:
        await self._stream.aclose()

    def _pieces(self, chunk: bytes) -> Iterator[bytes]:
        for start in range(0, len(chunk), CHUNK_BYTES):
            self._timeouts.check_total()
            yield chunk[start : start + CHUNK_BYTES]


class _TransportPool(Generic[Transport]):
    """httpx transports to one service, with one connection each."""

    def __init__(self, endpoint: Endpoint, proxy: str | None, runtime: Runtime) -> None:
        self._endpoint = endpoint
        self._runtime = runtime
        self._proxy = proxy
        self._tls = endpoint.ssl_context or httpx.create_ssl_context(verify=endpoint.is_tls)
        self._idle: IdleConnections[Transport] = IdleConnections(runtime)
        self.is_closed = False

    def _request(self, sent: Sent, timeouts: Timeouts) -> httpx.Request:
        # Writes also get the longer limit, because the kernel's send buffer has its full size here.
        timeout = httpx.Timeout(timeouts.response_seconds, connect=CONNECT_SECONDS)
        request = httpx.Request(
            sent.method,
            self._endpoint.url + sent.target,
            headers={"Accept": "*/*", **sent.headers},
            content=sent.content,
            extensions={"timeout": timeout.as_dict()},
        )
        request.stream = _TimedBody(request.stream, timeouts)
        return request

    def _failure(self, error: Exception) -> TesseraError:
        """Convert an httpx exception. Its message is omitted because it may contain sensitive details."""
        if isinstance(error, httpx.InvalidURL | httpx.UnsupportedProtocol | UnicodeError):
            return InvalidRequest("the service URL is not valid")
        if isinstance(error, _BEFORE_SENDING):
            return connect_error(self._endpoint, type(error).__name__, str(error))
        return no_response_error(type(error).__name__, str(error))


class HttpxHttp(_TransportPool[httpx.HTTPTransport]):
    """A thread-safe pool of httpx connections to one service."""

    def exchange(self, sent: Sent) -> Received:
        """Send a request and return the response. Raise `TesseraError` if no response arrives."""
        while expired := self._idle.pop_expired():
            expired.close()
        transport = self._idle.pop() or httpx.HTTPTransport(verify=self._tls, proxy=self._proxy)
        timeouts = Timeouts(sent, self._runtime)
        try:
            request = self._request(sent, timeouts)
            if self._endpoint.use_httpx:  # some instrumentation sees only a client's requests
                response = httpx.Client(transport=transport).send(request, stream=True)
            else:
                response = transport.handle_request(request)
            response.stream = _TimedBody(response.stream, timeouts)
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

    def __init__(self, endpoint: Endpoint, proxy: str | None, runtime: Runtime) -> None:
        super().__init__(endpoint, proxy, runtime)
        self._busy: set[httpx.AsyncHTTPTransport] = set()

    async def exchange(self, sent: Sent) -> Received:
        """Send a request and return the response. Raise `TesseraError` if no response arrives."""
        while expired := self._idle.pop_expired():
            await expired.aclose()
        transport = self._idle.pop() or httpx.AsyncHTTPTransport(verify=self._tls, proxy=self._proxy)
        self._busy.add(transport)
        timeouts = Timeouts(sent, self._runtime)
        try:
            request = self._request(sent, timeouts)
            if self._endpoint.use_httpx:  # some instrumentation sees only a client's requests
                response = await httpx.AsyncClient(transport=transport).send(request, stream=True)
            else:
                response = await transport.handle_async_request(request)
            response.stream = _TimedBody(response.stream, timeouts)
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
