"""The HTTP proxy that enforces a sandbox's host allow list. It runs in the worker, outside the sandbox.

It tunnels `CONNECT` requests without decrypting them, and forwards one plain HTTP request per connection.

All commands of a worktree share one proxy but can have different allow lists. Each allow list has its own
proxy password, which the command receives in its `HTTPS_PROXY` variable.

To prevent DNS rebinding, each host name is resolved only once. Its IP addresses are checked, and the
connection is made to one of those addresses.
"""

from __future__ import annotations

import asyncio
import base64
import hmac
import ipaddress
import itertools
import os
import re
import socket
import threading
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from contextlib import ExitStack, suppress
from dataclasses import dataclass
from functools import partial
from http import HTTPStatus
from typing import Final
from urllib.parse import unquote, urlsplit

import h11
import psutil

from tessera.repository.permissions import hosts
from tessera.repository.permissions.hosts import DEFAULT_PORTS, Address, AllowList, Endpoint, ip_address

Headers = list[tuple[bytes, bytes]]
USER: Final = "tessera"
HEAD_BYTES_MAX: Final = 65_536  # the request line or status line, and the headers
HEAD_SECONDS: Final = 30.0
# Most clients show only the status line when a tunnel is refused.
BLOCKED_REASON: Final = "Blocked by the network setting in the [sandbox] section of swarm.toml"
_HTTP_URL: Final = re.compile(r"http://(?P<authority>[^/?#]*)(?P<path>[^#]*)", re.IGNORECASE)
_HOP_BY_HOP: Final = (b"connection", b"host", b"keep-alive", b"te", b"upgrade")
_CLOSE: Final = (b"Connection", b"close")
Streams = tuple[asyncio.StreamReader, asyncio.StreamWriter]
Resolver = Callable[[str], Sequence[str]]  # returns a name's addresses, or raises `OSError`
CONNECT_SECONDS: Final = 30.0
LOOKUP_KEPT_SECONDS: Final = 60.0
FALLBACK_SECONDS: Final = 3.0  # for an address that is not the last one to try
_NAT64: Final = ipaddress.IPv6Network("64:ff9b::/96")  # its last 32 bits are an IPv4 address
Handler = Callable[[Streams], Awaitable[None]]
CHUNK_BYTES: Final = 65_536
CONNECTIONS_MAX: Final = 256  # each uses two file descriptors; further clients wait in the listen queue
ACCEPT_RETRY_SECONDS: Final = 0.1  # after `accept` failed, for example because no file descriptor was free


class _Rejected(Exception):
    """Raised to make the proxy answer the current request with an HTTP error."""

    def __init__(self, status: HTTPStatus, message: str, reason: str | None = None) -> None:
        super().__init__(message)
        self.status = status
        self.reason = reason or status.phrase


class _Peer:
    """One side of an HTTP/1.1 connection."""

    def __init__(self, streams: Streams, role: type[h11.CLIENT | h11.SERVER]) -> None:
        self.streams = streams
        self.http = h11.Connection(role, HEAD_BYTES_MAX)

    async def receive(self) -> object:
        """Read the next part of an HTTP message, such as its headers or a body chunk, as an h11 event.

        Raise `h11.RemoteProtocolError` for invalid or truncated input.
        """
        while (event := self.http.next_event()) is h11.NEED_DATA:
            self.http.receive_data(await self.streams[0].read(CHUNK_BYTES))
        return event

    async def send(self, *events: h11.Event) -> None:
        """Encode parts of an HTTP message (h11 `events`), and send them in a single write."""
        await send(self.streams[1], b"".join(self.http.send(event) or b"" for event in events))

    async def copy_body(self, to: _Peer) -> None:
        """Stream the body of the current HTTP message to the peer `to`. Trailer headers are dropped."""
        while isinstance(event := await self.receive(), h11.Data):
            await to.send(event)
        await to.send(h11.EndOfMessage())


class Proxy:
    """An HTTP proxy that connects sandboxed clients only to the hosts on their allow list."""

    def __init__(
        self, report: Callable[[Blocked], object], env: Mapping[str, str], resolver: Resolver
    ) -> None:
        """Create a proxy. `report` is called for each blocked connection.

        Variables in `env` such as `HTTPS_PROXY` select an upstream proxy.
        """
        self._report = report
        self._env = env
        self._names = Names(resolver)
        self._passwords: dict[hosts.AllowList, str] = {}
        self.common = hosts.AllowList.of(())  # for every client, including those that are already running

    def grant(self, allowed: hosts.AllowList) -> str:
        """Return the proxy password that gives a client access to the destinations in `allowed`."""
        if allowed not in self._passwords:  # replace the dictionary, because another thread iterates over it
            self._passwords = {**self._passwords, allowed: os.urandom(32).hex()}  # never from a seed
        return self._passwords[allowed]

    async def handle(self, streams: Streams) -> None:
        """Serve one client connection."""
        client = _Peer(streams, h11.SERVER)
        with suppress(h11.ProtocolError):  # after the response has begun, closing is the only signal
            try:
                await self._serve(client)
            except _Rejected as rejection:
                await _reject(client, rejection)
            await _linger(streams)

    async def _serve(self, client: _Peer) -> None:
        try:
            async with asyncio.timeout(HEAD_SECONDS):
                request = await client.receive()
        except h11.RemoteProtocolError as error:
            raise _Rejected(HTTPStatus(error.error_status_hint), "the request is not valid HTTP") from None
        if not isinstance(request, h11.Request):
            return
        allowed = self._authenticate(request)
        target, path = _destination(request)
        allowed = self.common if target in self.common.with_port else allowed
        is_tunnel = request.method == b"CONNECT"
        with ExitStack() as cleanup:
            try:
                if not allowed.allows(target):
                    raise Blocked(target)
                scheme = "https" if is_tunnel and target.port != hosts.DEFAULT_PORTS["http"] else "http"
                upstream = _upstream_for(target, scheme, self._env)
                remote = await (upstream.connect() if upstream else connect(target, allowed, self._names))
                cleanup.callback(remote[1].transport.abort)
                server = _Peer(remote, h11.CLIENT)
                if is_tunnel:
                    await _tunnel(client, server, target, upstream)
                else:
                    await _forward(client, server, _outgoing(request, target, path, upstream))
            except Blocked as blocked:
                self._report(blocked)
                raise _Rejected(HTTPStatus.FORBIDDEN, str(blocked), BLOCKED_REASON) from None
            except (OSError, h11.ProtocolError) as error:
                cause = "invalid HTTP" if isinstance(error, h11.ProtocolError) else str(error) or "timed out"
                raise _Rejected(HTTPStatus.BAD_GATEWAY, f"cannot reach {target}: {cause}") from None

    def _authenticate(self, request: h11.Request) -> hosts.AllowList:
        scheme, _, encoded = dict(request.headers).get(b"proxy-authorization", b"").partition(b" ")
        credentials = b"%s %s" % (scheme.title(), encoded)
        for allowed, password in self._passwords.items():
            if hmac.compare_digest(credentials, basic_credentials(USER, password)):
                return allowed
        raise _Rejected(
            HTTPStatus.PROXY_AUTHENTICATION_REQUIRED,
            "the proxy password is missing or wrong: use the credentials in HTTPS_PROXY",
        )


def _destination(request: h11.Request) -> tuple[hosts.Endpoint, str]:
    """Return a request's destination and, unless it asks for a tunnel, its path and query."""
    text = request.target.decode()
    if request.method == b"CONNECT":
        if target := hosts.endpoint(text):
            return target, ""
    elif (url := _HTTP_URL.match(text)) and (
        target := hosts.endpoint(url["authority"], hosts.DEFAULT_PORTS["http"])
    ):
        return target, "/" + url["path"].removeprefix("/")
    raise _Rejected(
        HTTPStatus.BAD_REQUEST, "invalid proxy request: expected `CONNECT host:port` or a full http:// URL"
    )


def _outgoing(
    request: h11.Request, target: hosts.Endpoint, path: str, upstream: Upstream | None
) -> h11.Request:
    """Build the request to forward, with its `Host` header and URL rebuilt from the checked `target`.

    The client's own values are not reused, because a server might parse them as a different destination.
    """
    host = str(target).removesuffix(f":{hosts.DEFAULT_PORTS['http']}")
    headers = [(b"Host", host.encode()), *_end_to_end(request.headers.raw_items()), _CLOSE]
    if upstream is not None:
        path = f"http://{host}{path}"
        headers = [*headers, *upstream.headers]
    return h11.Request(method=request.method, target=path, headers=headers)


def _end_to_end(headers: Iterable[tuple[bytes, bytes]]) -> Headers:
    """Return `headers` without hop-by-hop and `Proxy-*` headers.

    `Content-Length` is also removed if `Transfer-Encoding` is present.
    """
    kept = [pair for pair in headers if not pair[0].lower().startswith(b"proxy-")]
    is_chunked = any(name.lower() == b"transfer-encoding" for name, _ in kept)
    removed = (*_HOP_BY_HOP, b"content-length") if is_chunked else _HOP_BY_HOP
    return [(name, value) for name, value in kept if name.lower() not in removed]


async def _tunnel(client: _Peer, server: _Peer, target: hosts.Endpoint, upstream: Upstream | None) -> None:
    if upstream is not None:
        headers = [(b"Host", str(target).encode()), *upstream.headers]
        request = h11.Request(method="CONNECT", target=str(target), headers=headers)
        await server.send(request, h11.EndOfMessage())
        async with asyncio.timeout(CONNECT_SECONDS):
            status = (await _final_response(server)).status_code
        if server.http.their_state is not h11.SWITCHED_PROTOCOL:
            raise OSError(
                f"the upstream proxy responded with status {status}:"
                " check HTTPS_PROXY and HTTP_PROXY in the worker's environment"
            )
    await client.send(h11.Response(status_code=HTTPStatus.OK, reason="Connection established", headers=[]))
    await send(server.streams[1], client.http.trailing_data[0])
    await send(client.streams[1], server.http.trailing_data[0])
    await splice(client.streams, server.streams)


async def _forward(client: _Peer, server: _Peer, request: h11.Request) -> None:
    """Send a request and stream its response, which may start before the request's body has ended."""

    async def upload() -> None:
        with suppress(OSError, h11.ProtocolError):
            await client.copy_body(server)
        if client.http.their_state is h11.ERROR or client.streams[0].exception():
            server.streams[1].transport.abort()  # it would wait for the rest of the body

    await server.send(request)
    uploading = asyncio.create_task(upload())
    try:
        response = await _final_response(server, client)
        if response.status_code == HTTPStatus.PROXY_AUTHENTICATION_REQUIRED:
            raise OSError(
                f"the upstream proxy responded with status {response.status_code}:"
                " check the credentials in the worker's HTTP_PROXY"
            )
        headers = [*_end_to_end(response.headers.raw_items()), _CLOSE]
        await client.send(
            h11.Response(status_code=response.status_code, reason=response.reason, headers=headers)
        )
        await server.copy_body(client)
    finally:
        uploading.cancel()
        await asyncio.wait([uploading])


async def _final_response(server: _Peer, client: _Peer | None = None) -> h11.Response:
    """Read a server's final status line and headers, skipping any 1xx responses.

    If `client` is waiting for `100 Continue`, that response is forwarded to it.
    """
    while isinstance(event := await server.receive(), h11.InformationalResponse):
        if client is not None and client.http.they_are_waiting_for_100_continue:
            await client.send(h11.InformationalResponse(status_code=event.status_code, headers=[]))
    if not isinstance(event, h11.Response):
        raise OSError("the connection was closed without a response")
    return event


async def _reject(client: _Peer, rejection: _Rejected) -> None:
    """Send an error response. Raise `h11.ProtocolError` if another response has begun."""
    body = f"tessera: {rejection}\n".encode()
    headers = [
        (b"Content-Type", b"text/plain; charset=utf-8"),
        (b"Content-Length", b"%d" % len(body)),
        _CLOSE,
    ]
    if rejection.status == HTTPStatus.PROXY_AUTHENTICATION_REQUIRED:
        headers.append((b"Proxy-Authenticate", b'Basic realm="tessera"'))
    await client.send(h11.Response(status_code=rejection.status, reason=rejection.reason, headers=headers))
    with suppress(h11.LocalProtocolError):  # the response to a HEAD request has no body
        await client.send(h11.Data(data=body))


async def _linger(streams: Streams) -> None:
    """Wait for the client to close the connection, discarding anything that it still sends.

    Closing a socket with unread input resets the connection, which could make the client lose the response.
    """
    reader, writer = streams
    writer.write_eof()
    async with asyncio.timeout(HEAD_SECONDS):
        while await reader.read(CHUNK_BYTES):
            pass


# Connecting to a destination


class Blocked(Exception):
    """A destination is not on the sandbox's allow list. The message tells the user what to add."""

    def __init__(self, target: Endpoint, internal: Address | None = None) -> None:
        """Create the error for a blocked connection to `target`.

        If the host name is allowed but resolves to a private IP address, pass that address as `internal`.
        """
        cause = ""
        entry = target.host
        if internal is not None:
            cause = f", which resolves to the internal address {internal}"
            entry = str(Endpoint(str(internal), target.port) if internal.is_link_local else target)
        elif target.port not in DEFAULT_PORTS.values() or target.loopback_addresses:
            entry = str(target)
        super().__init__(
            f"the sandbox blocked a connection to {target}{cause}:"
            f' to allow it, add "{entry}" to `hosts` in the [sandbox] section of swarm.toml'
        )
        self.target = target
        address = internal or ip_address(target.host)
        # A cloud's metadata service is link-local, and hands out credentials.
        self.may_be_offered = address is None or not (address.is_link_local or address.is_unspecified)


@dataclass(frozen=True, slots=True)
class Upstream:
    """The upstream HTTP proxy that the user's environment configures, for example in `HTTPS_PROXY`."""

    endpoint: Endpoint
    uses_tls: bool
    headers: tuple[tuple[bytes, bytes], ...]  # the credentials, if any

    async def connect(self) -> Streams:
        """Connect to the proxy. Raise `OSError` on failure."""
        async with asyncio.timeout(CONNECT_SECONDS):
            return await asyncio.open_connection(*self.endpoint, ssl=self.uses_tls or None)


def resolve(name: str) -> list[str]:
    """Return a name's addresses from the system's resolver."""
    return [str(info[4][0]) for info in socket.getaddrinfo(name, None, type=socket.SOCK_STREAM)]


class Names:
    """Shares lookups between connections. Yarn opens one for each package, and name servers drop a flood."""

    def __init__(self, resolver: Resolver = resolve) -> None:
        self._resolver = resolver
        self._lookups: dict[str, asyncio.Future[Sequence[str]]] = {}

    async def addresses(self, name: str) -> Sequence[str]:
        """Return a name's addresses, or raise `OSError`. A failure is not remembered."""
        if name not in self._lookups:
            loop = asyncio.get_running_loop()
            self._lookups[name] = lookup = loop.run_in_executor(None, self._resolver, name)
            lookup.add_done_callback(partial(self._expire, name))
        return await asyncio.shield(self._lookups[name])

    def _expire(self, name: str, lookup: asyncio.Future[Sequence[str]]) -> None:
        if lookup.exception():
            del self._lookups[name]
        else:
            lookup.get_loop().call_later(LOOKUP_KEPT_SECONDS, self._lookups.pop, name)


def _upstream_for(target: Endpoint, scheme: str, env: Mapping[str, str]) -> Upstream | None:
    """Return the proxy that the variables in `env` select for a destination, or None to connect directly.

    Raise `OSError` if the proxy is unusable. The message omits its URL, which may contain a password.
    """

    def variable(name: str) -> str:
        return env.get(name, env.get(name.upper(), ""))

    url = variable(f"{scheme}_proxy") or variable("all_proxy")
    if not url or target.loopback_addresses or _is_exempt(target, variable("no_proxy")):
        return None
    unusable = OSError(f"the worker's {scheme.upper()}_PROXY or ALL_PROXY is not an http:// or https:// URL")
    try:
        parts = urlsplit(url if "://" in url else f"http://{url}")
        endpoint = Endpoint(parts.hostname or "", parts.port or DEFAULT_PORTS.get(parts.scheme, 0))
    except ValueError:
        raise unusable from None
    if not endpoint.host or parts.scheme not in DEFAULT_PORTS:
        raise unusable
    credentials = basic_credentials(unquote(parts.username or ""), unquote(parts.password or ""))
    headers = ((b"Proxy-Authorization", credentials),) if parts.username else ()
    return Upstream(endpoint, parts.scheme == "https", headers)


def basic_credentials(user: str, password: str) -> bytes:
    """Return the value of a header for HTTP Basic authentication."""
    return b"Basic " + base64.b64encode(f"{user}:{password}".encode(errors="surrogateescape"))


async def connect(target: Endpoint, allowed: AllowList, names: Names) -> Streams:
    """Connect directly to `target`, which the caller has already checked against the allow list.

    Raises:
        Blocked: The name resolves only to internal addresses, and `allowed` does not permit them.
        OSError: The name does not resolve, or no address accepts the connection.
    """
    async with asyncio.timeout(CONNECT_SECONDS):
        resolved: Sequence[str] = target.loopback_addresses or [target.host]
        if ip_address(resolved[0]) is None:
            resolved = await names.addresses(target.host)
        addresses = [address for each in resolved if (address := ip_address(each)) is not None]
        candidates = usable(addresses, target, allowed)
        if not candidates:
            raise Blocked(target, addresses[0]) if addresses else OSError("the name has no address")
        *others, last = _alternate_families(candidates)
        for address in others:
            try:
                async with asyncio.timeout(FALLBACK_SECONDS):
                    return await asyncio.open_connection(str(address), target.port)
            except OSError:
                continue
        return await asyncio.open_connection(str(last), target.port)


def usable(addresses: Sequence[Address], target: Endpoint, allowed: AllowList) -> list[Address]:
    """Return the `addresses` of `target` that are public or that the allow list explicitly permits."""
    return [each for each in addresses if allowed.allows_internal(target, each) or _is_public(each)]


def _is_exempt(target: Endpoint, no_proxy: str) -> bool:
    """Return True if a `NO_PROXY` value lists the destination by name, address or address range."""
    address = ip_address(target.host)
    for entry in no_proxy.lower().replace(",", " ").split():
        name = entry.lstrip("*.").removesuffix(f":{target.port}")
        if entry == "*" or f".{target.host}".endswith(f".{name}"):
            return True
        with suppress(ValueError):
            if address is not None and address in ipaddress.ip_network(name.strip("[]"), strict=False):
                return True
    return False


def _is_public(address: Address) -> bool:
    """Return True if an address is on the public internet and does not belong to this machine."""
    if address in _NAT64:
        address = ipaddress.IPv4Address(address.packed[-4:])
    local_addresses = (entry.address for entries in psutil.net_if_addrs().values() for entry in entries)
    return address.is_global and str(address) not in local_addresses


def _alternate_families(addresses: Sequence[Address]) -> list[Address]:
    """Reorder `addresses` to alternate between IPv4 and IPv6.

    They are tried in order. If IPv6 is broken, for example, an IPv4 address is then tried after one timeout
    at most.
    """
    preferred = [address for address in addresses if address.version == addresses[0].version]
    others = [address for address in addresses if address.version != addresses[0].version]
    return [each for pair in itertools.zip_longest(preferred, others) for each in pair if each is not None]


# Accepting connections and copying their bytes


class Server:
    """Serves any number of listening sockets from one thread, with a shared connection limit."""

    def __init__(self, connections_max: int = CONNECTIONS_MAX) -> None:
        self._connections_max = connections_max
        self._listeners: dict[socket.socket, Handler] = {}
        self._connections: dict[asyncio.Task[None], socket.socket] = {}
        self._is_closing = asyncio.Event()
        self._loop = asyncio.SelectorEventLoop()
        self._thread = threading.Thread(target=self._run, name="tessera-sandbox-network", daemon=True)
        self._thread.start()

    def serve(self, listener: socket.socket, handler: Handler) -> None:
        """Take over a listening socket, and call `handler` for each of its connections."""
        listener.setblocking(False)
        self._loop.call_soon_threadsafe(self._add, listener, handler)

    def watch(self, source: socket.socket, read: Callable[[], object]) -> None:
        """Call `read` whenever `source` has data. The caller closes that socket after this server."""
        self._loop.call_soon_threadsafe(self._loop.add_reader, source, read)

    def close(self) -> None:
        """Close all sockets, including those of open connections, and wait for the thread to end."""
        self._loop.call_soon_threadsafe(self._is_closing.set)
        self._thread.join()

    def _run(self) -> None:
        with asyncio.Runner(loop_factory=lambda: self._loop) as runner:  # cancels the handlers on exit
            runner.run(self._wait_until_closed())

    async def _wait_until_closed(self) -> None:
        await self._is_closing.wait()
        self._pause()
        while self._listeners:
            self._listeners.popitem()[0].close()

    def _add(self, listener: socket.socket, handler: Handler) -> None:
        self._listeners[listener] = handler
        self._resume()

    def _pause(self) -> None:
        for listener in self._listeners:
            self._loop.remove_reader(listener)

    def _resume(self) -> None:
        if len(self._connections) < self._connections_max:
            for listener in self._listeners:
                self._loop.add_reader(listener, self._accept, listener)

    def _accept(self, listener: socket.socket) -> None:
        try:
            connection, _ = listener.accept()
        except OSError:
            self._pause()
            self._loop.call_later(ACCEPT_RETRY_SECONDS, self._resume)
            return
        task = self._loop.create_task(_handle(connection, self._listeners[listener]))
        self._connections[task] = connection
        task.add_done_callback(self._finish)
        if len(self._connections) >= self._connections_max:
            self._pause()

    def _finish(self, task: asyncio.Task[None]) -> None:
        # The task may have been cancelled before it started. This runs after its transport has closed.
        self._connections.pop(task).close()
        self._resume()


async def splice(first: Streams, second: Streams) -> None:
    """Copy bytes in both directions until both have ended. Raise `OSError` if a connection fails."""
    try:
        async with asyncio.TaskGroup() as group:
            group.create_task(_copy(first[0], second[1]))
            group.create_task(_copy(second[0], first[1]))
    except ExceptionGroup as errors:  # `except*` would wrap the error again before Python 3.11.4
        raise errors.exceptions[0] from None


async def send(writer: asyncio.StreamWriter, data: bytes) -> None:
    """Write `data` and wait until it is flushed, so that closing the connection loses nothing."""
    writer.transport.set_write_buffer_limits(0 if writer.can_write_eof() else None)  # TLS needs a buffer
    writer.write(data)
    await writer.drain()


async def _copy(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    while data := await reader.read(CHUNK_BYTES):
        await send(writer, data)
    if writer.can_write_eof():
        with suppress(OSError):  # the peer has gone, but what it sent must still be delivered
            writer.write_eof()
    else:  # TLS has no half-close here
        writer.close()


async def _handle(connection: socket.socket, handler: Handler) -> None:
    with suppress(OSError):
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        reader, writer = await asyncio.open_connection(sock=connection)
        try:
            await handler((reader, writer))
        finally:
            writer.transport.abort()
