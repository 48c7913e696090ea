"""A minimal asyncio HTTP and HTTPS client, used when there is no proxy.

It uses non-blocking sockets rather than asyncio's transports, which are tied to an event loop. A plain socket
can be closed immediately, even after the loop has stopped.
"""

from __future__ import annotations

import asyncio
import os
import socket
from collections.abc import Sequence
from contextlib import suppress
from ssl import SSLWantReadError, SSLWantWriteError
from typing import Any, Final

from tessera.client.direct_http import CHUNK_BYTES, Reply, SocketPool, configure, read_error
from tessera.client.endpoint import Endpoint
from tessera.client.http_messages import Received, Sent, closed_error, no_response_error
from tessera.client.timeouts import CONNECT_SECONDS, Timeouts
from tessera.core.runtime import Runtime

_NEXT_ADDRESS_SECONDS: Final = 0.25  # before a host's next address is tried as well (RFC 8305)


class AsyncDirectHttp(SocketPool):
    """A pool of non-blocking connections to one service."""

    def __init__(self, endpoint: Endpoint, runtime: Runtime) -> None:
        super().__init__(endpoint, runtime)
        self._busy: set[socket.socket] = set()

    async def exchange(self, sent: Sent) -> Received:
        """Send a request and return the response. Raise `Unavailable` if no valid response arrives."""
        connection = self._reusable() or await self._connect()
        timeouts = Timeouts(sent, self._runtime)
        self._busy.add(connection)
        try:
            if self.is_closed:
                raise closed_error()
            await _send(connection, self._encode(sent), timeouts)
            reply = await _receive(connection, timeouts)
        except BaseException as error:  # also on cancellation, which ends a long poll in the service
            connection.close()
            if isinstance(error, OSError):
                raise read_error(error) from error
            raise
        finally:
            self._busy.discard(connection)
        self._release(connection, reply)
        return reply.received()

    async def close(self) -> None:
        """Close the connections, which fails the requests in progress."""
        self.is_closed = True
        self._close_idle()
        for connection in self._busy:
            # The request wakes up and closes its socket. `SSLSocket.shutdown` would turn off decryption.
            with suppress(OSError):
                socket.socket.shutdown(connection, socket.SHUT_RDWR)

    async def _connect(self) -> socket.socket:
        try:
            connection = await _first_connected(await self._addresses())
            try:
                configure(connection)
                if self._tls is None:
                    return connection
                connection = self._tls.wrap_socket(
                    connection, server_hostname=self._host, do_handshake_on_connect=False
                )
                while True:
                    try:
                        connection.do_handshake()
                        return connection
                    except (SSLWantReadError, SSLWantWriteError) as blocked:
                        to_write = isinstance(blocked, SSLWantWriteError)
                    await _wait(connection, CONNECT_SECONDS, to_write=to_write)
            except BaseException:
                connection.close()
                raise
        except OSError as error:
            raise self._connect_error(error) from error

    async def _addresses(self) -> list[Any]:
        """Return the host's socket addresses. A host name needs a DNS lookup, which runs in a thread."""
        host = self._host
        port = self._port
        stream = socket.SOCK_STREAM
        with suppress(socket.gaierror):
            return socket.getaddrinfo(host, port, type=stream, flags=socket.AI_NUMERICHOST)
        async with asyncio.timeout(CONNECT_SECONDS):
            return await asyncio.get_running_loop().getaddrinfo(host, port, type=stream)


async def _first_connected(addresses: list[Any]) -> socket.socket:
    """Connect to the first address that accepts. An unresponsive address does not block the next."""
    pending: list[socket.socket] = []
    failure = OSError("the host has no address")
    try:
        while addresses or pending:
            if addresses:
                try:
                    pending.append(_start_connecting(*addresses.pop(0)))
                except OSError as error:
                    failure = error
                    continue
            seconds = _NEXT_ADDRESS_SECONDS if addresses else CONNECT_SECONDS
            if connection := await _first_ready(pending, seconds, to_write=True):
                pending.remove(connection)
                code = connection.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR)
                if not code:
                    return connection
                connection.close()
                failure = OSError(code, os.strerror(code))
            elif not addresses:
                raise TimeoutError
        raise failure
    finally:
        for unused in pending:
            unused.close()


def _start_connecting(family: int, kind: int, protocol: int, _name: str, address: Any) -> socket.socket:
    connection = socket.socket(family, kind, protocol)
    try:
        connection.setblocking(False)
        with suppress(BlockingIOError):
            connection.connect(address)
    except BaseException:
        connection.close()
        raise
    return connection


async def _send(connection: socket.socket, request: bytes, timeouts: Timeouts) -> None:
    unsent = memoryview(request)
    while unsent:
        try:
            unsent = unsent[connection.send(unsent) :]
            continue
        except (BlockingIOError, SSLWantReadError, SSLWantWriteError) as blocked:
            to_write = not isinstance(blocked, SSLWantReadError)
        except OSError:
            return  # the server may have sent an error response before closing
        timeouts.check_total()
        if not await _first_ready((connection,), timeouts.silence_seconds, to_write=to_write):
            raise no_response_error("WriteTimeout")


async def _receive(connection: socket.socket, timeouts: Timeouts) -> Reply:
    reply = Reply()
    to_write = False
    while not reply.is_complete:
        timeouts.check_total()
        seconds = timeouts.silence_seconds if reply.chunks else timeouts.response_seconds
        await _wait(connection, seconds, to_write=to_write)
        try:
            while not reply.is_complete:
                reply.feed(connection.recv(CHUNK_BYTES))
        except (BlockingIOError, SSLWantReadError, SSLWantWriteError) as blocked:
            to_write = isinstance(blocked, SSLWantWriteError)
    return reply


async def _wait(connection: socket.socket, seconds: float, *, to_write: bool) -> None:
    if not await _first_ready((connection,), seconds, to_write=to_write):
        raise TimeoutError


async def _first_ready(
    connections: Sequence[socket.socket], seconds: float, *, to_write: bool
) -> socket.socket | None:
    """Wait until a connection is readable or writable and return it. Return None after `seconds`."""
    loop = asyncio.get_running_loop()
    watch, unwatch = (
        (loop.add_writer, loop.remove_writer) if to_write else (loop.add_reader, loop.remove_reader)
    )
    ready: asyncio.Future[socket.socket | None] = loop.create_future()
    timer = loop.call_later(seconds, _resolve, ready, None)
    try:
        for connection in connections:
            watch(connection.fileno(), _resolve, ready, connection)
        return await ready
    finally:
        timer.cancel()
        for connection in connections:
            unwatch(connection.fileno())


def _resolve(ready: asyncio.Future[socket.socket | None], connection: socket.socket | None) -> None:
    if not ready.done():
        ready.set_result(connection)
