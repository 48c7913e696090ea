"""beanstalkd with every write synced. A pair is a `reserve` and a `delete`."""

from __future__ import annotations

import socket
from collections.abc import Generator
from pathlib import Path
from typing import BinaryIO

from benchmarks import plain
from benchmarks.peers.servers import HOST, JOBS, Measured, measured, pairs, server, version


def about() -> str:
    """Return the server's version and durability settings."""
    return f"{version('beanstalkd', '-v')}, -f0"


def measure(directory: Path, clients: int) -> Measured:
    """Fill the server without syncs, restart it with syncs, and measure it."""
    command = ("beanstalkd", "-l", HOST, "-p", "PORT", "-b", directory)
    with server(*command, "-F") as port:
        _put(port, JOBS)
    with server(*command, "-f0") as port:
        _put(port, 100)  # returns once the server has replayed its binlog
        return measured(lambda: pairs(port, clients, _client))


def _put(port: int, jobs: int) -> None:
    job = b"put 0 0 3600 %d\r\n%s\r\n" % (len(plain.BRIEF), plain.BRIEF.encode())
    with socket.create_connection((HOST, port)) as connection, connection.makefile("rb") as responses:
        for _ in range(jobs // 100):
            connection.sendall(job * 100)
            for _ in range(100):
                assert responses.readline().startswith(b"INSERTED")


def _client(responses: BinaryIO) -> Generator[bytes, None, None]:
    while True:
        yield b"reserve\r\n"
        _, job, size = responses.readline().split()
        responses.read(int(size) + 2)
        yield b"delete %s\r\n" % job
        assert responses.readline() == b"DELETED\r\n"
