"""Read request bodies within limits on size, time and the memory that all transfers share.

Why: docs/decisions/service.md#a-slow-transfer-is-not-an-invalid-request
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

from tessera.core.documents.json_size import JSON_BODY_BYTES_MAX
from tessera.core.errors import InvalidRequest, TesseraError, Unavailable, UnsupportedMedia
from tessera.core.limits import BODY_SECONDS_MAX
from tessera.server.http.request import Exchange
from tessera.server.http.request_parsing import Headers

BODIES_BYTES_MAX: Final = 256 << 20  # total size of all request bodies that the service is reading
PIECE_SECONDS_MAX: Final = 10  # between two parts of a request's body
_LENGTH: Final = re.compile(rb"[0-9]{1,18}\Z")


class Upload:
    """A request's body, which must keep arriving and be complete within `seconds_max`."""

    def __init__(self, exchange: Exchange, seconds_max: float = BODY_SECONDS_MAX) -> None:
        self._exchange = exchange
        self._seconds_max = seconds_max
        self._clock = asyncio.get_running_loop().time
        self._deadline = self._clock() + seconds_max

    async def read(self) -> bytes:
        """Return the next part of the body, or empty bytes at its end.

        Raises `ClientDisconnected` if the client disconnects, and `Unavailable` after a timeout.
        """
        seconds_left = self._deadline - self._clock()
        try:
            async with asyncio.timeout(min(seconds_left, PIECE_SECONDS_MAX)):
                return await self._exchange.read()
        except TimeoutError as error:
            if seconds_left < PIECE_SECONDS_MAX:
                cause = f"it took more than {self._seconds_max:g} seconds"
            else:
                cause = f"no data arrived for {PIECE_SECONDS_MAX:g} seconds"
            raise Unavailable(f"the upload timed out: {cause}; try again", definite=True) from error


class BodyReader:
    """A reader of request bodies that enforces size limits, timeouts and a shared memory budget."""

    def __init__(self) -> None:
        self._held = 0  # bytes buffered for all requests and responses in flight

    async def read(
        self, headers: Headers, exchange: Exchange, seconds_max: float = BODY_SECONDS_MAX
    ) -> bytes:
        """Read the complete body within `seconds_max`.

        Raises `ClientDisconnected` if the client disconnects, or a `TesseraError` if a limit is exceeded.
        """
        check_body_headers(headers, JSON_BODY_BYTES_MAX)
        upload = Upload(exchange, seconds_max)
        body = bytearray()
        try:
            while exchange.has_unread_body:
                piece = await upload.read()
                body += piece
                self._held += len(piece)
                if len(body) > JSON_BODY_BYTES_MAX:
                    raise _too_large(JSON_BODY_BYTES_MAX)
                if exchange.has_unread_body:
                    self.check_budget(size=0)  # this piece is already counted
        finally:
            self._held -= len(body)
        return bytes(body)

    def check_budget(self, size: int) -> None:
        """Raise `Unavailable` if buffering `size` more bytes would exceed the memory budget."""
        if self._held + size > BODIES_BYTES_MAX:
            raise Unavailable("the service is busy with other transfers; try again shortly", definite=True)

    @contextmanager
    def holding(self, size: int) -> Iterator[None]:
        """Count `size` bytes against the memory budget for the duration of the `with` block."""
        self._held += size
        try:
            yield
        finally:
            self._held -= size


def check_body_headers(headers: Headers, bytes_max: int) -> None:
    """Reject a body whose headers declare an unsupported encoding or an invalid or excessive length."""
    if headers.get(b"content-encoding") not in (None, b"identity", b""):
        raise UnsupportedMedia("compressed bodies are not supported; send the body uncompressed")
    coding = headers.get(b"transfer-encoding")
    if coding is not None and coding.lower() != b"chunked":
        raise UnsupportedMedia("unsupported Transfer-Encoding; only chunked is accepted")
    length = headers.get(b"content-length")
    if length is not None and not _LENGTH.match(length):
        raise InvalidRequest("the Content-Length header is not a number")
    if length is not None and int(length) > bytes_max:
        raise _too_large(bytes_max)


def _too_large(bytes_max: int) -> TesseraError:
    return InvalidRequest(f"the body exceeds the limit of {bytes_max} bytes")
