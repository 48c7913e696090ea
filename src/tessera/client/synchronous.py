"""`tessera.Client`: the library's verbs on a running service, from any thread."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, BinaryIO, Protocol

from tessera.client.connections import Connections
from tessera.client.http_messages import Received, Sent, Wire, key_or_none
from tessera.client.plain_http import PlainHttp, speaks
from tessera.client.retries import RETRIES, Patience
from tessera.core.clock_and_chance import Runtime, real_runtime
from tessera.core.errors import TesseraError, Unavailable
from tessera.core.proxies import proxy_for
from tessera.library import Tessera


class Http(Protocol):
    """What sends requests to a service, from any thread."""

    @property
    def is_closed(self) -> bool:
        """Whether it sends no more."""

    def exchange(self, sent: Sent) -> Received:
        """Send a request and return what came back. Raises the refusal that stands for no answer."""

    def close(self) -> None:
        """Close the connections."""


class HttpDoor:
    """A service somewhere, for the holder of a key. Safe to call from several threads, and in a child of a
    process that had it.
    """

    def __init__(
        self, wire: Wire, patience: Patience, runtime: Runtime, connections: Connections[Http]
    ) -> None:
        self.wire = wire
        self.patience = patience
        self.runtime = runtime
        self._connections = connections

    def call(self, verb: str, ask: bytes, body: bytes | BinaryIO = b"") -> Any:
        """Send the verb; again while that is safe and may help. Returns its answer or raises its refusal."""
        sent = self.wire.request(verb, ask, body)
        tried = 0
        while True:
            tried += 1
            try:
                return self._once(sent)
            except TesseraError as refusal:
                pause = self.patience.pause(refusal, sent.repeatable, tried, self.runtime.uniform)
                if pause is None:
                    raise
            self.runtime.sleep(pause)

    def as_key(self, secret: str) -> HttpDoor:
        """The same service, over the same connections, for the holder of another key."""
        return HttpDoor(self.wire.with_key(secret), self.patience, self.runtime, self._connections)

    def close(self) -> None:
        """Close the connections."""
        self._connections.mine().close()

    def _once(self, sent: Sent) -> Any:
        http = self._connections.mine()
        if http.is_closed:
            raise Unavailable("the client is closed", definite=True)
        return self.wire.answer(sent, http.exchange(sent))


class Client(Tessera):
    """A running service. It has the methods of `Tessera`, answers with the same models, and raises the same
    refusals; what its key may do is for the service to say.
    """

    def __init__(
        self,
        url: str,
        key: str | None = None,
        *,
        retries: int = RETRIES,
        runtime: Runtime | None = None,
    ) -> None:
        """Connects when first used. `key` is the bearer secret, by default that in TESSERA_KEY. `retries` is
        how often a request is sent again that certainly did nothing, or may safely be carried out twice.
        Refuses a URL that is no service's with `invalid_request`.
        """
        runtime = runtime or real_runtime()
        wire = Wire(url, key_or_none(key), runtime)
        connections = Connections(_http_for(wire, runtime))
        super().__init__(HttpDoor(wire, Patience(retries=retries), runtime, connections))

    def __repr__(self) -> str:
        return f"{type(self).__name__}({self.url!r})"

    @property
    def url(self) -> str:
        """Where the service is."""
        door = self._door
        assert isinstance(door, HttpDoor)
        return door.wire.url


def _http_for(wire: Wire, runtime: Runtime) -> Callable[[], Http]:
    """What makes connections to a service."""
    proxy = proxy_for(wire.url)
    if proxy is None and speaks(wire.url):
        return lambda: PlainHttp(wire.url, runtime)
    from tessera.client.httpx_http import HttpxHttp  # which takes longer to load than most commands to run

    return lambda: HttpxHttp(wire, proxy)
