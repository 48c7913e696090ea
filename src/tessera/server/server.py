"""Run the service on uvicorn, with the limits that a server needs if no proxy protects it.

uvicorn's httptools protocol bounds neither headers nor pipelined requests, and has no timeout for a slow
request head or for a client that stops reading. `_Connection` adds those limits.

A request's *head* is its request line and headers. A closing connection *lingers* by discarding further input
for a moment, so that the client gets the last response instead of a connection reset.

Why: docs/decisions/libraries.md#http
"""

from __future__ import annotations

import asyncio
import socket
import ssl
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, nullcontext, suppress
from functools import partial
from types import SimpleNamespace
from typing import Any, Final, cast

import httptools
import uvicorn
from uvicorn.protocols.http.httptools_impl import STATUS_LINE, HttpToolsProtocol, RequestResponseCycle

from tessera.core.errors import (
    HeadersTooLarge,
    InvalidRequest,
    TargetTooLong,
    TesseraError,
    Unavailable,
)
from tessera.core.limits import HEAD_BYTES_MAX, HEADERS_MAX, STOP_SECONDS_MAX, WRITE_BYTES, WRITE_SECONDS_MAX
from tessera.server.asgi import Handler, serve_request
from tessera.server.http.request import Pairs
from tessera.server.http.responses import Response

BACKLOG: Final = 2_048
TARGET_BYTES_MAX: Final = 52 << 10  # a request's path and query; fits the longest percent-encoded search
HEAD_SECONDS_MAX: Final = 10  # from the start of a connection or request to the end of its headers
IDLE_SECONDS_MAX: Final = 75  # keep-alive timeout between requests
PIPELINED_MAX: Final = 16  # stop reading from a connection with this many requests waiting
LINGER_SECONDS: Final = 2  # how long input is still discarded after the last response
DRAIN_SECONDS: Final = 1.0  # how long a stopping service keeps serving open connections

_PIECE_BYTES: Final = 8 << 10  # parsed at a time: a few hundred minimal requests
_UNPARSED_BYTES_MAX: Final = 2 << 20
_HEAD_TOO_LARGE: Final = f"the request line and headers exceed the limit of {HEAD_BYTES_MAX} bytes"
_MALFORMED: Final = "malformed HTTP request; send valid HTTP/1.1, with one Host header"
Reject = Callable[[TesseraError], Response]


def configure(
    handler: Handler, reject: Reject, on_accept: Callable[[], None], tls: ssl.SSLContext | None = None
) -> uvicorn.Config:
    """Return uvicorn's settings. `reject` returns the response to a request that does not reach `handler`."""
    config = uvicorn.Config(
        partial(serve_request, handler),
        interface="asgi3",
        http=cast("type[HttpToolsProtocol]", partial(_Connection, reject, on_accept)),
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


class _Connection(HttpToolsProtocol):
    """One client's connection."""

    def __init__(self, reject: Reject, on_accept: Callable[[], None], **arguments: Any) -> None:
        super().__init__(**arguments)
        on_accept()
        self._reject = reject
        self._unanswered: list[RequestResponseCycle] = []
        self._non_body_bytes = 0  # since the start of the head, or since the last part of the body
        self._is_in_body = False
        self._unparsed = bytearray()
        self._error: TesseraError | None = None  # the last response; further input is discarded
        self._is_lingering = False
        self._head_timer: asyncio.TimerHandle | None = None
        self._write_timer: asyncio.TimerHandle | None = None

    def connection_made(self, transport: Any) -> None:
        super().connection_made(transport)
        transport.set_write_buffer_limits(2 * WRITE_BYTES)  # the default for TLS is much higher
        # uvicorn writes responses to this wrapper, so that it closes the connection through `_close`.
        self._for_responses: Any = SimpleNamespace(
            write=transport.write, is_closing=transport.is_closing, close=self._close
        )
        self._time_head()

    def connection_lost(self, exc: Exception | None) -> None:
        super().connection_lost(exc)
        for cycle in self._unanswered:  # uvicorn notifies only the last of several pipelined requests
            _disconnect(cycle)
        for timer in filter(None, (self._head_timer, self._write_timer, self.timeout_keep_alive_task)):
            timer.cancel()  # which frees the buffers

    def data_received(self, data: bytes) -> None:
        if self._error is not None or self._is_lingering:
            return
        self._unset_keepalive_if_required()
        self._unparsed += data
        while self._unparsed and len(self._unanswered) <= PIPELINED_MAX:
            piece = bytes(self._unparsed[:_PIECE_BYTES])
            del self._unparsed[:_PIECE_BYTES]
            self._non_body_bytes += len(piece)
            try:
                self._parse(piece)
            except httptools.HttpParserError as error:  # its message may quote the request
                cause = error.__context__
                self._refuse(cause if isinstance(cause, TesseraError) else InvalidRequest(_MALFORMED))
            if self._non_body_bytes > HEAD_BYTES_MAX + _PIECE_BYTES:
                self._refuse(HeadersTooLarge(_HEAD_TOO_LARGE))
        if len(self._unparsed) > _UNPARSED_BYTES_MAX:  # uvicorn resumes reading whenever a handler reads
            self._refuse(InvalidRequest("too many pipelined requests; wait for the responses"))
        elif self._unparsed:
            self.flow.pause_reading()
        self._time_head()

    def _parse(self, data: bytes) -> None:
        """Pass input to the parser.

        The parser ends a request that offers an upgrade after its headers, and would take its body for the
        next request. Such a request is repeated without the offer (RFC 9110, 7.8).
        """
        try:
            self.parser.feed_data(data)
        except httptools.HttpParserUpgrade as upgrade:
            line = b"%b %b HTTP/%b" % (
                self.parser.get_method(),
                self.url,
                self.parser.get_http_version().encode(),
            )
            headers = [b"%b: %b" % header for header in self.headers if header[0] != b"upgrade"]
            self.parser = httptools.HttpRequestParser(self)
            self.parser.set_dangerous_leniencies(lenient_data_after_close=True)
            self._unparsed[:0] = b"\r\n".join([line, *headers, b"", data[upgrade.args[0] :]])

    def on_header(self, name: bytes, value: bytes) -> None:
        if not self._is_in_body:  # a trailer could smuggle a header past a proxy's checks
            super().on_header(name, value)

    def on_headers_complete(self) -> None:
        _check_head(self.parser.get_method(), self.parser.get_http_version(), self.url, self.headers)
        self._non_body_bytes = 0
        if not self.parser.should_upgrade():
            super().on_headers_complete()
            self.cycle.transport = self._for_responses
            self._unanswered.append(self.cycle)
            self._is_in_body = True

    def on_body(self, body: bytes) -> None:
        self._non_body_bytes = 0
        super().on_body(body)

    def on_message_complete(self) -> None:
        if self._is_in_body:
            self._is_in_body = False
            super().on_message_complete()

    def on_response_complete(self) -> None:
        del self._unanswered[:1]
        if self._error is not None and not self._unanswered:
            self._refuse(self._error)  # first, so that uvicorn does not start the refused request
        if self._is_lingering:
            return
        super().on_response_complete()
        if self._unparsed and not self.transport.is_closing():
            self.data_received(b"")

    def pause_writing(self) -> None:
        super().pause_writing()
        self._write_timer = self.loop.call_later(WRITE_SECONDS_MAX, self.transport.abort)

    def resume_writing(self) -> None:
        super().resume_writing()
        if self._write_timer is not None:
            self._write_timer.cancel()

    def shutdown(self) -> None:
        """Close after one more response or a pause, so that a request on its way gets no connection reset."""
        self.retire(DRAIN_SECONDS)
        self.loop.call_later(DRAIN_SECONDS, self._close_when_idle)

    def _close_when_idle(self) -> None:
        if self not in self.connections:
            return
        if self._unanswered or self.transport.get_write_buffer_size():
            self.loop.call_later(DRAIN_SECONDS, self._close_when_idle)
        else:
            self.transport.abort()  # closing a TLS connection would wait for the client

    def _time_head(self) -> None:
        """Limit the time for input that no handler reads: a head, or the body of a refused request."""
        if self._head_timer is None and not self._unanswered:
            self._head_timer = self.loop.call_later(HEAD_SECONDS_MAX, self._on_slow_head)
        elif self._head_timer is not None and self._unanswered:
            self._head_timer.cancel()
            self._head_timer = None

    def _on_slow_head(self) -> None:
        if self._non_body_bytes:
            detail = f"the headers did not arrive within {HEAD_SECONDS_MAX} seconds; try again"
            self._refuse(Unavailable(detail, definite=True))
        self.transport.close()

    def _refuse(self, error: TesseraError) -> None:
        """Respond with an error and close the connection, after the responses to any earlier requests."""
        has_response = self._is_in_body and self.cycle.response_started
        if self._is_in_body and self._unanswered:
            _disconnect(self._unanswered.pop())
        self._is_in_body = False
        self._error = error
        self._unparsed.clear()
        if self._unanswered:
            return
        if not (has_response or self._is_lingering or self.transport.is_closing()):
            response = self._reject(error)
            headers = [
                *response.headers,
                (b"content-length", b"%d" % len(response.body)),
                (b"connection", b"close"),
            ]
            head = b"".join([b"%b: %b\r\n" % header for header in headers])
            self.transport.write(STATUS_LINE[response.status] + head + b"\r\n" + response.body)
        self._close()

    def _close(self) -> None:
        """Close the connection, lingering first if the client may still be sending."""
        has_input = self._is_in_body or self._error is not None
        if not has_input or self.transport.is_closing() or not self.transport.can_write_eof():
            self.transport.close()
        elif not self._is_lingering:
            self._is_lingering = True
            self._unparsed.clear()
            self.flow.resume_reading()
            self.transport.write_eof()
            self.loop.call_later(LINGER_SECONDS, self.transport.close)


def _disconnect(cycle: RequestResponseCycle) -> None:
    cycle.disconnected = True
    cycle.message_event.set()


def _check_head(method: bytes, version: str, target: bytes, headers: Pairs) -> None:
    """Raise `InvalidRequest` if a complete head is too large, or if a proxy could read it differently."""
    if len(target) > TARGET_BYTES_MAX:
        raise TargetTooLong(f"the request target exceeds the limit of {TARGET_BYTES_MAX} bytes")
    if len(headers) > HEADERS_MAX:
        raise HeadersTooLarge(f"the request has more than {HEADERS_MAX} headers")
    # Each header line also has ": " and a line break, which are 4 bytes.
    if len(target) + sum([len(name) + len(value) + 4 for name, value in headers]) > HEAD_BYTES_MAX:
        raise HeadersTooLarge(_HEAD_TOO_LARGE)
    names = [name for name, _ in headers]
    if version == "1.1":
        is_valid = names.count(b"host") == 1
    else:
        is_valid = version == "1.0" and names.count(b"host") <= 1 and b"transfer-encoding" not in names
    if method == b"CONNECT" or not is_valid:
        raise InvalidRequest(_MALFORMED)
