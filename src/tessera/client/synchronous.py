"""`tessera.Client`: the synchronous, thread-safe client for a running service.

`Wire` builds each request (`Sent`) and decodes its response, a pool of connections sends it, and
`HttpTransport` retries it. An error is `definite` if the request certainly had no effect. A `verb` is the
name of an operation, and `ask` is its request as JSON.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING, Any, BinaryIO, Protocol

from tessera.client.connections import Connections, Pool
from tessera.client.http_messages import Endpoint, Received, Sent, Wire, closed_error, key_or_none
from tessera.client.retries import RETRIES, RetryPolicy
from tessera.core.errors import RateLimited, TesseraError, Unavailable
from tessera.core.proxies import proxy_for
from tessera.core.runtime import Runtime, real_runtime
from tessera.library import Tessera

if TYPE_CHECKING:
    from ssl import SSLContext


class Http(Pool, Protocol):
    """A thread-safe pool of HTTP connections to a service."""

    def exchange(self, sent: Sent) -> Received:
        """Send a request and return the response. Raise `TesseraError` if no response arrives."""

    def close(self) -> None:
        """Close the connections."""


class HttpTransport:
    """The HTTP transport to one service, with one API key. Safe to use from threads and after a fork."""

    def __init__(
        self, wire: Wire, retry_policy: RetryPolicy, runtime: Runtime, connections: Connections[Http]
    ) -> None:
        self.wire = wire
        self.retry_policy = retry_policy
        self.runtime = runtime
        self._connections = connections
        self.after_request: Callable[[Tessera, str, bytes], None] | None = None  # starts a repository's team

    def call(self, verb: str, ask: bytes, body: bytes | BinaryIO = b"") -> Any:
        """Send an operation, retrying when that is safe. Return its response or raise its error."""
        sent = self.wire.request(verb, ask, body)
        tries = 0
        may_have_applied = False
        while True:
            tries += 1
            try:
                response = self._send(sent)
            except TesseraError as error:
                if self.wire.rotate_key(sent, error):
                    continue
                pause = self.retry_policy.pause(error, sent.repeatable, tries, self.runtime.uniform)
                if pause is None:
                    if may_have_applied and isinstance(error, Unavailable | RateLimited):
                        error.definite = False  # an earlier attempt may have taken effect
                    raise
                may_have_applied |= not error.definite
            else:
                if self.after_request:
                    self.after_request(Tessera(self), verb, ask)
                return response
            self.runtime.sleep(pause)

    def as_key(self, secret: str) -> HttpTransport:
        """Return a transport that shares these connections but uses another API key."""
        other = HttpTransport(self.wire.with_key(secret), self.retry_policy, self.runtime, self._connections)
        other.after_request = self.after_request
        return other

    def close(self) -> None:
        """Close the connections."""
        self._connections.current().close()

    def _send(self, sent: Sent) -> Any:
        http = self._connections.current()
        if http.is_closed:
            raise closed_error()
        return self.wire.decode(sent, http.exchange(sent))


class Client(Tessera):
    """A client for a running service, with the same methods, responses and errors as `Tessera`.

    The service enforces the API key's permissions. Connection failures, `Unavailable` and `RateLimited` are
    retried if the request is idempotent or certainly had no effect. A client is safe to use from several
    threads and after a fork.

    Example:
        with tessera.Client("http://127.0.0.1:8787") as store:
            task_id = store.enqueue(queue="mail", kind="send", brief={})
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
        connections = Connections(_http_for(wire.endpoint, runtime))
        super().__init__(HttpTransport(wire, RetryPolicy(retries=retries), runtime, connections))

    def __repr__(self) -> str:
        return f"{type(self).__name__}({self.url!r})"

    @property
    def url(self) -> str:
        """The service's URL."""
        assert isinstance(self._transport, HttpTransport)
        return self._transport.wire.endpoint.url


def is_tessera(url: str, runtime: Runtime) -> bool:
    """Return True if the server at `url` responds as a Tessera service to a request without an API key.

    Raise `Unavailable` or `RateLimited` if it cannot be asked now, and `InvalidRequest` for a malformed URL.
    """
    endpoint = Endpoint(url)
    connections = Connections(_http_for(endpoint, runtime))
    transport = HttpTransport(Wire(endpoint, None, runtime), RetryPolicy(), runtime, connections)
    try:
        with Tessera(transport) as store:
            store.health()
    except TesseraError as error:  # a service may refuse this request, but it does so in its own format
        if isinstance(error, Unavailable | RateLimited) and not endpoint.has_contact:
            raise
    return endpoint.has_contact


def _http_for(endpoint: Endpoint, runtime: Runtime) -> Callable[[], Http]:
    """Return a function that creates a pool of connections to the service. Import only its library."""
    proxy = proxy_for(endpoint.url, has_socks=not endpoint.needs_httpx)
    if endpoint.needs_httpx:
        from tessera.client.httpx_http import HttpxHttp

        return lambda: HttpxHttp(endpoint, proxy, runtime)
    from tessera.client.curl_http import CurlHttp

    return lambda: CurlHttp(endpoint, proxy, runtime)
