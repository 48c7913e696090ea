"""beanstalkd with every write synced. A pair is a `reserve` and a `delete`."""

from __future__ import annotations

import socket
from collections.abc import Generator
from pathlib import Path
from typing import BinaryIO

from benchmarks import plain
from benchmarks.peers.servers import HOST, JOBS, Measured, measured, pairs, server, version


def about() -> str:
    """Its version and settings."""
    return f"{version('beanstalkd', '-v')}, -f0"


def measure(folder: Path, clients: int) -> Measured:
    """It is filled without syncs, and started again with them."""
    command = ("beanstalkd", "-l", HOST, "-p", "PORT", "-b", folder)
    with server(*command, "-F") as port:
        _put(port, JOBS)
    with server(*command, "-f0") as port:
        _put(port, 100)  # it answers once it has read its log
        return measured(lambda: pairs(port, clients, _client))


def _put(port: int, jobs: int) -> None:
    job = b"put 0 0 3600 %d\r\n%s\r\n" % (len(plain.BRIEF), plain.BRIEF.encode())
    with socket.create_connection((HOST, port)) as connection, connection.makefile("rb") as answers:
        for _ in range(jobs // 100):
            connection.sendall(job * 100)
            for _ in range(100):
                assert answers.readline().startswith(b"INSERTED")


def _client(answers: BinaryIO) -> Generator[bytes, None, None]:
    while True:
        yield b"reserve\r\n"
        _, job, size = answers.readline().split()
        answers.read(int(size) + 2)
        yield b"delete %s\r\n" % job
        assert answers.readline() == b"DELETED\r\n"
