"""`tessera.AsyncClient`: the asyncio client for a running service."""

from __future__ import annotations

import asyncio
import sys
from collections.abc import Callable
from typing import Any, BinaryIO, Final, Protocol, Self

from tessera.client.async_direct_http import AsyncDirectHttp
from tessera.client.async_verbs import AsyncVerbs
from tessera.client.connections import Connections, Pool
from tessera.client.direct_http import supports
from tessera.client.http_messages import (
    READ_SECONDS,
    Received,
    Sent,
    Wire,
    closed_error,
    connect_error,
    key_or_none,
)
from tessera.client.retries import RETRIES, RetryPolicy
from tessera.core.errors import RateLimited, TesseraError, Unavailable
from tessera.core.proxies import proxy_for
from tessera.core.runtime import Runtime, real_runtime

CONNECTIONS_MAX: Final = 1_000  # each long-polling claim holds one


class AsyncTransport(Protocol):
    """The transport that runs operations for async callers."""

    async def call(self, verb: str, ask: bytes, body: bytes | BinaryIO = b"") -> Any:
        """Run the named operation and return its response, or raise `TesseraError`."""

    def as_key(self, secret: str) -> AsyncTransport:
        """Return a transport to the same store that authenticates with the given API key."""

    async def close(self) -> None:
        """Close the transport."""


class AsyncTessera(AsyncVerbs):
    """An open store for asyncio, with the operations of `Tessera` as coroutines. See `AsyncClient`."""

    def __init__(self, door: AsyncTransport) -> None:
        """Wrap a transport. Applications should create an `AsyncClient` instead.

        Args:
            door: The transport that runs the operations.
        """
        self._transport = door

    @property
    def door(self) -> AsyncTransport:
        """The transport that runs this store's operations."""
        return self._transport

    def as_key(self, secret: str) -> AsyncTessera:
        """Return a view of this store that has only an API key's permissions.

        Args:
            secret: The API key.

        Returns:
            A store that shares this one's connections. Closing either store closes both.
        """
        return AsyncTessera(self._transport.as_key(secret))

    async def close(self) -> None:
        """Close the connections. Every acknowledged write is already durable."""
        await self._transport.close()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()


class AsyncHttp(Pool, Protocol):
    """A pool of HTTP connections to a service, for asyncio."""

    async def exchange(self, sent: Sent) -> Received:
        """Send a request and return the response. Raise `TesseraError` if no response arrives."""

    async def close(self) -> None:
        """Close the connections, which fails the requests in progress."""


class LimitedHttp:
    """A pool in which requests beyond `CONNECTIONS_MAX` wait for a connection, in order of arrival."""

    def __init__(self, url: str, http: AsyncHttp) -> None:
        self._url = url
        self._http = http
        self._free = asyncio.Semaphore(CONNECTIONS_MAX)

    @property
    def is_closed(self) -> bool:
        """True if the pool has been closed."""
        return self._http.is_closed

    async def exchange(self, sent: Sent) -> Received:
        """Send a request and return the response. Raise `TesseraError` if no response arrives."""
        if self._free.locked():
            try:
                async with asyncio.timeout(READ_SECONDS + sent.waits_seconds):
                    await self._free.acquire()
            except TimeoutError as error:
                raise connect_error(self._url, "PoolTimeout", error) from error
        else:
            await self._free.acquire()
        try:
            if self._http.is_closed:
                raise closed_error()
            return await self._http.exchange(sent)
        finally:
            self._free.release()

    async def close(self) -> None:
        """Close the connections, which fails the requests in progress."""
        await self._http.close()


class AsyncHttpTransport:
    """The async HTTP transport to one service, with one API key.

    Use the transport on only one event loop per process. A forked child process opens its own connections, so
    the child can use the transport on its own event loop.
    """

    def __init__(
        self,
        wire: Wire,
        retry_policy: RetryPolicy,
        runtime: Runtime,
        connections: Connections[LimitedHttp],
    ) -> None:
        self.wire = wire
        self.retry_policy = retry_policy
        self.runtime = runtime
        self._connections = connections

    async def call(self, verb: str, ask: bytes, body: bytes | BinaryIO = b"") -> Any:
        """Send an operation, retrying when that is safe. Cancelling the call closes its connection."""
        sent = self.wire.request(verb, ask, body)
        tried, is_in_doubt = 0, False
        while True:
            tried += 1
            try:
                return self.wire.decode(sent, await self._connections.current().exchange(sent))
            except TesseraError as error:
                if self.wire.rotate_key(sent, error):
                    continue
                pause = self.retry_policy.pause(error, sent.repeatable, tried, self.runtime.uniform)
                if pause is None:
                    if is_in_doubt and isinstance(error, Unavailable | RateLimited):
                        error.definite = False  # an earlier attempt may have taken effect
                    raise
                is_in_doubt |= not error.definite
            await asyncio.sleep(pause)

    def as_key(self, secret: str) -> AsyncHttpTransport:
        """Return a transport that shares these connections but uses another API key."""
        return AsyncHttpTransport(
            self.wire.with_key(secret), self.retry_policy, self.runtime, self._connections
        )

    async def close(self) -> None:
        """Close the connections."""
        await self._connections.current().close()


class AsyncClient(AsyncTessera):
    """An asyncio client for a running service, with the operations of `Tessera` as coroutines.

    Responses, errors and retries are the same as for `Client`. The maintenance methods `verify`, `backup`,
    `export`, `import_lines`, `make_topic` and `verify_topics` are not available. Use a client on one event
    loop only.

    Example:
        async with tessera.AsyncClient("http://127.0.0.1:8787") as store:
            task_id = await store.enqueue(queue="mail", kind="send", brief={})
            task = await store.task(task_id, wait_seconds=30)
    """

    def __init__(
        self,
        url: str,
        key: str | None = None,
        *,
        retries: int = RETRIES,
        runtime: Runtime | None = None,
    ) -> None:
        """Create a client. It connects on its first request.

        Args:
            url: The service's `http://` or `https://` URL.
            key: The API key. Defaults to `TESSERA_KEY`.
            retries: The maximum number of retries, with exponential backoff, after a temporary error.
            runtime: The source of time and randomness, for tests. See `tessera.testing.World`.

        Raises:
            InvalidRequest: The URL or the API key is malformed.
        """
        runtime = runtime or real_runtime()
        wire = Wire(url, key_or_none(key), runtime)
        super().__init__(async_transport(wire, RetryPolicy(retries=retries), runtime))

    def __repr__(self) -> str:
        return f"{type(self).__name__}({self.url!r})"

    @property
    def url(self) -> str:
        """The service's URL."""
        door = self._transport
        assert isinstance(door, AsyncHttpTransport)
        return door.wire.url


def async_transport(wire: Wire, retry_policy: RetryPolicy, runtime: Runtime) -> AsyncHttpTransport:
    """Create an async transport for a service."""
    create = _http_for(wire, runtime)
    connections = Connections(lambda: LimitedHttp(wire.url, create()))
    return AsyncHttpTransport(wire, retry_policy, runtime, connections)


def _http_for(wire: Wire, runtime: Runtime) -> Callable[[], AsyncHttp]:
    """Return a function that creates a pool of connections to the service.

    The pool uses plain sockets, or httpx if there is a proxy or the URL needs encoding. It also uses httpx
    on Windows, whose default event loop cannot watch plain sockets.
    """
    proxy = proxy_for(wire.url)
    if proxy is None and supports(wire.url) and sys.platform != "win32":
        return lambda: AsyncDirectHttp(wire.url, runtime)
    from tessera.client.httpx_http import AsyncHttpxHttp  # imported lazily: httpx is slow to load

    return lambda: AsyncHttpxHttp(wire, proxy, runtime)
