"""An HTTP server: the connections and running requests of one application."""

from __future__ import annotations

import asyncio
import contextvars
import socket
import ssl
from collections.abc import Iterable
from contextlib import suppress
from typing import Final

from tessera.core.errors import TesseraError
from tessera.core.limits import STOP_SECONDS_MAX, WRITE_BYTES
from tessera.core.loggers import get_logger
from tessera.core.runtime import Runtime
from tessera.service.http import responses
from tessera.service.http.application import Application
from tessera.service.http.request import Request
from tessera.service.servers.connection import Connection
from tessera.service.servers.open_files import OpenFilesMonitor
from tessera.service.servers.socket_exchange import SocketExchange

DRAIN_SECONDS: Final = 1.0  # how long a stopping service keeps serving open connections

log = get_logger("tessera.service")
BACKLOG: Final = 2_048


class Server:
    """Serves an application over HTTP/1.1. Call `sweep` about once a second."""

    def __init__(
        self, app: Application, runtime: Runtime, open_files: OpenFilesMonitor | None = None
    ) -> None:
        self.app = app
        self.runtime = runtime
        self.loop = asyncio.get_running_loop()
        self.connections: set[Connection] = set()
        self._open_files = open_files
        self._tasks: set[asyncio.Task[None]] = set()
        self._listeners: list[asyncio.Server] = []

    async def listen(self, sockets: Iterable[socket.socket], tls: ssl.SSLContext | None = None) -> None:
        """Start accepting connections."""
        for sock in sockets:
            # Otherwise the kernel takes megabytes of output at a time, which hides a slow client's progress.
            with suppress(AttributeError, OSError):  # not every system has this option
                sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NOTSENT_LOWAT, 4 * WRITE_BYTES)
            listener = await self.loop.create_server(self._accept, sock=sock, ssl=tls, backlog=BACKLOG)
            self._listeners.append(listener)

    def _accept(self) -> Connection:
        self._check_open_files()  # this connection may have taken the last one, and close before a sweep
        return Connection(self)

    def _check_open_files(self) -> None:
        if self._open_files is not None:
            self._open_files.check()

    def start(self, request: Request, exchange: SocketExchange) -> None:
        """Handle a request in a new task, which does not inherit the previous request's trace."""
        task = self.loop.create_task(self._handle(request, exchange), context=contextvars.Context())
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    async def _handle(self, request: Request, exchange: SocketExchange) -> None:
        try:
            await self.app.handle(request)
        except Exception:
            log.exception("could not respond to a request")
            responses.from_error(TesseraError()).reply([], exchange)
        finally:
            exchange.close_if_unanswered()

    async def sweep(self) -> None:
        """Enforce the timeouts of all connections, and warn if no more can be accepted."""
        self._check_open_files()
        now_us = self.runtime.elapsed_us()
        for connection in list(self.connections):
            connection.sweep(now_us)

    async def stop(self) -> None:
        """Stop accepting connections, finish the running requests, and close the connections.

        Open connections are served for a short time first. A client that was about to send a request
        therefore gets a response instead of a connection reset.
        """
        for listener in self._listeners:
            listener.close()
        await self._until_finished(DRAIN_SECONDS)
        for connection in list(self.connections):
            connection.shutdown()
        await self._until_finished(STOP_SECONDS_MAX)
        for task in self._tasks:
            log.error("cancelling a request that did not finish within %d s", STOP_SECONDS_MAX)
            task.cancel()

    async def _until_finished(self, seconds_max: float) -> None:
        with suppress(TimeoutError):
            async with asyncio.timeout(seconds_max):
                while self.connections or self._tasks:
                    await asyncio.sleep(0.02)
