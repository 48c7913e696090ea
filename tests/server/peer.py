"""A connection of the service's server without a socket, on a simulated clock."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import wraps
from typing import Any

from uvicorn.server import ServerState

from tessera.server.http import responses
from tessera.server.http.request import ClientDisconnected, Exchange
from tessera.server.server import configure


async def echo(exchange: Exchange) -> None:
    body = b""
    with suppress(ClientDisconnected):
        while piece := await exchange.read():
            body += piece
        responses.Response(200, [], body).reply([], exchange)


class Peer(asyncio.Transport):
    """The transport of one connection, whose requests go to `handler`."""

    def __init__(self, handler: Callable[[Exchange], Awaitable[Any]] = echo) -> None:
        super().__init__()
        self.output = b""
        self.closed = False
        self.paused = False
        self.now = 0.0
        self.loop = asyncio.get_running_loop()
        self.loop.time = lambda: self.now
        config = configure(lambda request: handler(request.exchange), responses.from_error, lambda: None)
        self.connection = config.http_protocol_class(config=config, server_state=ServerState(), app_state={})
        self.connection.connection_made(self)

    async def send(self, data: bytes = b"") -> bytes:
        """Deliver `data`, let the handlers run, and return the new output."""
        if data and not self.closed:
            self.connection.data_received(data)
        await self._run()
        output, self.output = self.output, b""
        return output

    async def is_closed_after(self, seconds: float) -> bool:
        self.now += seconds
        await self._run()
        return self.closed

    async def _run(self) -> None:
        for _ in range(15):
            await asyncio.sleep(0)

    def write(self, data: bytes) -> None:
        self.output += data

    def close(self) -> None:
        if not self.closed:
            self.closed = True
            self.loop.call_soon(self.connection.connection_lost, None)

    abort = close

    def can_write_eof(self) -> bool:
        return False

    def is_closing(self) -> bool:
        return self.closed

    def set_write_buffer_limits(self, high: int) -> None:
        pass

    def pause_reading(self) -> None:
        self.paused = True

    def resume_reading(self) -> None:
        self.paused = False


def in_loop(test: Callable[..., Any]) -> Callable[..., None]:
    return wraps(test)(lambda **arguments: asyncio.run(test(**arguments)))
