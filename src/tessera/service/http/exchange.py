"""What the service needs from a server: the body of a request, and a way to respond.

`socket_exchange.py` implements this for the built-in server, and `asgi_exchange.py` for ASGI servers.
"""

from __future__ import annotations

import re
from collections.abc import Awaitable, Callable, Iterator
from typing import Final, Protocol

from msgspec import Struct

from tessera.core.limits import WRITE_BYTES

Pairs = list[tuple[bytes, bytes]]
WaitForDisconnect = Callable[[], Awaitable[object]]

CLOSE: Final = (b"connection", b"close")
_CONTROL_CHARACTER: Final = re.compile(rb"[\x00-\x08\n-\x1f\x7f]")


class ClientDisconnected(Exception):
    """Raised when the client disconnects, so there is no one to respond to."""


class Endpoints(Struct, frozen=True):
    """The two ends of a connection. The defaults mean "unknown", as on a Unix socket."""

    client_host: str = ""
    client_port: int = 0
    server_port: int = 0
    is_tls: bool = False


class Exchange(Protocol):
    """The body of a request and the writer of its response.

    Respond once: with `reply`, or with `start`, `write` and `end`. Output for a client that has disconnected
    is discarded. A client that stops reading counts as disconnected after `WRITE_SECONDS_MAX`.
    """

    endpoints: Endpoints
    has_unread_body: bool  # part of the request body has not arrived yet

    async def read(self) -> bytes:
        """Return the next part of the body, or empty bytes at its end. May raise `ClientDisconnected`."""

    def is_closing(self) -> bool:
        """Return True if the client has disconnected."""

    async def wait_for_disconnect(self) -> None:
        """Wait until the client disconnects. Any body is discarded, since it would hide the disconnect."""

    def reply(self, status: int, headers: Pairs, body: bytes) -> None:
        """Send a complete response. If another has already started, break that off instead."""

    def start(self, status: int, headers: Pairs, length: int | None = None) -> None:
        """Start a streamed response, whose body has `length` bytes if that is known."""

    async def write(self, piece: bytes) -> None:
        """Write part of a streamed response, as fast as the client reads it."""

    async def end(self) -> None:
        """Finish a streamed response."""


def check_header_values(headers: Pairs) -> None:
    """Raise `ValueError` if a value, such as a blob's stored content type, could add another header."""
    if any(_CONTROL_CHARACTER.search(value) for _, value in headers):
        raise ValueError("a response header contains a control character")


def slices(data: bytes) -> Iterator[bytes]:
    """Split output into small writes. A slow client shows that it is still reading by accepting each."""
    for start in range(0, len(data), WRITE_BYTES):
        yield data[start : start + WRITE_BYTES]
