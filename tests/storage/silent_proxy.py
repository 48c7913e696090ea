"""A TCP proxy on loopback whose connections can go silent without being closed."""

from __future__ import annotations

import socket
import threading
from contextlib import suppress
from typing import Self

import psycopg


class SilentProxy:
    """A proxy for one database, used as a context manager.

    A connection that sends the bytes `last_request` goes silent once they have been passed on.
    """

    def __init__(self, dsn: str) -> None:
        self._listening = socket.create_server(("127.0.0.1", 0))
        with psycopg.connect(dsn) as connection, socket.socket(fileno=socket.dup(connection.fileno())) as end:
            self._family = end.family
            self._address = end.getpeername()
            info = connection.info
            port = self._listening.getsockname()[1]
            self.dsn = f"postgresql://{info.user}@127.0.0.1:{port}/{info.dbname}?sslmode=disable"
        self.last_request: bytes | None = None
        self.silences_all = False  # including new connections
        self._ends: list[socket.socket] = []
        self._silent: set[socket.socket] = set()

    def silence(self) -> None:
        """Drop all further data on the existing connections."""
        self._silent.update(self._ends)

    def __enter__(self) -> Self:
        threading.Thread(target=self._accept, daemon=True).start()
        return self

    def __exit__(self, *_: object) -> None:
        for end in (self._listening, *self._ends):
            with suppress(OSError):
                end.shutdown(socket.SHUT_RDWR)
            end.close()

    def _accept(self) -> None:
        with suppress(OSError):
            while True:
                client = self._listening.accept()[0]
                server = socket.socket(self._family)
                self._ends += [client, server]
                server.connect(self._address)
                for ends in ((client, server), (server, client)):
                    threading.Thread(target=self._copy, args=ends, daemon=True).start()

    def _copy(self, source: socket.socket, target: socket.socket) -> None:
        with suppress(OSError):
            while data := source.recv(65_536):
                if source in self._silent or self.silences_all:
                    continue
                if self.last_request and self.last_request in data:
                    self.last_request = None
                    self._silent.update((source, target))
                target.sendall(data)
            if source not in self._silent:
                target.shutdown(socket.SHUT_WR)
