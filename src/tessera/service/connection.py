"""Uvicorn's HTTP/1.1 protocol, extended for speed and for protection from misbehaving clients.

Small, frequent requests bypass ASGI (the "fast path"). Limits guard against slow or oversized headers,
malformed requests, unbounded pipelining, clients that keep sending after an error, and clients that never
read. This module overrides uvicorn internals, which is why the dependency has an upper bound.
"""

from __future__ import annotations

from typing import Any, ClassVar

from httptools import HttpParserError, HttpParserUpgrade
from uvicorn.protocols.http.httptools_impl import HttpToolsProtocol, RequestResponseCycle

from tessera.core.errors import InvalidRequest, TesseraError
from tessera.core.limits import (
    FEED_BYTES,
    HEAD_BYTES_MAX,
    HEAD_SECONDS_MAX,
    HEADERS_MAX,
    IDLE_SECONDS_MAX,
    LINGER_SECONDS,
    PIPELINED_MAX,
    SECOND_US,
    WRITE_SECONDS_MAX,
)
from tessera.core.runtime import Runtime
from tessera.service import request_head
from tessera.service.fast_path import FastPath, FastRequest
from tessera.service.repeated_heads import RepeatedHeads
from tessera.service.response_writers import AsgiWriter, ClosingWriter, FastPathWriter


class Connection(HttpToolsProtocol):
    """One client connection.

    Set the class attribute `runtime` before accepting connections. The application must provide
    `reject_malformed`, which responds to requests that cannot be parsed.
    """

    runtime: ClassVar[Runtime]

    def connection_made(self, transport: Any) -> None:
        """Initialise the connection and start the header timeout."""
        super().connection_made(transport)
        self._fast_path: FastPath | None = getattr(self.app, "fast_path", None)
        self._heads = None if self._fast_path is None else RepeatedHeads(self._fast_path)
        self._fast_request: FastRequest | None = None  # the incoming request, if eligible for the fast path
        self._body = b""  # the body of `_fast_request` so far
        self._active_cycle: RequestResponseCycle | None = None  # the pipelined request now being handled
        self._idle = False  # nothing has arrived since the last fast-path response
        self._idle_us: int | None = None  # when a sweep first found the connection idle
        self._in_head = True
        self._begun = False  # the next request has started; blank lines do not count
        self._non_body_bytes = 0  # bytes since the start of the head, or since the last body byte
        self._unparsed = b""  # received but not yet passed to the parser
        self._feeding = False
        self._head_started_us: int | None = self.runtime.elapsed_us()  # start of the header timeout
        self._write_paused_us: int | None = None  # when the client stopped reading
        self._next_is_blocked = False  # the next request is waiting for the client to read
        self._pending_error: TesseraError | None = None  # the error to send before closing
        self._lingering = False

    def connection_lost(self, exc: Exception | None) -> None:
        """Tell the running request that the client has disconnected.

        Uvicorn notifies only the newest request. With pipelining, an older request may be the one running.
        """
        super().connection_lost(exc)
        if (cycle := self._active_cycle) is not None and not cycle.response_complete:
            cycle.disconnected = True
            cycle.message_event.set()

    def data_received(self, data: bytes) -> None:
        """Handle incoming bytes, which may hold part of a request or several requests."""
        if self._lingering or self._pending_error is not None:
            return  # the connection is closing
        self._idle = False
        heads = self._heads
        if heads is not None and self._is_between_requests:
            self._unset_keepalive_if_required()
            if (request := heads.request(data, self.client)) is not None:
                self._head_started_us = None
                self._dispatch_fast(request)
                return
        self._unparsed = self._unparsed + data if self._unparsed else data
        self._feed()
        if heads is not None:
            heads.unknown = None

    @property
    def _is_between_requests(self) -> bool:
        """True if all requests have been answered and the next one has not started to arrive."""
        return (
            self._in_head
            and not (
                self._begun or self._unparsed or self._feeding or self.pipeline or self.flow.write_paused
            )
            and (self.cycle is None or self.cycle.response_complete)
            and not self.transport.is_closing()
        )

    def _feed(self) -> None:
        """Pass buffered bytes to the parser, pausing when too many requests are pipelined.

        Without the pause, one client could exhaust memory and monopolise the event loop.
        """
        if self._feeding:
            return
        self._feeding = True
        try:
            while self._unparsed and self._may_feed():
                piece, self._unparsed = self._unparsed[:FEED_BYTES], self._unparsed[FEED_BYTES:]
                self._feed_piece(piece)
        finally:
            self._feeding = False
        if self._unparsed:
            self.flow.pause_reading()

    def _may_feed(self) -> bool:
        has_capacity = len(self.pipeline) < PIPELINED_MAX and not self.flow.write_paused
        return has_capacity and not self.transport.is_closing()

    def _feed_piece(self, piece: bytes) -> None:
        self._non_body_bytes += len(piece)
        self._unset_keepalive_if_required()
        if self._in_head and self._head_started_us is None:
            self._head_started_us = self.runtime.elapsed_us()
        try:
            self.parser.feed_data(piece)
        except HttpParserUpgrade as upgrade:  # upgrades are not supported; continue with HTTP/1.1
            self._unparsed = piece[upgrade.args[0] :] + self._unparsed
        except HttpParserError as error:
            self._reject(request_head.error_for(error))
        else:
            if self._non_body_bytes > HEAD_BYTES_MAX:
                self._reject(request_head.too_large())

    def on_message_begin(self) -> None:
        """Reset the per-request state. The ASGI scope is only created if it is needed."""
        self.url = b""
        self.headers = []
        self.expect_100_continue = False
        self._begun = True

    def on_url(self, url: bytes) -> None:
        """Append to the request target and check its length."""
        super().on_url(url)
        request_head.check_target_size(self.url)

    def on_header(self, name: bytes, value: bytes) -> None:
        """Record a request header.

        Trailers (headers sent after the body) are ignored, because they could smuggle a header past a proxy's
        checks.
        """
        if self._in_head:
            super().on_header(name, value)
            if len(self.headers) > HEADERS_MAX:
                raise request_head.too_many()

    def on_headers_complete(self) -> None:
        """Validate the request line and headers, and decide whether the request can bypass ASGI."""
        self._in_head = False
        self._head_started_us = None
        if self._non_body_bytes > HEAD_BYTES_MAX - FEED_BYTES:  # only an upper bound, so measure exactly
            request_head.check_size(self.url, self.headers)
        self._non_body_bytes = 0
        self._body = b""
        request_head.check(self.parser.get_method(), self.parser.get_http_version(), self.url, self.headers)
        if self._fast_path is not None and self._may_take_fast_path(self._fast_path):
            self._fast_request = self._fast_path.try_request(self.url, self.headers, self.client)
        if self._fast_request is None:
            self._dispatch_asgi()

    def on_body(self, body: bytes) -> None:
        """Pass a body chunk to the ASGI task, or buffer the chunk if the request bypasses ASGI."""
        self._non_body_bytes = 0
        if self._fast_request is None:
            super().on_body(body)
        else:
            self._body = self._body + body if self._body else body

    def on_message_complete(self) -> None:
        """Tell the ASGI task that the body is complete, or start the request if it bypasses ASGI."""
        if self._fast_request is not None and self._fast_request.accept_body(self._body):
            request, self._fast_request = self._fast_request, None
            assert self._heads is not None
            self._heads.learn(request)
            self._dispatch_fast(request)
        else:
            if self._fast_request is not None:
                self._dispatch_asgi()
            super().on_message_complete()
        self._in_head = True
        self._begun = False
        self._non_body_bytes = 0

    def _dispatch_fast(self, request: FastRequest) -> None:
        writer: Any = FastPathWriter(self)
        self.cycle = self._active_cycle = writer
        request.start(writer)

    def _may_take_fast_path(self, fast_path: FastPath) -> bool:
        """Return True if the request can bypass ASGI: a plain keep-alive POST to a supported path.

        All earlier requests on the connection must have been answered.
        """
        parser, previous = self.parser, self.cycle
        return (
            self.url in fast_path.paths
            and parser.get_method() == b"POST"
            and (previous is None or previous.response_complete)
            and not self.expect_100_continue
            and parser.get_http_version() == "1.1"
            and parser.should_keep_alive()
            and not parser.should_upgrade()
        )

    def _dispatch_asgi(self) -> None:
        """Hand the request to uvicorn's ASGI handling, along with the body received so far."""
        self._fast_request = None
        url, headers, expects = self.url, self.headers, self.expect_100_continue
        super().on_message_begin()
        self.url, self.expect_100_continue = request_head.with_path(url), expects
        self.headers += headers
        super().on_headers_complete()
        if self.pipeline:
            self.flow.resume_reading()  # otherwise a disconnect would go unnoticed
        writer: Any = AsgiWriter(self, self.cycle)
        self.cycle.transport = writer
        scope: Any = self.scope
        scope["tessera.writer"] = writer
        if self._body:
            super().on_body(self._body)

    def _start_asgi_task(self, cycle: RequestResponseCycle, app: Any) -> None:
        """Start the ASGI task for a request and record it as the one being handled."""
        self._active_cycle = cycle
        super()._start_asgi_task(cycle, app)

    def on_response_complete(self) -> None:
        """Move on to the next pipelined request, unless the client has stopped reading."""
        if self.flow.write_paused and not self.transport.is_closing():
            self._next_is_blocked = True
            self.flow.pause_reading()
        else:
            self._next_request()

    def _next_request(self) -> None:
        super().on_response_complete()
        if self._unparsed:
            self._feed()
        if self._pending_error is not None:
            self._send_pending_error()

    def _reject(self, error: TesseraError) -> None:
        """Reject a malformed request and close the connection.

        Earlier pipelined requests are answered first. Further input is discarded.
        """
        if self._pending_error is not None or self._lingering or self.transport.is_closing():
            return
        self._pending_error, self._unparsed, self._head_started_us = error, b"", None
        cycle = self.cycle
        if cycle is not None and cycle.more_body and not cycle.response_complete:  # the malformed request
            if cycle.response_started:
                self.transport.close()
                return
            cycle.disconnected = cycle.response_complete = True
            cycle.message_event.set()
            if self.pipeline and self.pipeline[0][0] is cycle:
                self.pipeline.popleft()
        self.flow.resume_reading()
        self._send_pending_error()

    def _send_pending_error(self) -> None:
        """Send the pending error once all earlier requests have been answered."""
        has_pending = self.pipeline or not (
            self._active_cycle is None or self._active_cycle.response_complete
        )
        if self._pending_error is not None and not (
            has_pending or self._lingering or self.transport.is_closing()
        ):
            self.app.reject_malformed(self._pending_error, self.client, ClosingWriter(self))

    def pause_writing(self) -> None:
        """Start the write timeout, because the client has stopped reading."""
        super().pause_writing()
        self._write_paused_us = self.runtime.elapsed_us()

    def resume_writing(self) -> None:
        """Clear the write timeout and resume handling requests."""
        super().resume_writing()
        self._write_paused_us = None
        if self._next_is_blocked:
            self._next_is_blocked = False
            self._next_request()
        elif self._unparsed:
            self.flow.resume_reading()
            self._feed()

    def shutdown(self) -> None:
        """Close the connection once it is idle, because the service is stopping.

        Closing a TLS connection waits for the client's acknowledgement, which may never come. A TLS
        connection is therefore aborted after a delay.
        """
        if self._fast_request is not None:  # a partly received request is still served
            self._dispatch_asgi()
        super().shutdown()
        if self.transport.is_closing() and self.transport.get_extra_info("ssl_object") is not None:
            self.loop.call_later(LINGER_SECONDS, self.transport.abort)

    def sweep(self, now_us: int) -> None:
        """Enforce the write, header and idle timeouts. Called about once a second."""
        if (
            self._write_paused_us is not None
            and now_us - self._write_paused_us > WRITE_SECONDS_MAX * SECOND_US
        ):
            self.transport.abort()
        elif (
            self._head_started_us is not None
            and now_us - self._head_started_us > HEAD_SECONDS_MAX * SECOND_US
        ):
            self._head_started_us = None
            if self._begun:
                self._reject(InvalidRequest(f"the headers did not arrive within {HEAD_SECONDS_MAX} seconds"))
            else:
                self.transport.close()
        elif self._fast_request is not None:  # the body is late; the ASGI path has a timeout for that
            self._dispatch_asgi()
        elif self._idle and self._idle_us is None:
            self._idle_us = now_us
        elif self._idle and now_us - (self._idle_us or 0) > IDLE_SECONDS_MAX * SECOND_US:
            self.transport.close()

    def on_fast_response(self, writer: FastPathWriter) -> None:
        """After a response that bypassed ASGI, close the connection, start the next request, or go idle."""
        if not writer.keep_alive:
            self.transport.close()
        elif self.pipeline or self._pending_error is not None or self._unparsed or self.flow.write_paused:
            self.on_response_complete()
        else:
            self._idle, self._idle_us = True, None

    def linger(self) -> None:
        """Close the sending side, and discard input for a moment before closing fully.

        Closing with unread input would reset the connection, and the client could lose the response.
        """
        if self._lingering or self.transport.is_closing():
            return
        self._unparsed = b""
        if not self.transport.can_write_eof():
            self.transport.close()
            return
        self._lingering = True
        self.flow.resume_reading()
        self.transport.write_eof()
        self.loop.call_later(LINGER_SECONDS, self.transport.abort)
