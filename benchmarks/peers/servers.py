"""What the measurements of other servers share: a process on loopback, and clients that cost little."""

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
# A client yields what it sends, and goes on when the answer begins to arrive. Two requests are a pair.
Client = Callable[[BinaryIO], Generator[bytes, None, None]]


@dataclass(frozen=True)
class Measured:
    """Pairs a second, and how often the disk was flushed for each; None where that is not known."""

    rate: float
    flushes: float | None = None


def measured(pairs: Callable[[], float]) -> Measured:
    """Run a load of `SECONDS` that returns its rate, once the disk has all that was written before."""
    os.sync()
    before, rate = _flushes(), pairs()
    return Measured(rate, (_flushes() - before) / (rate * SECONDS) if before else None)


def _flushes() -> int:
    """How often Linux has flushed the disk of this folder; 0 if it does not tell."""
    device = os.stat(".").st_dev
    try:
        return int(Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/stat").read_text().split()[15])
    except (OSError, IndexError):
        return 0


def version(*command: str) -> str:
    """The first version number that a command prints."""
    return re.findall(r"\d+(?:\.\d+)+", subprocess.check_output(command, text=True))[0]


@contextmanager
def server(*command: object) -> Iterator[int]:
    """A server whose command has `PORT` in the place of its port; that port."""
    with socket.create_server((HOST, 0)) as free:
        port = free.getsockname()[1]
    words = [str(port if word == "PORT" else word) for word in command]
    with subprocess.Popen(words, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as process:
        try:
            while not _listens(port):
                assert process.poll() is None, f"has not started: {' '.join(words)}"
                time.sleep(0.05)
            yield port
        finally:
            process.terminate()


def _listens(port: int) -> bool:
    with socket.socket() as trial:
        return trial.connect_ex((HOST, port)) == 0


def pairs(port: int, clients: int, client: Client) -> float:
    """Pairs a second of so many connections of one thread."""
    with ExitStack() as stack:
        selector = stack.enter_context(DefaultSelector())
        for _ in range(clients):
            connection = stack.enter_context(socket.create_connection((HOST, port)))
            connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            requests = client(stack.enter_context(connection.makefile("rb")))
            selector.register(connection, EVENT_READ, requests)
            connection.sendall(next(requests))
        start, answers = time.perf_counter(), 0
        while (seconds := time.perf_counter() - start) < SECONDS and answers < 2 * (JOBS - clients):
            for key, _ in selector.select(1):
                key.fileobj.sendall(next(key.data))
                answers += 1
    return answers / 2 / seconds
