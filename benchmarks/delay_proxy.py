"""A loopback proxy for PostgreSQL that delays responses, and counts the traffic."""

from __future__ import annotations

import asyncio
import multiprocessing
import socket
from collections import deque
from collections.abc import Iterator
from contextlib import contextmanager
from ctypes import Structure, c_double, c_int64

import psycopg
import uvloop

SPAWN = multiprocessing.get_context("spawn")
_READY_OUTSIDE_TRANSACTION = b"Z\0\0\0\x05I"


class Link(Structure):
    """The proxy's delay, which may change at any time, and its counters. Statements include `commit`.

    A round trip begins when a client sends after receiving. Without a delay, an early response to statements
    that were sent ahead can therefore count as one more.
    """

    _fields_ = (
        ("delay_seconds", c_double),
        ("round_trips", c_int64),
        ("statements", c_int64),
        ("transactions", c_int64),
    )


class _Responses(asyncio.Protocol):
    def __init__(self, client: asyncio.Transport, link: Link) -> None:
        self._client = client
        self._link = link
        self._delayed: deque[bytes] = deque()
        self._call_later = asyncio.get_running_loop().call_later
        self.has_responded = False  # since the client last sent something

    def data_received(self, data: bytes) -> None:
        self._link.transactions += data.count(_READY_OUTSIDE_TRANSACTION)
        self._delayed.append(data)
        self._call_later(self._link.delay_seconds, self._deliver)

    def connection_lost(self, exc: Exception | None) -> None:
        self._call_later(self._link.delay_seconds, self._client.close)

    def _deliver(self) -> None:
        if not self._client.is_closing():
            self._client.write(self._delayed.popleft())
            self.has_responded = True


def _count(messages: bytearray, link: Link) -> None:
    """Count and remove the complete messages. Each has a type byte, followed by its length."""
    while len(messages) >= 5 and len(messages) > (length := int.from_bytes(messages[1:5])):
        link.statements += messages[0] in b"EQ"  # Execute or Query
        del messages[: length + 1]


def _serve(listening: socket.socket, path: str, link: Link) -> None:
    async def forward(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        loop = asyncio.get_running_loop()
        server, responses = await loop.create_unix_connection(
            lambda: _Responses(writer.transport, link), path
        )
        messages = bytearray(1)  # the startup message has no type byte
        try:
            while (data := await reader.read(1 << 16)) and not server.is_closing():
                link.round_trips += responses.has_responded
                responses.has_responded = False
                messages += data
                _count(messages, link)
                server.write(data)
        except ConnectionError:
            pass
        finally:
            server.close()

    async def serve() -> None:
        await (await asyncio.start_server(forward, sock=listening)).serve_forever()

    uvloop.run(serve())


@contextmanager
def proxied(dsn: str) -> Iterator[tuple[str, Link]]:
    """Run a proxy process for a database on a Unix socket. Yield the proxy's URL and its `Link`."""
    with psycopg.connect(dsn) as connection:
        info = connection.info
        path = f"{info.host}/.s.PGSQL.{info.port}"
        user = info.user
        name = info.dbname
    link = SPAWN.RawValue(Link)
    with socket.create_server(("127.0.0.1", 0)) as listening:
        port = listening.getsockname()[1]
        process = SPAWN.Process(target=_serve, args=(listening, path, link), daemon=True)
        process.start()
        try:
            yield f"postgresql://{user}@127.0.0.1:{port}/{name}?sslmode=disable&gssencmode=disable", link
        finally:
            process.kill()
            process.join()
