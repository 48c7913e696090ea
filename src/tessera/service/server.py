"""Run the service on uvicorn, with the limits that a server needs if no proxy protects it.

uvicorn has no timeout for a slow request head or for a client that stops reading, so `_Connection` adds them.

Why: docs/decisions/libraries.md#the-http-server
"""

from __future__ import annotations

import asyncio
import re
import socket
import ssl
import sys
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, nullcontext, suppress
from functools import partial
from http import HTTPStatus
from typing import Any, Final, cast
from urllib.parse import unquote

import h11
import uvicorn
from uvicorn.protocols.http.h11_impl import H11Protocol

from tessera.core.errors import (
    HeadersTooLarge,
    InvalidRequest,
    TargetTooLong,
    TesseraError,
    Unavailable,
    UnsupportedMedia,
)
from tessera.core.limits import HEAD_BYTES_MAX, HEADERS_MAX, STOP_SECONDS_MAX, WRITE_BYTES, WRITE_SECONDS_MAX
from tessera.service.asgi import Handler, serve_request
from tessera.service.http.exchange import Scope
from tessera.service.http.responses import Response

BACKLOG: Final = 2_048
TARGET_BYTES_MAX: Final = 52 << 10  # a request's path and query; fits the longest percent-encoded search
HEAD_SECONDS_MAX: Final = 10  # from the start of a connection or request to the end of its headers
IDLE_SECONDS_MAX: Final = 75  # keep-alive timeout between requests
DRAIN_SECONDS: Final = 1.0  # how long a stopping service keeps serving open connections

_HEAD_TOO_LARGE: Final = f"the request line and headers exceed the limit of {HEAD_BYTES_MAX} bytes"
_ORIGIN: Final = re.compile(rb"https?://[^/]*", re.IGNORECASE)
Reject = Callable[[TesseraError], Response]


def configure(
    handler: Handler, reject: Reject, on_accept: Callable[[], None], tls: ssl.SSLContext | None = None
) -> uvicorn.Config:
    """Return uvicorn's settings. `reject` returns the response to a request that does not reach `handler`."""
    config = uvicorn.Config(
        partial(serve_request, handler),
        interface="asgi3",
        http=cast("type[H11Protocol]", partial(_Connection, reject, on_accept)),
        h11_max_incomplete_event_size=HEAD_BYTES_MAX,
        ws="none",
        lifespan="off",
        backlog=BACKLOG,
        ssl_context_factory=None if tls is None else lambda *_: tls,
        timeout_keep_alive=IDLE_SECONDS_MAX,
        timeout_graceful_shutdown=STOP_SECONDS_MAX,
        reset_contextvars=True,  # or a request could inherit the previous one's trace
        proxy_headers=False,  # the service decides which proxy to trust
        server_header=False,
        log_config=None,
        access_log=False,  # it would show paths and queries
        workers=1,  # whatever WEB_CONCURRENCY says
    )
    config.load()
    return config


@asynccontextmanager
async def serving(config: uvicorn.Config, sockets: list[socket.socket]) -> AsyncIterator[None]:
    """Serve on listening sockets during the `with` block. Then close them and finish the running requests."""
    for sock in sockets:
        # Otherwise the kernel takes megabytes of output at a time, which hides a slow client's progress.
        with suppress(AttributeError, OSError):  # not every system has this option
            sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NOTSENT_LOWAT, 4 * WRITE_BYTES)
    server = _Server(config)
    running = asyncio.create_task(server.serve(sockets))
    try:
        yield
    finally:
        for connection in list(server.server_state.connections):
            connection.shutdown()  # uvicorn notices `should_exit` only after long polls have been answered
        server.should_exit = True
        await running


class _Server(uvicorn.Server):
    def capture_signals(self) -> Any:
        """Leave signals to the caller, which must end long polls before the server can stop."""
        return nullcontext()


class _Connection(H11Protocol):
    """One client's connection."""

    def __init__(self, reject: Reject, on_accept: Callable[[], None], **arguments: Any) -> None:
        super().__init__(**arguments)
        on_accept()
        self._reject = reject
        self._app = self.app
        self.app = self._run_checked
        self._head_timer: asyncio.TimerHandle | None = None
        self._write_timer: asyncio.TimerHandle | None = None

    def connection_made(self, transport: Any) -> None:
        super().connection_made(transport)
        transport.set_write_buffer_limits(2 * WRITE_BYTES)  # the default for TLS is much higher
        self._time_head()

    def connection_lost(self, exc: Exception | None) -> None:
        super().connection_lost(exc)
        for timer in filter(None, (self._head_timer, self._write_timer, self.timeout_keep_alive_task)):
            timer.cancel()  # which frees the buffers
        del self.app

    def handle_events(self) -> None:
        super().handle_events()
        self._time_head()

    def pause_writing(self) -> None:
        super().pause_writing()
        self._write_timer = self.loop.call_later(WRITE_SECONDS_MAX, self.transport.abort)

    def resume_writing(self) -> None:
        super().resume_writing()
        if self._write_timer is not None:
            self._write_timer.cancel()

    def send_400_response(self, msg: str) -> None:
        """Refuse what the parser has rejected. Its message is omitted, because that quotes the request."""
        errors = {
            HTTPStatus.REQUEST_HEADER_FIELDS_TOO_LARGE: HeadersTooLarge(_HEAD_TOO_LARGE),
            HTTPStatus.NOT_IMPLEMENTED: UnsupportedMedia(
                "unsupported Transfer-Encoding; only chunked is accepted"
            ),
        }
        malformed = InvalidRequest("malformed HTTP request; send valid HTTP/1.1, with one Host header")
        self._refuse(
            errors.get(HTTPStatus(cast(h11.ProtocolError, sys.exception()).error_status_hint), malformed)
        )

    def shutdown(self) -> None:
        """Close after one more response or a pause, so that a request on its way gets no connection reset."""
        self.retire(DRAIN_SECONDS)
        self.loop.call_later(DRAIN_SECONDS, self._close_when_idle)

    @property
    def _is_idle(self) -> bool:
        return self.cycle is None or self.cycle.response_complete

    def _close_when_idle(self) -> None:
        if self._is_idle and not self.transport.get_write_buffer_size():
            self.transport.abort()  # closing a TLS connection would wait for the client
        elif self in self.connections:
            self.loop.call_later(DRAIN_SECONDS, self._close_when_idle)

    def _time_head(self) -> None:
        """Limit the time for input that no handler reads: a head, or the body of a refused request."""
        if self._head_timer is None:
            if self._is_idle and self.timeout_keep_alive_task is None:
                self._head_timer = self.loop.call_later(HEAD_SECONDS_MAX, self._on_slow_head)
        elif not self._is_idle:
            self._head_timer.cancel()
            self._head_timer = None

    def _on_slow_head(self) -> None:
        if self.conn.trailing_data[0]:
            detail = f"the headers did not arrive within {HEAD_SECONDS_MAX} seconds; try again"
            self._refuse(Unavailable(detail, definite=True))
        self.transport.close()

    async def _run_checked(self, scope: Scope, receive: Any, send: Any) -> None:
        if error := _head_error(scope):
            self._refuse(error)
            return
        if origin := _ORIGIN.match(scope["raw_path"]):  # a target may be an absolute URL (RFC 9112, 3.2.2)
            scope["raw_path"] = scope["raw_path"][origin.end() :] or b"/"
            scope["path"] = unquote(scope["raw_path"])
        await self._app(scope, receive, send)

    def _refuse(self, error: TesseraError) -> None:
        """Close the connection, with an error response unless the request already has a response."""
        if self.conn.our_state in (h11.IDLE, h11.SEND_RESPONSE) and not self.transport.is_closing():
            response = self._reject(error)
            headers = [
                *response.headers,
                (b"content-length", b"%d" % len(response.body)),
                (b"connection", b"close"),
            ]
            head = h11.Response(
                status_code=response.status, headers=headers, reason=HTTPStatus(response.status).phrase
            )
            self.transport.write(self.conn.send(head) + response.body)
        if self.cycle is not None:
            self.cycle.disconnected = True
        self.transport.close()


def _head_error(scope: Scope) -> TesseraError | None:
    """Return the error for a complete head that is too large, or that a proxy could read differently."""
    headers = scope["headers"]
    target_bytes = len(scope["raw_path"]) + len(query := scope["query_string"]) + bool(query)  # with the "?"
    if target_bytes > TARGET_BYTES_MAX:
        return TargetTooLong(f"the request target exceeds the limit of {TARGET_BYTES_MAX} bytes")
    if len(headers) > HEADERS_MAX:
        return HeadersTooLarge(f"the request has more than {HEADERS_MAX} headers")
    if target_bytes + sum([len(name) + len(value) + 4 for name, value in headers]) > HEAD_BYTES_MAX:
        return HeadersTooLarge(_HEAD_TOO_LARGE)
    names = dict(headers)
    if b"transfer-encoding" in names and (b"content-length" in names or scope["http_version"] != "1.1"):
        return InvalidRequest("Transfer-Encoding needs HTTP/1.1 and excludes Content-Length; send only one")
    if scope["http_version"] not in ("1.1", "1.0"):
        return InvalidRequest("unsupported HTTP version; use HTTP/1.1")
    if scope["method"] == "CONNECT":
        return InvalidRequest("CONNECT is not supported; this service is not a proxy")
    return None
