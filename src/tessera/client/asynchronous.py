"""`tessera.AsyncClient`: the asyncio client for a running service."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Any, BinaryIO, Protocol, Self

from tessera.client.async_verbs import AsyncVerbs
from tessera.client.connections import Connections
from tessera.client.http_messages import Received, Sent, Wire, key_or_none
from tessera.client.retries import RETRIES, RetryPolicy
from tessera.core.errors import TesseraError, Unavailable
from tessera.core.proxies import proxy_for
from tessera.core.runtime import Runtime, real_runtime

if TYPE_CHECKING:  # httpx is slow to load, and a worker on a local store needs only `AsyncTessera`
    import httpx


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
        connections: Connections[httpx.AsyncClient],
    ) -> None:
        self.wire = wire
        self.retry_policy = retry_policy
        self.runtime = runtime
        self._connections = connections

    async def call(self, verb: str, ask: bytes, body: bytes | BinaryIO = b"") -> Any:
        """Send an operation, retrying when that is safe. Cancelling the call closes its connection."""
        sent = self.wire.request(verb, ask, body)
        tried = 0
        while True:
            tried += 1
            try:
                return await self._send(sent)
            except TesseraError as error:
                pause = self.retry_policy.pause(error, sent.repeatable, tried, self.runtime.uniform)
                if pause is None:
                    raise
            await asyncio.sleep(pause)

    def as_key(self, secret: str) -> AsyncHttpTransport:
        """Return a transport that shares these connections but uses another API key."""
        return AsyncHttpTransport(
            self.wire.with_key(secret), self.retry_policy, self.runtime, self._connections
        )

    async def close(self) -> None:
        """Close the connections."""
        await self._connections.current().aclose()

    async def _send(self, sent: Sent) -> Any:
        import httpx

        from tessera.client.httpx_http import failure, timeout, url_of

        http = self._connections.current()
        if http.is_closed:
            raise Unavailable("the client is closed", definite=True)
        try:
            response = await http.request(
                sent.method,
                url_of(self.wire, sent),
                headers=sent.headers,
                content=sent.content,
                timeout=timeout(sent),
            )
        except (httpx.HTTPError, httpx.InvalidURL) as error:
            raise failure(error, self.wire.url) from error
        return self.wire.decode(sent, Received(response.status_code, response.headers, response.content))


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
    import httpx

    from tessera.client.httpx_http import LIMITS

    proxy = proxy_for(wire.url)
    connections = Connections(
        lambda: httpx.AsyncClient(
            transport=httpx.AsyncHTTPTransport(verify=wire.is_tls, limits=LIMITS, proxy=proxy),
            follow_redirects=False,
        )
    )
    return AsyncHttpTransport(wire, retry_policy, runtime, connections)
