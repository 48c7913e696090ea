"""A real service process for tests, with its log, API keys and minimal HTTP clients."""

from __future__ import annotations

import http.client
import io
import json
import os
import signal
import socket
import subprocess
import sys
import threading
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import psutil

import tessera
from tests.support import preloaded
from tests.support.waiting import until

HOST = "127.0.0.1"
SERVE = [sys.executable, "-m", "tessera.cli.main", "serve"]
FOREVER_SECONDS = 3_600  # longer than any test waits
_WITH_LIMITS = """
import sys
from tessera.core import limits

changes = {limits}
for name in changes.keys() & vars(limits):  # first, because models read these when they are imported
    setattr(limits, name, changes[name])

import tessera.server.lifecycle, tessera.storage.postgres.listener
from tessera.cli.main import main

modules = [module for path, module in sys.modules.items() if path.startswith("tessera.")]
for name, value in changes.items():
    owners = [module for module in modules if name in vars(module)]
    assert owners, name
    for module in owners:
        setattr(module, name, value)
main()
"""


def with_limits(**limits: float) -> list[str]:
    """Return `SERVE` with other values for constants, in every module that has them.

    To show that something happens before a timeout without timing it, set that timeout to `FOREVER_SECONDS`.
    """
    code = _WITH_LIMITS.format(limits=limits)
    return [sys.executable, "-P", "-c", code, "serve"]  # with an option, the interpreter is not a fork


@dataclass
class Reply:
    """An HTTP response."""

    status: int
    headers: dict[str, str]
    body: bytes

    @property
    def json(self) -> Any:
        """The decoded JSON body."""
        return json.loads(self.body)

    @property
    def code(self) -> str:
        """The error code of the response, which must be a problem document."""
        assert self.headers["content-type"] == "application/problem+json"
        assert {"type", "title", "status", "detail", "code", "definite"} <= self.json.keys()
        assert self.json["status"] == self.status
        return str(self.json["code"])


@dataclass
class RunningService:
    """A running service."""

    port: int
    store: Path
    log: Path
    process: subprocess.Popen[str]
    admin: str = ""
    seen: list[bytes] = field(default_factory=list)  # the headers and body of every response

    def call(
        self,
        method: str,
        path: str,
        body: Any = None,
        *,
        key: str | None = "admin",
        headers: Mapping[str, str] | None = None,
        timeout: float = 120,
    ) -> Reply:
        """Send one request on a new connection. A body that is not bytes is encoded as JSON."""
        connection = http.client.HTTPConnection(HOST, self.port, timeout=timeout)
        try:
            return self.on(connection, method, path, body, key=key, headers=headers)
        finally:
            connection.close()

    def on(
        self,
        connection: http.client.HTTPConnection,
        method: str,
        path: str,
        body: Any = None,
        *,
        key: str | None = "admin",
        headers: Mapping[str, str] | None = None,
    ) -> Reply:
        """Send one request on an existing connection."""
        sent = {} if key is None else {"authorization": f"Bearer {self.admin if key == 'admin' else key}"}
        if body is not None and not isinstance(body, bytes):
            body = json.dumps(body).encode()
            sent["content-type"] = "application/json"
        connection.request(method, path, body, {**sent, **(headers or {})})
        response = connection.getresponse()
        reply = Reply(
            response.status, {name.lower(): value for name, value in response.getheaders()}, response.read()
        )
        self.seen.append(repr(sorted(reply.headers.items())).encode() + reply.body)
        return reply

    def post(self, path: str, body: Any = None, **extra: Any) -> Reply:
        """Send a POST request."""
        return self.call("POST", path, body, **extra)

    def get(self, path: str, **extra: Any) -> Reply:
        """Send a GET request."""
        return self.call("GET", path, **extra)

    def raw(self, data: bytes = b"", timeout: float = 120) -> socket.socket:
        """Open a socket, send the given bytes, and return it."""
        sock = socket.create_connection((HOST, self.port), timeout=timeout)
        sock.sendall(data)
        return sock

    def key(self, **grant: Any) -> str:
        """Issue an API key with the given grant."""
        with tessera.open(str(self.store)) as store:
            return store.issue_key(**grant).key

    def queue(self, name: str, **settings: Any) -> str:
        """Define a queue and return its name."""
        assert self.post("/v1/queues/define", {"name": name, **settings}).status == 200
        return name

    def enqueue(self, queue: str, **fields: Any) -> str:
        """Enqueue a task and return its id."""
        reply = self.post("/v1/tasks", {"queue": queue, "kind": "k", "brief": {}, **fields})
        assert reply.status in (200, 201), reply.body
        return str(reply.json["task_id"])

    def claim(self, queue: str, **fields: Any) -> Reply:
        """Claim a task."""
        return self.post("/v1/tasks/claim", {"queue": queue, "worker": "w", **fields})

    def is_waiting(self, count: int) -> bool:
        """Return True if exactly `count` requests are long polling."""
        return f"\ntessera_waiting {count}.0\n".encode() in self.get("/metrics").body

    def until_waiting(self, count: int) -> None:
        """Wait until exactly `count` requests are long polling."""
        until(lambda: self.is_waiting(count))

    def threads(self) -> int:
        """Return the process's thread count."""
        return psutil.Process(self.process.pid).num_threads()

    def memory_bytes(self) -> int:
        """Return the process's memory use."""
        return psutil.Process(self.process.pid).memory_info().rss

    def cpu_seconds(self) -> float:
        """Return the CPU time that the process has used."""
        times = psutil.Process(self.process.pid).cpu_times()
        return times.user + times.system

    def stop(self, number: int = signal.SIGTERM, timeout: float = 120) -> int:
        """Send a signal, wait for the process to exit, and return its exit code."""
        self.process.send_signal(number)
        return self.process.wait(timeout)


def read_reply(sock: socket.socket | ResponseReader) -> Reply:
    """Read the next response from a socket."""
    response = http.client.HTTPResponse(sock)
    response.begin()
    return Reply(
        response.status, {name.lower(): value for name, value in response.getheaders()}, response.read()
    )


class ResponseReader:
    """A reader of consecutive responses from one socket, including pipelined ones."""

    def __init__(self, sock: socket.socket) -> None:
        self._file = _UnclosableReader(socket.SocketIO(sock, "r"))

    def makefile(self, _mode: str) -> io.BufferedReader:
        """Return the shared buffer, for `http.client` to read one response from."""
        return self._file

    def next(self) -> Reply:
        """Read the next response."""
        return read_reply(self)

    def statuses(self, number: int) -> list[int]:
        """Read the next responses and return their statuses."""
        return [self.next().status for _ in range(number)]

    def has_ended(self) -> bool:
        """Return True if the server has closed the connection and no data remains."""
        return self._file.read(1) == b""


class _UnclosableReader(io.BufferedReader):
    def close(self) -> None:
        """Do nothing, so that the buffer stays open for the next response."""


@contextmanager
def serving(
    directory: Path, *options: str, port: int = 0, program: Sequence[str] = SERVE, **env: str
) -> Iterator[RunningService]:
    """Serve the store in a directory, and kill the service if the test has not stopped it."""
    store = directory / "store.db"
    log = directory / "log"
    with tessera.open(str(store)) as opened:
        admin = opened.issue_key(
            name="admin", scopes=["admin", "store"], effect_classes=["read", "write-internal", "write-repo"]
        ).key
    with log.open("a") as file:
        process = preloaded.Popen(
            [*program, "--store", str(store), "--port", str(port), *options],
            stdout=subprocess.PIPE,
            stderr=file,
            text=True,
            env={**os.environ, **env},
        )
    try:
        assert process.stdout is not None
        line = process.stdout.readline()
        assert line.startswith("http"), log.read_text()
        yield RunningService(int(line.rstrip().rpartition(":")[2]), store, log, process, admin)
    finally:
        process.kill()
        process.wait()
        assert process.stdout is not None
        process.stdout.close()


class BackgroundCall(threading.Thread):
    """A function run in a background thread."""

    def __init__(self, function: Any, *args: Any, **kwargs: Any) -> None:
        super().__init__(daemon=True)
        self._act = lambda: function(*args, **kwargs)
        self._outcome: Any = None
        self.start()

    def run(self) -> None:
        """Run the function and save its outcome."""
        try:
            self._outcome = self._act()
        except Exception as error:
            self._outcome = error

    def result(self, timeout: float = 120) -> Any:
        """Wait for the function and return its result."""
        self.join(timeout)
        assert not self.is_alive(), "the background call did not finish"
        if isinstance(self._outcome, Exception):
            raise self._outcome
        return self._outcome
