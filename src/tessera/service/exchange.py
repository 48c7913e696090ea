"""One request's use of its connection: reading the body and writing the response."""

from __future__ import annotations

import re
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import cache
from http import HTTPStatus
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from tessera.service.connection import Connection

Pairs = list[tuple[bytes, bytes]]
WaitForDisconnect = Callable[[], Awaitable[object]]

CLOSE: Final = (b"connection", b"close")
_CONTROL_CHARACTER: Final = re.compile(rb"[\x00-\x08\n-\x1f\x7f]")


class ClientDisconnected(Exception):
    """Raised when the client disconnects, so there is no one to respond to."""


class Exchange:
    """The body of a request and the writer of its response.

    Respond once: with `reply`, with `send`, or with `start`, `write` and `end`. Output for a client that has
    disconnected is discarded. The defaults describe a request on the fast path.
    """

    keep_alive = True
    expects_continue = False  # the client waits for a 100 response before it sends the body
    has_unread_body = False  # part of the request body has not arrived yet
    received = b""  # the part that has arrived since the last `read`
    is_head = False  # the method is HEAD, so the response has no body
    is_streaming = False
    is_abandoned = False  # the connection was lost, or the request turned out to be malformed
    _unsent_bytes: int | None = None  # of a streamed response; None if it is chunked

    def __init__(self, connection: Connection) -> None:
        self.connection = connection

    def is_closing(self) -> bool:
        """Return True if the client has disconnected."""
        return self.is_abandoned or self.connection.transport.is_closing()

    async def read(self) -> bytes:
        """Return the next part of the body, or empty bytes at its end. May raise `ClientDisconnected`."""
        if self.expects_continue and not (self.is_streaming or self.is_closing()):
            self.expects_continue = False
            self.connection.transport.write(encode_head(HTTPStatus.CONTINUE, []))
        while self.has_unread_body and not (self.received or self.is_abandoned):
            await self.connection.changed()
        if self.is_abandoned:
            raise ClientDisconnected
        piece, self.received = self.received, b""
        if self.has_unread_body:
            self.connection.advance()
        return piece

    async def wait_for_disconnect(self) -> None:
        """Wait until the client disconnects. Any body is discarded, since it would hide the disconnect."""
        with suppress(ClientDisconnected):
            while True:
                if not await self.read():
                    await self.connection.changed()

    def reply(self, status: int, headers: Pairs, body: bytes) -> None:
        """Write a complete response. If another has already started, close the connection instead."""
        if self.is_streaming:
            self.connection.transport.close()
        self.send(self._head(status, headers) + (b"" if self.is_head else body))

    def send(self, text: bytes) -> None:
        """Finish the response with `text`, which is already encoded."""
        if not self.is_closing():
            self.connection.transport.write(text)
            self.connection.on_response(self)

    def start(self, status: int, headers: Pairs, length: int | None = None) -> None:
        """Start a streamed response of `length` bytes, or a chunked one if the length is unknown."""
        if any(_CONTROL_CHARACTER.search(value) for _, value in headers):
            raise ValueError("a response header contains a control character")
        framing = (
            (b"transfer-encoding", b"chunked") if length is None else (b"content-length", b"%d" % length)
        )
        self.is_streaming, self._unsent_bytes = True, 0 if self.is_head else length
        if not self.is_closing():
            self.connection.transport.write(self._head(status, [*headers, framing]))

    async def write(self, piece: bytes) -> None:
        """Write part of a streamed response, once the client has caught up with the earlier parts."""
        while self.connection.is_write_paused and not self.is_abandoned:
            await self.connection.changed()
        if not piece or self.is_head or self.is_closing():
            return
        if self._unsent_bytes is None:
            piece = b"%x\r\n%b\r\n" % (len(piece), piece)
        else:
            piece = piece[: self._unsent_bytes]
            self._unsent_bytes -= len(piece)
        self.connection.transport.write(piece)

    async def end(self) -> None:
        """Finish a streamed response. If it is too short, close the connection so that the client notices."""
        await self.write(b"")
        self.keep_alive &= not self._unsent_bytes
        self.send(b"0\r\n\r\n" if self._unsent_bytes is None else b"")

    def _head(self, status: int, headers: Pairs) -> bytes:
        """Encode the status line and headers, and decide whether the connection stays open."""
        closes = CLOSE in headers
        self.keep_alive &= not (closes or self.has_unread_body)
        return encode_head(status, headers if self.keep_alive or closes else [*headers, CLOSE])


def encode_head(status: int, headers: Pairs) -> bytes:
    """Encode the status line and headers of a response."""
    return b"\r\n".join([_status_line(status), *map(b": ".join, headers), b"\r\n"])


@cache
def _status_line(status: int) -> bytes:
    return b"HTTP/1.1 %d %b" % (status, HTTPStatus(status).phrase.encode())
