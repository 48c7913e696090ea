"""Serve TCP connections in a background thread, and copy bytes between connections."""

from __future__ import annotations

import asyncio
import socket
import threading
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Final

from tessera.repository.sandbox.connections import Streams

Handler = Callable[[Streams], Awaitable[None]]

CHUNK_BYTES: Final = 65_536
CONNECTIONS_MAX: Final = 256  # each uses two file descriptors; further clients wait in the listen queue
RETRY_SECONDS: Final = 0.1  # after `accept` failed, for example because no file descriptor was free


class Server:
    """Serves any number of listening sockets from one thread, with a shared connection limit."""

    def __init__(self, connections_max: int = CONNECTIONS_MAX) -> None:
        self._connections_max = connections_max
        self._listeners: dict[socket.socket, Handler] = {}
        self._connections: dict[asyncio.Task[None], socket.socket] = {}
        self._is_closing = asyncio.Event()
        self._loop = asyncio.SelectorEventLoop()
        self._thread = threading.Thread(target=self._run, name="tessera-sandbox-network", daemon=True)
        self._thread.start()

    def serve(self, listener: socket.socket, handler: Handler) -> None:
        """Take over a listening socket, and call `handler` for each of its connections."""
        listener.setblocking(False)
        self._loop.call_soon_threadsafe(self._add, listener, handler)

    def watch(self, source: socket.socket, read: Callable[[], object]) -> None:
        """Call `read` whenever `source` has data. The caller closes that socket after this server."""
        self._loop.call_soon_threadsafe(self._loop.add_reader, source, read)

    def close(self) -> None:
        """Close all sockets, including those of open connections, and wait for the thread to end."""
        self._loop.call_soon_threadsafe(self._is_closing.set)
        self._thread.join()

    def _run(self) -> None:
        with asyncio.Runner(loop_factory=lambda: self._loop) as runner:  # cancels the handlers on exit
            runner.run(self._wait_until_closed())

    async def _wait_until_closed(self) -> None:
        await self._is_closing.wait()
        self._pause()
        while self._listeners:
            self._listeners.popitem()[0].close()

    def _add(self, listener: socket.socket, handler: Handler) -> None:
        self._listeners[listener] = handler
        self._resume()

    def _pause(self) -> None:
        for listener in self._listeners:
            self._loop.remove_reader(listener)

    def _resume(self) -> None:
        if len(self._connections) < self._connections_max:
            for listener in self._listeners:
                self._loop.add_reader(listener, self._accept, listener)

    def _accept(self, listener: socket.socket) -> None:
        try:
            connection, _ = listener.accept()
        except OSError:
            self._pause()
            self._loop.call_later(RETRY_SECONDS, self._resume)
            return
        task = self._loop.create_task(_handle(connection, self._listeners[listener]))
        self._connections[task] = connection
        task.add_done_callback(self._finish)
        if len(self._connections) >= self._connections_max:
            self._pause()

    def _finish(self, task: asyncio.Task[None]) -> None:
        # The task may have been cancelled before it started. This runs after its transport has closed.
        self._connections.pop(task).close()
        self._resume()


async def splice(first: Streams, second: Streams) -> None:
    """Copy bytes in both directions until both have ended. Raise `OSError` if a connection fails."""
    try:
        async with asyncio.TaskGroup() as group:
            group.create_task(_copy(first[0], second[1]))
            group.create_task(_copy(second[0], first[1]))
    except ExceptionGroup as errors:  # `except*` would wrap the error again before Python 3.11.4
        raise errors.exceptions[0] from None


async def send(writer: asyncio.StreamWriter, data: bytes) -> None:
    """Write `data` and wait until it is flushed, so that closing the connection loses nothing."""
    writer.transport.set_write_buffer_limits(0 if writer.can_write_eof() else None)  # TLS needs a buffer
    writer.write(data)
    await writer.drain()


async def _copy(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    while data := await reader.read(CHUNK_BYTES):
        await send(writer, data)
    if writer.can_write_eof():
        with suppress(OSError):  # the peer has gone, but what it sent must still be delivered
            writer.write_eof()
    else:  # TLS has no half-close here
        writer.close()


async def _handle(connection: socket.socket, handler: Handler) -> None:
    with suppress(OSError):
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        reader, writer = await asyncio.open_connection(sock=connection)
        try:
            await handler((reader, writer))
        finally:
            writer.transport.abort()
