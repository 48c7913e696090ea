"""The HTTP proxy that enforces a sandbox's host allow list. It runs in the worker, outside the sandbox.

It tunnels `CONNECT` requests without decrypting them, and forwards one plain HTTP request per connection.

All commands of a worktree share one proxy but can have different allow lists. Each allow list has its own
proxy password, which the command receives in its `HTTPS_PROXY` variable.
"""

from __future__ import annotations

import asyncio
import hmac
import os
import re
from collections.abc import Callable, Iterable, Mapping
from contextlib import ExitStack, suppress
from http import HTTPStatus
from typing import Final

import h11

from tessera.repository.permissions import hosts
from tessera.repository.sandbox import connections
from tessera.repository.sandbox.connections import (
    CHUNK_BYTES,
    Blocked,
    Resolver,
    Streams,
    Upstream,
    send,
    splice,
)

Headers = list[tuple[bytes, bytes]]

USER: Final = "tessera"
HEAD_BYTES_MAX: Final = 65_536  # the request line or status line, and the headers
HEAD_SECONDS: Final = 30.0
# Most clients show only the status line when a tunnel is refused.
BLOCKED_REASON: Final = "Blocked by the network setting in the [sandbox] section of swarm.toml"
_HTTP_URL: Final = re.compile(r"http://(?P<authority>[^/?#]*)(?P<path>[^#]*)", re.IGNORECASE)
_HOP_BY_HOP: Final = (b"connection", b"host", b"keep-alive", b"te", b"upgrade")
_CLOSE: Final = (b"Connection", b"close")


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
        self._names = connections.Names(resolver)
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
                upstream = connections.upstream_for(target, scheme, self._env)
                remote = await (
                    upstream.connect() if upstream else connections.connect(target, allowed, self._names)
                )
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
        given = b"%s %s" % (scheme.title(), encoded)
        for allowed, password in self._passwords.items():
            if hmac.compare_digest(given, connections.basic_credentials(USER, password)):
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
        async with asyncio.timeout(connections.CONNECT_SECONDS):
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
