"""One HTTP request on an ASGI server: its path and headers, its body, and the writer of its response."""

from __future__ import annotations

import asyncio
import re
from collections.abc import Awaitable, Callable, MutableMapping
from contextlib import suppress
from typing import Any, Final
from urllib.parse import quote, unquote

from msgspec import Struct

from tessera.access.grants import Caller
from tessera.core.errors import InvalidRequest
from tessera.core.limits import WRITE_BYTES, WRITE_SECONDS_MAX
from tessera.server.http.request_parsing import Headers

Scope = MutableMapping[str, Any]
Message = MutableMapping[str, Any]
Receive = Callable[[], Awaitable[Message]]
Send = Callable[[Message], Awaitable[None]]
Pairs = list[tuple[bytes, bytes]]
WaitForDisconnect = Callable[[], Awaitable[object]]

_PREFIX: Final = re.compile(rb"(/[\w~-][\w.~-]*)+")  # a valid `X-Forwarded-Prefix`
_CONTROL_CHARACTER: Final = re.compile(rb"[\x00-\x08\n-\x1f\x7f]")
_CLIENT_CLOSED_REQUEST: Final = 499  # the status that nginx has established
_BODY_WAS_DROPPED: Final = (
    "the ASGI server did not pass on the request's body, as uvicorn's httptools parser does after an Upgrade "
    "header; start uvicorn with `--http h11`, or make the client use HTTP/1.1"
)


class Request:
    """An HTTP request, with its route, operation and caller once they are known."""

    __slots__ = ("caller", "exchange", "headers", "id", "method", "path", "query", "root_path", "route",
                 "started_us", "verb")  # fmt: skip

    def __init__(self, scope: Scope, exchange: Exchange) -> None:
        self.method: str = scope["method"]
        # Both are percent-encoded: where the application is mounted, and the path below that.
        self.root_path = ""
        self.path: str = (scope.get("raw_path") or b"").decode("latin-1")
        if scope.get("root_path") or self.path != scope["path"]:
            self.root_path = quote(scope.get("root_path", "").rstrip("/"))
            self.path = _encoded(_path_below_mount(scope), scope.get("raw_path") or b"")
        self.query: bytes = scope["query_string"]
        self.headers = Headers((name.lower(), value) for name, value in scope["headers"])
        self.exchange = exchange
        self.id = ""
        self.started_us = 0
        self.route = "-"  # the path's template, once one has matched
        self.verb: str | None = None  # the operation's name
        self.caller: Caller | None = None

    @property
    def base_path(self) -> str:
        """The path under which the client sees the service: its mount point, or what a proxy has stripped.

        Responses that contain it are never cached, so a forged `X-Forwarded-Prefix` affects only its sender.
        """
        if self.root_path:
            return self.root_path
        prefix = (self.headers.single(b"x-forwarded-prefix") or b"").rstrip(b"/")
        return prefix.decode() if _PREFIX.fullmatch(prefix) else ""


class ClientDisconnected(Exception):
    """Raised when the client disconnects, so there is no one to respond to."""


class Endpoints(Struct, frozen=True):
    """The two ends of a connection. Empty values mean "unknown", as on a Unix socket."""

    client_host: str
    client_port: int
    server_port: int
    is_tls: bool


class Exchange:
    """The body of a request and the writer of its response.

    Respond once: with `reply`, or with `start`, `write` and `end`. Output for a client that has disconnected
    is discarded. A client that stops reading counts as disconnected after `WRITE_SECONDS_MAX`. After the
    request's handler, call `flush` and then `close`.
    """

    def __init__(self, scope: Scope, receive: Receive, send: Send) -> None:
        client_host, client_port = scope.get("client") or ("", 0)
        _, server_port = scope.get("server") or ("", 0)
        self.endpoints = Endpoints(client_host, client_port, server_port or 0, scope.get("scheme") == "https")
        self.has_unread_body = True
        self._receive = receive
        self._send = send
        self._is_head = scope["method"] == "HEAD"
        self._missing_bytes = _minimum_body_size(scope)
        self._closed = asyncio.Event()
        self._may_send = True  # also after a disconnect, because middleware waits for a complete response
        self._watcher: asyncio.Task[Message] | None = None
        self._middleware_error: Exception | None = None
        self._has_started = False
        self._unsent_head: Message | None = None
        self._unsent_reply: bytes | None = None

    async def read(self) -> bytes:
        """Return the next part of the body, or empty bytes at its end.

        Raises `ClientDisconnected`, or `InvalidRequest` if the body is shorter than its headers announce.
        """
        piece = b""
        while self.has_unread_body and not piece:
            message = await self._next_message()
            if self.is_closing():
                raise ClientDisconnected
            piece = message.get("body", b"")
            self._missing_bytes -= len(piece)
            self.has_unread_body = message.get("more_body", False)
            if not self.has_unread_body:
                # Wait for only one more message: some middleware replays the body on every call.
                self._watcher = asyncio.create_task(self._next_message())
        if self._missing_bytes > 0 and not self.has_unread_body:
            raise InvalidRequest(_BODY_WAS_DROPPED)
        return piece

    def is_closing(self) -> bool:
        """Return True if the client has disconnected."""
        return self._closed.is_set()

    async def wait_for_disconnect(self) -> None:
        """Wait until the client disconnects, discarding any body."""
        with suppress(ClientDisconnected, InvalidRequest):
            while self.has_unread_body:
                await self.read()
        await self._closed.wait()

    def reply(self, status: int, headers: Pairs, body: bytes) -> None:
        """Keep a complete response for `flush`. If another has already started, leave that unfinished."""
        if not self._has_started:
            self.start(status, headers)
            self._unsent_reply = body

    def start(self, status: int, headers: Pairs, length: int | None = None) -> None:
        """Start a streamed response, whose body has `length` bytes if that is known."""
        # A value, such as a blob's stored content type, must not be able to add another header.
        if _CONTROL_CHARACTER.search(b"".join([value for _, value in headers])):
            raise ValueError("a response header contains a control character")
        if length is not None:
            headers = [*headers, (b"content-length", b"%d" % length)]
        self._has_started = True
        self._unsent_head = {"type": "http.response.start", "status": int(status), "headers": headers}

    async def write(self, piece: bytes) -> None:
        """Write part of a streamed response, as fast as the client reads it."""
        for start in range(0, len(piece), WRITE_BYTES):  # accepting each shows that a slow client still reads
            await self._send_body(piece[start : start + WRITE_BYTES], more_body=True)

    async def end(self) -> None:
        """Finish a streamed response."""
        await self._send_body(b"", more_body=False)

    async def flush(self) -> None:
        """Send the response that was passed to `reply`, or raise what `receive` has raised."""
        if self._middleware_error is not None:
            raise self._middleware_error
        if not self._has_started:
            self.reply(_CLIENT_CLOSED_REQUEST, [], b"")
        if self._unsent_reply is not None:
            # Hold back the last piece, so that it can also end the response.
            await self.write(self._unsent_reply[:-WRITE_BYTES])
            await self._send_body(self._unsent_reply[-WRITE_BYTES:], more_body=False)

    def close(self) -> None:
        """Treat the client as disconnected, and send nothing more."""
        self._may_send = False
        self._closed.set()
        if self._watcher is not None:
            self._watcher.cancel()

    async def _next_message(self) -> Message:
        try:
            message = await self._receive()
        except Exception as error:  # middleware can reject a body this way, and then responds itself
            self._middleware_error = error
            message = {"type": "http.disconnect"}
        if message["type"] == "http.disconnect":
            self._closed.set()
        return message

    async def _send_body(self, data: bytes, *, more_body: bool) -> None:
        if not self._may_send:
            return
        body = b"" if self._is_head else bytes(data)
        try:
            async with asyncio.timeout(WRITE_SECONDS_MAX):
                if self._unsent_head is not None:
                    await self._send(self._unsent_head)
                    self._unsent_head = None
                await self._send({"type": "http.response.body", "body": body, "more_body": more_body})
        except OSError:  # a timeout, or the server's way to report a disconnect
            self.close()


def _path_below_mount(scope: Scope) -> str:
    """Return the decoded path without the mount point.

    `root_path` can start with a part that a proxy has stripped from the path. Starlette reports that part as
    `app_root_path`.
    """
    path: str = scope["path"]
    root_path = scope.get("root_path", "").rstrip("/")
    for prefix in (root_path, root_path.removeprefix(scope.get("app_root_path", ""))):
        if f"{path}/".startswith(f"{prefix}/"):
            return path.removeprefix(prefix) or "/"
    return path


def _encoded(path: str, raw_path: bytes) -> str:
    """Return `path` as the client has encoded it, because `%2F` in a name differs from a slash."""
    raw = raw_path.decode("latin-1")
    mount_depth = unquote(raw).removesuffix(path).count("/")
    encoded = "/" + raw.split("/", mount_depth + 1)[-1]
    return encoded if unquote(encoded) == path else quote(path)  # middleware may have rewritten the path


def _minimum_body_size(scope: Scope) -> int:
    """Return the size below which a body cannot be trusted to be complete.

    A dropped body must never pass for an empty one, which is a valid request for an unrestricted API key.
    """
    headers = {name.lower(): value for name, value in scope["headers"]}
    if b"transfer-encoding" in headers:
        return 1 if b"upgrade" in headers else 0
    try:
        return int(headers.get(b"content-length", b"0"))
    except ValueError:  # the service rejects this header
        return 0
