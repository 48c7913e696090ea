"""`tessera.AsyncClient`: the asyncio client for a running service.

`Wire` builds each request (`Sent`) and decodes its response, a pool of connections sends it, and
`AsyncHttpTransport` retries it. An error is `definite` if the request certainly had no effect. A `verb` is
the name of an operation, and `ask` is its request as JSON.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping
from ssl import SSLContext
from typing import Any, BinaryIO, Final, Protocol, Self

from tessera.client.async_verbs import AsyncVerbs
from tessera.client.connections import SILENCE_SECONDS, Connections, Pool
from tessera.client.http_messages import (
    Endpoint,
    Received,
    Sent,
    Wire,
    closed_error,
    connect_error,
    key_or_none,
)
from tessera.client.retries import LARGE_BODY_BYTES, RETRIES, RetryPolicy
from tessera.core.errors import RateLimited, TesseraError, Unavailable
from tessera.core.names import LEASE_KEEPERS, OMIT_BRIEF
from tessera.core.proxies import proxy_for
from tessera.core.runtime import Runtime, real_runtime

CONNECTIONS_MAX: Final = 1_000  # each long-polling claim holds one
TURN_SECONDS_MAX: Final = 300  # so that the timeouts of many uploads to a silent service do not add up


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

    def __init__(self, endpoint: Endpoint, http: AsyncHttp) -> None:
        self._endpoint = endpoint
        self._http = http
        self._free = asyncio.Semaphore(CONNECTIONS_MAX)
        self._upload_turn = asyncio.Lock()

    @property
    def is_closed(self) -> bool:
        """True if the pool has been closed."""
        return self._http.is_closed

    async def exchange(self, sent: Sent) -> Received:
        """Send a request and return the response. Raise `TesseraError` if no response arrives."""
        if self._free.locked():
            try:
                async with asyncio.timeout(SILENCE_SECONDS + sent.waits_seconds):
                    await self._free.acquire()
            except TimeoutError as error:
                raise connect_error(self._endpoint, "PoolTimeout", "") from error
        else:
            await self._free.acquire()
        try:
            if self._http.is_closed:
                raise closed_error()
            return await self._http.exchange(sent)
        finally:
            self._free.release()

    async def repeat(self, sent: Sent) -> Received:
        """Send a request again. Large ones take turns, or on a shared slow link all would time out again."""
        if sent.body_bytes < LARGE_BODY_BYTES:
            return await self.exchange(sent)
        try:
            async with asyncio.timeout(TURN_SECONDS_MAX):
                await self._upload_turn.acquire()
        except TimeoutError:
            return await self.exchange(sent)
        try:
            return await self.exchange(sent)
        finally:
            self._upload_turn.release()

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
        self.keeps_briefs = False  # if True, the responses to heartbeats need not repeat the task's input
        self._connections = connections

    async def call(self, verb: str, ask: bytes, body: bytes | BinaryIO = b"") -> Any:
        """Send an operation, retrying when that is safe. Cancelling the call closes its connection."""
        sent = self.wire.request(verb, ask, body)
        if self.keeps_briefs and verb in LEASE_KEEPERS:
            sent.headers["Prefer"] = OMIT_BRIEF
        tries = 0
        may_have_applied = False
        while True:
            tries += 1
            http = self._connections.current()
            send = http.exchange if tries == 1 else http.repeat
            try:
                return self.wire.decode(sent, await send(sent))
            except TesseraError as error:
                if self.wire.rotate_key(sent, error):
                    continue
                pause = self.retry_policy.pause(error, sent.repeatable, tries, self.runtime.uniform)
                if pause is None:
                    if may_have_applied and isinstance(error, Unavailable | RateLimited):
                        error.definite = False  # an earlier attempt may have taken effect
                    raise
                may_have_applied |= not error.definite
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
        headers: Mapping[str, str] | None = None,
        ssl_context: SSLContext | None = None,
        use_httpx: bool = False,
        runtime: Runtime | None = None,
    ) -> None:
        """Create a client. It connects on its first request.

        Args:
            url: The service's `http://` or `https://` URL.
            key: The API key. Defaults to `TESSERA_KEY`.
            retries: The maximum number of retries, with exponential backoff, after a temporary error.
            headers: Extra headers for every request, such as a gateway's token.
            ssl_context: The TLS settings, such as a client certificate or a company's certificate authority.
            use_httpx: Send requests through httpx, where OpenTelemetry and Sentry see them. This is slower.
            runtime: The source of time and randomness, for tests. See `tessera.testing.World`.

        Raises:
            InvalidRequest: The URL, the API key or a header is malformed, or `ssl_context` is given without
                an `https://` URL.
        """
        runtime = runtime or real_runtime()
        endpoint = Endpoint(url, headers, ssl_context, use_httpx=use_httpx)
        wire = Wire(endpoint, key_or_none(key), runtime)
        super().__init__(async_transport(wire, RetryPolicy(retries=retries), runtime))

    def __repr__(self) -> str:
        return f"{type(self).__name__}({self.url!r})"

    @property
    def url(self) -> str:
        """The service's URL."""
        assert isinstance(self._transport, AsyncHttpTransport)
        return self._transport.wire.endpoint.url


def async_transport(wire: Wire, retry_policy: RetryPolicy, runtime: Runtime) -> AsyncHttpTransport:
    """Create an async transport for a service."""
    create = _http_for(wire.endpoint, runtime)
    connections = Connections(lambda: LimitedHttp(wire.endpoint, create()))
    return AsyncHttpTransport(wire, retry_policy, runtime, connections)


def _http_for(endpoint: Endpoint, runtime: Runtime) -> Callable[[], AsyncHttp]:
    """Return a function that creates a pool of connections to the service. Import only its library."""
    proxy = proxy_for(endpoint.url, has_socks=not endpoint.needs_httpx)
    if endpoint.needs_httpx:
        from tessera.client.httpx_http import AsyncHttpxHttp

        return lambda: AsyncHttpxHttp(endpoint, proxy, runtime)
    from tessera.client.curl_http import AsyncCurlHttp

    return lambda: AsyncCurlHttp(endpoint, proxy, runtime)
