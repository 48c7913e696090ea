"""A connection of the built-in server without a socket, on a simulated clock."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import wraps
from typing import Any

from tessera.core.errors import TesseraError
from tessera.service.http.application import Application
from tessera.service.http.exchange import ClientDisconnected, Exchange
from tessera.service.http.request import Request
from tessera.service.servers.connection import Connection
from tessera.service.servers.server import Server
from tessera.testing import World


async def echo(exchange: Exchange) -> None:
    body = b""
    with suppress(ClientDisconnected):
        while piece := await exchange.read():
            body += piece
        exchange.reply(200, [], body)


class Peer(asyncio.Transport, Application):
    """The transport of one connection, and the application that serves it with `handler`."""

    def __init__(self, handler: Callable[[Exchange], Awaitable[Any]] = echo) -> None:
        super().__init__()
        self.handler = handler
        self.world = World()
        self.output = b""
        self.closed = False
        self.paused = False
        self.server = Server(self, self.world.runtime())
        self.connection = Connection(self.server)
        self.connection.connection_made(self)

    async def handle(self, request: Request) -> None:
        await self.handler(request.exchange)

    def reject_malformed(self, request: Request, error: TesseraError) -> None:
        request.exchange.reply(400, [], b"")

    async def send(self, data: bytes = b"") -> bytes:
        """Deliver `data`, let the handlers run, and return the new output."""
        self.connection.data_received(data)
        for _ in range(10):
            await asyncio.sleep(0)
        output, self.output = self.output, b""
        return output

    async def is_closed_after(self, seconds: float) -> bool:
        await self.server.sweep()
        self.world.pass_seconds(seconds)
        await self.server.sweep()
        return self.closed

    def write(self, data: bytes) -> None:
        self.output += data

    def close(self) -> None:
        if not self.closed:
            self.closed = True
            self.server.loop.call_soon(self.connection.connection_lost, None)

    abort = close

    def is_closing(self) -> bool:
        return self.closed

    def set_write_buffer_limits(self, high: int) -> None:
        pass

    def can_write_eof(self) -> bool:
        return False

    def pause_reading(self) -> None:
        self.paused = True

    def resume_reading(self) -> None:
        self.paused = False


def in_loop(test: Callable[..., Any]) -> Callable[..., None]:
    return wraps(test)(lambda **arguments: asyncio.run(test(**arguments)))
