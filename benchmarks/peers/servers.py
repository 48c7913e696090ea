"""Helpers for benchmarking other servers: a loopback server process and lightweight clients."""

from __future__ import annotations

import os
import re
import socket
import subprocess
import time
from collections.abc import Callable, Generator, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path
from selectors import EVENT_READ, DefaultSelector
from typing import BinaryIO

HOST = "127.0.0.1"
SECONDS = 2
JOBS = 60_000
# A client yields each request and is resumed when the response starts to arrive. Two requests are a pair.
Client = Callable[[BinaryIO], Generator[bytes, None, None]]


@dataclass(frozen=True)
class Measured:
    """Pairs per second, and disk flushes per pair (None if unknown)."""

    rate: float
    flushes: float | None = None


def measured(pairs: Callable[[], float]) -> Measured:
    """Flush pending writes, then run a load that lasts `SECONDS` and returns its rate."""
    os.sync()
    before, rate = _flushes(), pairs()
    return Measured(rate, (_flushes() - before) / (rate * SECONDS) if before else None)


def _flushes() -> int:
    """Return the flush count of the current directory's disk, or 0 if Linux does not report it."""
    device = os.stat(".").st_dev
    try:
        return int(Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/stat").read_text().split()[15])
    except (OSError, IndexError):
        return 0


def version(*command: str) -> str:
    """Return the first version number that a command prints."""
    return re.findall(r"\d+(?:\.\d+)+", subprocess.check_output(command, text=True))[0]


@contextmanager
def server(*command: object) -> Iterator[int]:
    """Run a server on a free port, substituted for `PORT` in the command, and yield the port."""
    with socket.create_server((HOST, 0)) as free:
        port = free.getsockname()[1]
    arguments = [str(port if word == "PORT" else word) for word in command]
    with subprocess.Popen(arguments, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as process:
        try:
            while not _listens(port):
                assert process.poll() is None, f"server failed to start: {' '.join(arguments)}"
                time.sleep(0.05)
            yield port
        finally:
            process.terminate()


def _listens(port: int) -> bool:
    with socket.socket() as trial:
        return trial.connect_ex((HOST, port)) == 0


def pairs(port: int, clients: int, client: Client) -> float:
    """Return the pairs per second of `clients` connections driven by one thread."""
    with ExitStack() as stack:
        selector = stack.enter_context(DefaultSelector())
        for _ in range(clients):
            connection = stack.enter_context(socket.create_connection((HOST, port)))
            connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            requests = client(stack.enter_context(connection.makefile("rb")))
            selector.register(connection, EVENT_READ, requests)
            connection.sendall(next(requests))
        start, responses = time.perf_counter(), 0
        while (seconds := time.perf_counter() - start) < SECONDS and responses < 2 * (JOBS - clients):
            for key, _ in selector.select(1):
                key.fileobj.sendall(next(key.data))
                responses += 1
    return responses / 2 / seconds
