"""NATS JetStream as a file-backed work queue. A pair is one pull and one confirmed acknowledgement."""

from __future__ import annotations

import itertools
import json
import socket
from collections.abc import Generator
from pathlib import Path
from typing import BinaryIO

from benchmarks import plain
from benchmarks.peers.servers import HOST, JOBS, Measured, measured, pairs, server, version

STREAM = {"name": "jobs", "subjects": ["job"], "retention": "workqueue", "storage": "file"}
CONSUMER = {"stream_name": "jobs", "config": {"durable_name": "w", "ack_policy": "explicit"}}
_inboxes = (b"inbox%d" % number for number in itertools.count())


def about() -> str:
    """Return the server's version and durability settings."""
    syncs = "sync_interval: always" if _can_sync() else "NOT DURABLE: syncs need 2.10"
    return f"{version('nats-server', '-v')}, {syncs}"


def measure(directory: Path, clients: int) -> Measured:
    """Fill the server without syncs, restart it with syncs, and measure it."""
    settings = directory / "nats.conf"
    command = ("nats-server", "-a", HOST, "-p", "PORT", "-c", settings)
    settings.write_text(f'jetstream {{ store_dir: "{directory}" }}')
    with server(*command) as port:
        _send(port, b"$JS.API.STREAM.CREATE.jobs", json.dumps(STREAM))
        for _ in range(JOBS // 1_000):
            _send(port, b"job", plain.BRIEF, times=1_000)
    if _can_sync():
        settings.write_text(f'jetstream {{ store_dir: "{directory}", sync_interval: always }}')
    with server(*command) as port:
        _send(port, b"$JS.API.CONSUMER.DURABLE.CREATE.jobs.w", json.dumps(CONSUMER))
        return measured(lambda: pairs(port, clients, _client))


def _can_sync() -> bool:
    return tuple(map(int, version("nats-server", "-v").split("."))) >= (2, 10)


def _send(port: int, subject: bytes, text: str, times: int = 1) -> None:
    inbox = next(_inboxes)
    with socket.create_connection((HOST, port)) as connection, connection.makefile("rb") as responses:
        connection.sendall(_greeting(inbox) + _request(subject, inbox, text.encode()) * times)
        for _ in range(times):
            _, body = _message(responses)
            assert b'"error"' not in body, body


def _client(responses: BinaryIO) -> Generator[bytes, None, None]:
    inbox = next(_inboxes)
    pull = _request(b"$JS.API.CONSUMER.MSG.NEXT.jobs.w", inbox, b"1")
    responses.readline()  # skip the server's INFO line
    yield _greeting(inbox) + pull
    while True:
        reply_to, _ = _message(responses)
        yield _request(reply_to, inbox, b"+ACK")
        _message(responses)
        yield pull


def _greeting(inbox: bytes) -> bytes:
    return b'CONNECT {"verbose":false}\r\nSUB %b 1\r\n' % inbox


def _request(subject: bytes, inbox: bytes, body: bytes) -> bytes:
    return b"PUB %b %b %d\r\n%b\r\n" % (subject, inbox, len(body), body)


def _message(responses: BinaryIO) -> tuple[bytes, bytes]:
    """Read the next message and return its reply subject and body."""
    while (words := responses.readline().split())[0] != b"MSG":
        assert words[0] in (b"INFO", b"PING"), words
    return words[-2], responses.read(int(words[-1]) + 2)
