"""The server's side of an HTTP/1.1 connection, on asyncio and the httptools parser.

Small, frequent requests run without a task (the "fast path"). Limits guard against slow or oversized headers,
malformed requests, unbounded pipelining, clients that keep sending after an error, and clients that never
read.

Why: docs/decisions/service.md#the-service-manages-its-own-connections
"""

from __future__ import annotations

import asyncio
from collections import deque
from typing import Any, Final, Protocol

from httptools import HttpParserError, HttpParserUpgrade, HttpRequestParser, parse_url

from tessera.core.errors import TesseraError, Unavailable
from tessera.core.limits import HEAD_BYTES_MAX, HEADERS_MAX, SECOND_US, WRITE_BYTES, WRITE_SECONDS_MAX
from tessera.core.runtime import Runtime
from tessera.service.http.application import Application, FastHandler
from tessera.service.http.exchange import Endpoints, Pairs
from tessera.service.http.request import Request
from tessera.service.http.request_parsing import Headers
from tessera.service.servers import request_head
from tessera.service.servers.socket_exchange import SocketExchange

FEED_BYTES: Final = 16 << 10  # bytes fed to the HTTP parser at a time: a few hundred minimal requests
PIPELINED_MAX: Final = 16  # stop reading from a connection with this many pipelined requests waiting
HEAD_SECONDS_MAX: Final = 10  # from the start of a connection or request to the end of its headers
LINGER_SECONDS: Final = 2  # how long input is still read and discarded after a request is rejected
IDLE_SECONDS_MAX: Final = 75  # keep-alive timeout between requests

# Stop reading from a connection whose requests hold this much body that no handler has read.
_RECEIVED_BYTES_MAX: Final = 256 << 10


class ServerContext(Protocol):
    """The part of a server that its connections use."""

    app: Application
    runtime: Runtime
    loop: asyncio.AbstractEventLoop
    connections: set[Connection]

    def start(self, request: Request, exchange: SocketExchange) -> None:
        """Handle a request in a new task."""


class Connection(asyncio.Protocol):
    """One client connection. Its requests are handled one at a time, in order."""

    def __init__(self, server: ServerContext) -> None:
        self._server = server
        self._parser = self._new_parser()
        self._changed = asyncio.Event()
        self.active: SocketExchange | None = None  # of the request that is being handled
        self._pipeline: deque[tuple[Request, SocketExchange]] = deque()  # the requests that wait behind it
        self._incoming: SocketExchange | None = None  # of the request whose body is arriving
        self._fast_handler: FastHandler | None = None  # for that request, if eligible for the fast path
        self._begun = False  # the next request has started; blank lines do not count
        self._non_body_bytes = 0  # bytes since the start of the head, or since the last body byte
        self._unparsed = b""  # not yet passed to the parser; reading is paused while there is any
        self._feeding = False
        self._idle_us: int | None = None  # when a sweep first found the connection idle
        self._write_paused_us: int | None = None  # when the client stopped reading
        self._pending_error: TesseraError | None = None  # the error to send before closing
        self._has_ended = False  # no more responses will be sent

    # The methods that asyncio calls

    def connection_made(self, transport: Any) -> None:
        """Register the connection and start the header timeout."""
        self.transport: asyncio.Transport = transport
        self.transport.set_write_buffer_limits(2 * WRITE_BYTES)  # the default for TLS is much higher
        self.endpoints = _endpoints_of(transport)
        self._head_started_us: int | None = self._server.runtime.elapsed_us()
        self._server.connections.add(self)

    def connection_lost(self, exc: Exception | None) -> None:
        """Notify the running request that the client has disconnected."""
        self._server.connections.discard(self)
        if self.active is not None:
            self.active.is_abandoned = True
        self._has_ended = True
        self._changed.set()
        # Break the reference cycles, so that buffers are freed without waiting for the garbage collector.
        self.active = self._incoming = self._fast_handler = None
        self._pipeline.clear()
        del self._parser

    def data_received(self, data: bytes) -> None:
        """Handle incoming bytes, which may hold part of a request or several requests."""
        if self._has_ended or self._pending_error is not None:
            return
        self._unparsed += data
        self.advance()

    def pause_writing(self) -> None:
        """Start the write timeout, because the client has stopped reading."""
        self._write_paused_us = self._server.runtime.elapsed_us()

    def resume_writing(self) -> None:
        """Clear the write timeout and resume handling requests."""
        self._write_paused_us = None
        if self.active is not None:
            self.active.flush()
        self.advance()

    # Flow control

    @property
    def is_write_paused(self) -> bool:
        """True if the client has stopped reading."""
        return self._write_paused_us is not None

    @property
    def _may_respond(self) -> bool:
        return self._write_paused_us is None and not (self._has_ended or self.transport.is_closing())

    async def changed(self) -> None:
        """Wait until input arrives, the client resumes reading, or the connection is lost."""
        self._changed.clear()
        await self._changed.wait()

    def advance(self) -> None:
        """Parse as much input as the limits allow, and start the next request if it is its turn."""
        if self._feeding:
            return
        self._feeding = True
        while self._unparsed and self._may_respond and self._has_capacity():
            piece = self._unparsed[:FEED_BYTES]
            self._unparsed = self._unparsed[FEED_BYTES:]
            self._feed(piece)
        self._feeding = False
        self._changed.set()
        if self.active is None and self._may_respond:
            self._start_next()
        if self._unparsed and not self.transport.is_closing():
            self.transport.pause_reading()
        elif not self.transport.is_closing():
            self.transport.resume_reading()

    def _has_capacity(self) -> bool:
        """Return False if more input would let one client exhaust memory or monopolise the event loop."""
        held = sum(len(exchange.received) for _, exchange in self._pipeline) if self._pipeline else 0
        if self.active is not None and self.active.has_unread_body:
            held += len(self.active.received)
        return len(self._pipeline) < PIPELINED_MAX and held < _RECEIVED_BYTES_MAX

    def _start_next(self) -> None:
        if self._pipeline:
            request, self.active = self._pipeline.popleft()
            self._server.start(request, self.active)
        elif self._pending_error is not None:
            request = Request("-", "-", b"", Headers(()), SocketExchange(self))
            self._server.app.reject_malformed(request, self._pending_error)

    def on_response(self, exchange: SocketExchange) -> None:
        """After a response, close the connection, start the next request, or go idle."""
        self.active = self._idle_us = None
        if not exchange.keep_alive:
            self._close(linger=exchange.has_unread_body)
        elif self._pipeline or self._unparsed or self._pending_error is not None:
            self.advance()

    # Parsing

    def _new_parser(self) -> HttpRequestParser:
        parser = HttpRequestParser(self)
        # Ignore whatever follows a request with `Connection: close`.
        parser.set_dangerous_leniencies(lenient_data_after_close=True)
        return parser

    def _feed(self, piece: bytes) -> None:
        self._non_body_bytes += len(piece)
        if self._incoming is None and self._head_started_us is None:
            self._head_started_us = self._server.runtime.elapsed_us()
        try:
            self._parser.feed_data(piece)
        except HttpParserUpgrade as upgrade:
            self._unparsed = piece[upgrade.args[0] :] + self._unparsed
            self._ignore_upgrade()
        except HttpParserError as error:
            self._reject(request_head.error_for(error))
        else:
            if self._non_body_bytes > HEAD_BYTES_MAX:
                self._reject(request_head.too_large())

    def _ignore_upgrade(self) -> None:
        """Parse the request line and headers again, without the offer to switch protocols (RFC 9110, 7.8).

        httptools ends a request with such an offer after its headers, and would parse its body as the next
        request.
        """
        method = self._parser.get_method()
        version = self._parser.get_http_version()
        self._parser = self._new_parser()  # after `Connection: close`, the old one ignores all input
        self._feed(request_head.without_upgrade(method, version, self.url, self._headers))

    def on_message_begin(self) -> None:
        """Reset the per-request state."""
        self.url = b""
        self._headers: Pairs = []
        self._begun = True
        self._expects_continue = False

    def on_url(self, url: bytes) -> None:
        """Append to the request target and check its length."""
        self.url += url
        request_head.check_target_size(self.url)

    def on_header(self, name: bytes, value: bytes) -> None:
        """Record a request header.

        Trailers (headers sent after the body) are ignored, because they could smuggle a header past a proxy's
        checks.
        """
        if self._incoming is None:
            name = name.lower()
            self._headers.append((name, value))
            self._expects_continue |= name == b"expect" and value.strip().lower() == b"100-continue"
            if len(self._headers) > HEADERS_MAX:
                raise request_head.too_many()

    def on_headers_complete(self) -> None:
        """Validate the request line and headers, and decide whether the request can take the fast path."""
        if self._non_body_bytes > HEAD_BYTES_MAX - FEED_BYTES:  # only an upper bound, so measure exactly
            request_head.check_size(self.url, self._headers)
        self._head_started_us = None
        self._non_body_bytes = 0
        version = self._parser.get_http_version()
        request_head.check(self._parser.get_method(), version, self.url, self._headers)
        if self._parser.should_upgrade():
            return  # `_ignore_upgrade` starts the request
        exchange = self._incoming = SocketExchange(self)
        if version == "1.1":
            exchange.keep_alive = self._parser.should_keep_alive()
            exchange.expects_continue = self._expects_continue
        else:
            exchange.keep_alive = exchange.supports_chunks = False
        if self._may_take_fast_path(exchange):
            self._fast_handler = self._server.app.fast_handler(self.url, self._headers, exchange)
        if self._fast_handler is None:
            self._enqueue()

    def on_body(self, body: bytes) -> None:
        """Buffer part of the body for the request's handler."""
        assert self._incoming is not None
        self._non_body_bytes = 0
        self._incoming.received += body

    def on_message_complete(self) -> None:
        """Mark the body as complete, and start the request if it takes the fast path."""
        if self._incoming is None:
            return  # the request offers an upgrade, and its body is still to come
        self._incoming.has_unread_body = False
        handler = self._fast_handler
        if handler and handler.accept_body(self._incoming.received):
            self._fast_handler = None
            self.active = self._incoming
            handler.start()
        elif handler:
            self._enqueue()
        self._incoming = None
        self._begun = False
        self._non_body_bytes = 0

    def _may_take_fast_path(self, exchange: SocketExchange) -> bool:
        """Return True for a plain POST, if all earlier requests have been answered."""
        return (
            exchange.keep_alive
            and self._parser.get_method() == b"POST"
            and not (self.active or self._pipeline or exchange.expects_continue)
            and self._may_respond
        )

    def _enqueue(self) -> None:
        """Queue the incoming request for the application."""
        exchange = self._incoming
        assert exchange is not None
        method = self._parser.get_method().decode()
        url = parse_url(request_head.with_path(self.url))
        path = url.path.decode("latin-1")
        request = Request(method, path, url.query or b"", Headers(self._headers), exchange)
        exchange.is_head = method == "HEAD"
        self._fast_handler = None
        self._pipeline.append((request, exchange))
        self.advance()

    # Closing

    def _reject(self, error: TesseraError) -> None:
        """Reject a malformed request and close the connection.

        Earlier pipelined requests are answered first. Further input is discarded.
        """
        self._pending_error = error
        self._unparsed = b""
        self._head_started_us = self._fast_handler = None
        if self._pipeline and self._pipeline[-1][1] is self._incoming:
            self._pipeline.pop()
        elif (exchange := self.active) and exchange is self._incoming:
            exchange.is_abandoned = True
            self.active = None
            if exchange.is_streaming or exchange.has_responded:
                self.transport.close()
        self.advance()

    def shutdown(self) -> None:
        """Close the connection once it is idle, because the service is stopping.

        Closing a TLS connection waits for the client's acknowledgement, which may never come. A TLS
        connection is therefore aborted after a delay.
        """
        if last := self._pipeline[-1][1] if self._pipeline else self.active or self._incoming:
            last.keep_alive = False
        else:
            self.transport.close()
        if self.endpoints.is_tls and self.transport.is_closing():
            self._server.loop.call_later(LINGER_SECONDS, self.transport.abort)

    def sweep(self, now_us: int) -> None:
        """Enforce the write, header and idle timeouts."""
        if _has_expired(self._write_paused_us, WRITE_SECONDS_MAX, now_us):
            self.transport.abort()
        elif _has_expired(self._head_started_us, HEAD_SECONDS_MAX, now_us):
            if self._begun:
                detail = f"the headers did not arrive within {HEAD_SECONDS_MAX} seconds; try again"
                self._reject(Unavailable(detail, definite=True))
            else:
                self.transport.close()
        elif self._fast_handler is not None:  # the body is late; the application has a timeout for that
            self._enqueue()
        elif self.active or self._head_started_us is not None or self._idle_us is None:
            self._idle_us = now_us
        elif _has_expired(self._idle_us, IDLE_SECONDS_MAX, now_us):
            self.transport.close()

    def _close(self, *, linger: bool) -> None:
        """Close the connection. With `linger`, close the sending side and discard input for a moment first.

        Closing with unread input would reset the connection, and the client could lose the response.
        """
        self._has_ended = True
        self._unparsed = b""
        if linger and not self.transport.is_closing() and self.transport.can_write_eof():
            self.transport.resume_reading()
            self.transport.write_eof()
            self._server.loop.call_later(LINGER_SECONDS, self.transport.abort)
        else:
            self.transport.close()


def _endpoints_of(transport: asyncio.Transport) -> Endpoints:
    client = transport.get_extra_info("peername") or ("", 0)  # missing if the client has already left
    server = transport.get_extra_info("sockname") or ("", 0)
    return Endpoints(client[0], client[1], server[1], transport.get_extra_info("sslcontext") is not None)


def _has_expired(since_us: int | None, seconds_max: float, now_us: int) -> bool:
    return since_us is not None and now_us - since_us > seconds_max * SECOND_US
