"""Writers that send a complete response directly to the transport, bypassing ASGI messages."""

from __future__ import annotations

import asyncio
from functools import cache
from typing import Protocol

from uvicorn.protocols.http.httptools_impl import STATUS_LINE, RequestResponseCycle

from tessera.service.responses import PLAIN, Pairs


class WritableConnection(Protocol):
    """The parts of a connection that a response writer needs."""

    transport: asyncio.Transport

    def linger(self) -> None:
        """Read and discard input for a moment, then close the connection."""

    def on_fast_response(self, writer: FastPathWriter) -> None:
        """After a response that bypassed ASGI, close the connection, start the next request, or go idle."""


class AsgiWriter:
    """Writes a whole HTTP response straight to the socket, which is faster than ASGI's `send`.

    It also replaces uvicorn's transport for the request. This lets `close` delay closing the connection, so
    that a client that is still uploading does not lose the response.
    """

    __slots__ = ("_connection", "_cycle", "write")

    def __init__(self, connection: WritableConnection, cycle: RequestResponseCycle) -> None:
        self._connection = connection
        self._cycle = cycle
        self.write = connection.transport.write

    def is_closing(self) -> bool:
        """Return True if the client has disconnected."""
        return self._cycle.disconnected or self._connection.transport.is_closing()

    def has_unread_body(self) -> bool:
        """Return True if part of the request body has not arrived yet."""
        return self._cycle.more_body

    def reply(self, status: int, headers: Pairs, body: bytes) -> None:
        """Write a complete response without uvicorn's default headers, unless the client has disconnected."""
        cycle = self._cycle
        if cycle.disconnected:
            return
        sent_body = body if cycle.scope["method"] != "HEAD" else b""
        text, cycle.keep_alive = encode_response(status, headers, sent_body, cycle.keep_alive)
        self.write(text)
        cycle.response_started = cycle.response_complete = True
        cycle.message_event.set()
        if not cycle.keep_alive:
            self.close()
        cycle.on_response()

    def close(self) -> None:
        """Close the connection.

        Closing while the request body is still arriving would cause a TCP reset, and the client could lose
        the response. In that case, input is read and discarded for a moment first.
        """
        if self._cycle.more_body:
            self._connection.linger()
        else:
            self._connection.transport.close()


class FastPathWriter:
    """Writes the response to a request that bypasses ASGI (see `fast_path.py`).

    Uvicorn expects a `RequestResponseCycle` for the current request. This class has the attributes that
    uvicorn needs, such as `disconnected`, so that it can fill that role.
    """

    __slots__ = ("_connection", "disconnected", "keep_alive", "response_complete")

    message_event = asyncio.Event()  # uvicorn sets this, but nothing waits for it
    more_body = False

    def __init__(self, connection: WritableConnection) -> None:
        self._connection = connection
        self.disconnected = False
        self.keep_alive = True
        self.response_complete = False

    def is_closing(self) -> bool:
        """Return True if the client has disconnected."""
        return self.disconnected or self._connection.transport.is_closing()

    def has_unread_body(self) -> bool:
        """Return False, because this writer is used only for requests that have arrived in full."""
        return False

    def reply(self, status: int, headers: Pairs, body: bytes) -> None:
        """Write a complete response, unless the client has disconnected."""
        text, self.keep_alive = encode_response(status, headers, body, self.keep_alive)
        self.send(text)

    def send(self, text: bytes) -> None:
        """Write a complete response that is already encoded."""
        self.response_complete = True
        if not self.is_closing():
            self._connection.transport.write(text)
            self._connection.on_fast_response(self)


@cache
def plain_head(status: int) -> bytes:
    """Return a template for the status line and headers of a standard JSON response.

    The template has placeholders for the request id, the date and the content length.
    """
    extra_headers = [(b"x-request-id", b"%b"), (b"date", b"%b"), (b"content-length", b"%d")]
    return encode_response(status, [*PLAIN, *extra_headers], b"", keep_alive=True)[0]


def encode_response(status: int, headers: Pairs, body: bytes, keep_alive: bool) -> tuple[bytes, bool]:
    """Return an encoded response, and whether to keep the connection open after it."""
    text, closes = [STATUS_LINE[status]], False
    for name, value in headers:
        text += (name, b": ", value, b"\r\n")
        closes = closes or name == b"connection"  # the service only ever sends "connection: close"
    if not (keep_alive or closes):
        text.append(b"connection: close\r\n")
    text += (b"\r\n", body)
    return b"".join(text), keep_alive and not closes


class ClosingWriter:
    """Writes the response to a malformed request, and then closes the connection."""

    def __init__(self, connection: WritableConnection) -> None:
        self._connection = connection

    def is_closing(self) -> bool:
        """Return True if the client has disconnected."""
        return self._connection.transport.is_closing()

    def has_unread_body(self) -> bool:
        """Return True. This writer never reads the rest of the request."""
        return True

    def reply(self, status: int, headers: Pairs, body: bytes) -> None:
        """Write the response and close the connection."""
        text, _ = encode_response(status, headers, body, keep_alive=False)
        self._connection.transport.write(text)
        self._connection.linger()
