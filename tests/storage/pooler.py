"""A minimal PostgreSQL connection pooler, in session mode, that reports its own process id."""

from __future__ import annotations

import os
import socket
import struct
import threading
from contextlib import suppress
from types import TracebackType
from typing import Self

import psycopg

_ENDS = {b"Q", b"S"}  # the messages after which a client waits: Query and Sync
_PARAMETERS = (
    "server_version", "server_encoding", "client_encoding", "DateStyle", "TimeZone", "integer_datetimes",
    "standard_conforming_strings", "in_hot_standby", "default_transaction_read_only",
)  # fmt: skip


class Pooler:
    """A pooler for one database, used as a context manager. Clients use no encryption or password.

    While `is_full` is set, new clients are accepted and then kept waiting.
    """

    def __init__(self, dsn: str, *, port: int = 0) -> None:
        self.is_full = self._is_over = False
        self.kept_waiting = threading.Event()
        self._dsn = dsn
        self._connections: list[psycopg.Connection[tuple[object, ...]]] = []
        self._ends: list[socket.socket] = []
        self._listening = socket.create_server(("127.0.0.1", port))
        self.port: int = self._listening.getsockname()[1]
        threading.Thread(target=self._accept, daemon=True).start()

    @property
    def dsn(self) -> str:
        """The pooler's connection URL."""
        return f"postgresql://whoever@127.0.0.1:{self.port}/?sslmode=disable&gssencmode=disable"

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._is_over = True
        self._close()

    def _close(self) -> None:
        for end in (self._listening, *self._ends):
            with suppress(OSError):
                end.shutdown(socket.SHUT_RDWR)
            end.close()
        for connection in list(self._connections):
            connection.close()

    def _accept(self) -> None:
        with suppress(OSError):
            while True:
                client, _ = self._listening.accept()
                self._ends.append(client)
                if self.is_full:
                    self._keep_waiting(client)
                    continue
                threading.Thread(target=self._serve, args=(client,), daemon=True).start()

    def _keep_waiting(self, client: socket.socket) -> None:
        with suppress(OSError, EOFError):
            _exactly(client, struct.unpack("!I", _exactly(client, 4))[0] - 4)
            parameters = [
                _frame(b"S", f"{name}\0off\0".encode()) for name in _PARAMETERS[-2:]
            ]  # without these, libpq would query them
            client.sendall(b"".join([_frame(b"R", b"\0\0\0\0"), *parameters, _frame(b"Z", b"I")]))
            self.kept_waiting.set()

    def _server(self) -> tuple[socket.socket, bytes]:
        """Open a raw server connection, and return it with the startup messages for its clients."""
        connection = psycopg.connect(
            self._dsn, sslmode="disable", gssencmode="disable", application_name="tessera"
        )
        self._connections.append(connection)
        end = socket.socket(fileno=os.dup(connection.pgconn.socket))
        end.setblocking(True)
        self._ends.append(end)
        parameters = [(name, connection.info.parameter_status(name)) for name in _PARAMETERS]
        greeting = [_frame(b"R", b"\0\0\0\0")]
        greeting += [
            _frame(b"S", f"{name}\0{value}\0".encode()) for name, value in parameters if value is not None
        ]
        greeting += [_frame(b"K", struct.pack("!II", 424_242, 1)), _frame(b"Z", b"I")]
        return end, b"".join(greeting)

    def _serve(self, client: socket.socket) -> None:
        with client, suppress(OSError, EOFError, psycopg.Error):
            _exactly(client, struct.unpack("!I", _exactly(client, 4))[0] - 4)  # skip the startup message
            server, greeting = self._server()
            if self._is_over:  # do not leave a late client waiting
                self._close()
                return
            client.sendall(greeting)
            while True:
                request = b""
                kind = b""
                while kind not in _ENDS:
                    kind, message = _message(client)
                    if kind == b"X":
                        return
                    request += message
                server.sendall(request)
                while kind != b"Z":
                    kind, message = _message(server)
                    client.sendall(message)


def _frame(kind: bytes, body: bytes) -> bytes:
    return kind + struct.pack("!I", 4 + len(body)) + body


def _message(end: socket.socket) -> tuple[bytes, bytes]:
    head = _exactly(end, 5)
    return head[:1], head + _exactly(end, struct.unpack("!I", head[1:])[0] - 4)


def _exactly(end: socket.socket, size: int) -> bytes:
    data = b""
    while len(data) < size:
        if not (extra := end.recv(size - len(data))):
            raise EOFError
        data += extra
    return data
