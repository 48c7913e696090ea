"""One request's use of a connection of the built-in server: reading the body and framing the response."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from contextlib import suppress
from functools import cache
from http import HTTPStatus
from typing import Protocol

from tessera.core.limits import WRITE_BYTES
from tessera.service.http.exchange import (
    CLOSE,
    ClientDisconnected,
    Endpoints,
    Pairs,
    check_header_values,
    slices,
)


class Channel(Protocol):
    """The part of a connection that its requests use."""

    transport: asyncio.Transport
    endpoints: Endpoints

    @property
    def is_write_paused(self) -> bool:
        """True if the client has not caught up with the output."""

    async def changed(self) -> None:
        """Wait until input arrives, the client resumes reading, or the connection is lost."""

    def advance(self) -> None:
        """Parse more input."""

    def on_response(self, exchange: SocketExchange) -> None:
        """Continue with the next request."""


class SocketExchange:
    """The built-in server's `Exchange`. Class attributes supply the initial state, which is cheaper."""

    keep_alive = True
    supports_chunks = True  # HTTP/1.0 does not, so closing the connection ends a stream
    expects_continue = False  # the client waits for a 100 response before it sends the body
    has_unread_body = True
    received = b""  # the part of the body that has arrived since the last `read`
    is_head = False  # the method is HEAD, so the response has no body
    is_streaming = False
    is_abandoned = False  # the connection was lost, or the request turned out to be malformed
    has_responded = False  # the response is complete, although part of it may still be in `_backlog`
    _backlog: Iterator[bytes] | None = None
    _is_chunked = False
    _unsent_bytes: int | None = None  # of a streamed response whose length is known

    def __init__(self, channel: Channel) -> None:
        self._channel = channel
        self.endpoints = channel.endpoints

    def is_closing(self) -> bool:
        """Return True if the client has disconnected."""
        return self.is_abandoned or self._channel.transport.is_closing()

    async def read(self) -> bytes:
        """Return the next part of the body, or empty bytes at its end. May raise `ClientDisconnected`."""
        if self.expects_continue and not (self.is_streaming or self.is_closing()):
            self.expects_continue = False
            self._channel.transport.write(_encode_head(HTTPStatus.CONTINUE, []))
        while self.has_unread_body and not (self.received or self.is_abandoned):
            await self._channel.changed()
        if self.is_abandoned:
            raise ClientDisconnected
        piece = self.received
        self.received = b""
        if self.has_unread_body:
            self._channel.advance()
        return piece

    async def wait_for_disconnect(self) -> None:
        """Wait until the client disconnects, discarding any body."""
        with suppress(ClientDisconnected):
            while True:
                if not await self.read():
                    await self._channel.changed()

    def reply(self, status: int, headers: Pairs, body: bytes) -> None:
        """Send a complete response. If another has already started, close the connection instead."""
        if self.is_streaming:
            self._channel.transport.close()
        self._finish(self._head(status, headers) + (b"" if self.is_head else body))

    def start(self, status: int, headers: Pairs, length: int | None = None) -> None:
        """Start a streamed response of `length` bytes, or a chunked one if the length is unknown."""
        check_header_values(headers)
        if length is not None:
            headers = [*headers, (b"content-length", b"%d" % length)]
        elif self.supports_chunks:
            headers = [*headers, (b"transfer-encoding", b"chunked")]
            self._is_chunked = not self.is_head
        self.is_streaming = True
        self._unsent_bytes = 0 if self.is_head else length
        if not self.is_closing():
            self._channel.transport.write(self._head(status, headers))

    async def write(self, piece: bytes) -> None:
        """Write part of a streamed response, as fast as the client reads it."""
        if self._unsent_bytes is not None:
            piece = piece[: self._unsent_bytes]
            self._unsent_bytes -= len(piece)
        for data in slices(piece):
            while self._channel.is_write_paused and not self.is_abandoned:
                await self._channel.changed()
            if self.is_closing():
                return
            self._channel.transport.write(b"%x\r\n%b\r\n" % (len(data), data) if self._is_chunked else data)

    async def end(self) -> None:
        """Finish a streamed response. If it is too short, close the connection so that the client notices."""
        self.keep_alive &= not self._unsent_bytes
        self._finish(b"0\r\n\r\n" if self._is_chunked else b"")

    def flush(self) -> None:
        """Continue to send a large response, until it ends or the client falls behind."""
        while self._backlog is not None and not (self._channel.is_write_paused or self.is_closing()):
            if data := next(self._backlog, None):
                self._channel.transport.write(data)
            else:
                self._backlog = None
                self._channel.on_response(self)

    def close_if_unanswered(self) -> None:
        """Close the connection if the client would otherwise wait for a response forever."""
        if not (self.has_responded or self.is_abandoned):
            self._channel.transport.close()

    def _finish(self, data: bytes) -> None:
        """Send the rest of the response."""
        if self.has_responded or self.is_closing():
            return
        self.has_responded = True
        if len(data) > WRITE_BYTES:
            self._backlog = slices(data)
            self.flush()
        else:
            self._channel.transport.write(data)
            self._channel.on_response(self)

    def _head(self, status: int, headers: Pairs) -> bytes:
        """Encode the status line and headers, and decide whether the connection stays open."""
        closes = CLOSE in headers
        self.keep_alive &= not (closes or self.has_unread_body)
        return _encode_head(status, headers if self.keep_alive or closes else [*headers, CLOSE])


def _encode_head(status: int, headers: Pairs) -> bytes:
    return b"\r\n".join([_status_line(status), *map(b": ".join, headers), b"\r\n"])


@cache
def _status_line(status: int) -> bytes:
    return b"HTTP/1.1 %d %b" % (status, HTTPStatus(status).phrase.encode())
