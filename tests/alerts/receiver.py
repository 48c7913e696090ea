"""A real receiver of webhooks on loopback: it checks each signature by itself, and answers as it is told."""

from __future__ import annotations

import base64
import hashlib
import hmac
import json
import threading
import time
from collections.abc import Callable
from dataclasses import dataclass
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any
from urllib.parse import unquote_plus

KEY = bytes(range(32))
SECRET = f"whsec_{base64.b64encode(KEY).decode()}"


@dataclass(frozen=True)
class Got:
    """A message that came, and when."""

    id: str
    type: str
    data: dict[str, Any]
    at: float


class _Server(ThreadingHTTPServer):
    request_queue_size = 32  # a channel opens eight connections concurrently


class Receiver:
    """Listens from its making to `close`; one on the same port may follow."""

    def __init__(self, port: int = 0, status: int = 204, slow_seconds: float = 0) -> None:
        self.got: list[Got] = []
        self.people: list[str] = []  # what came to /people, which is not signed
        self.unsigned: list[bytes] = []  # the bodies of other requests without a signature
        self.status = status
        self.signatures: list[str] = []  # of the last message
        self.slow_seconds = slow_seconds
        self.headers: dict[str, str] = {}  # of its answers
        self.refused: list[float] = []  # when a message was answered with another status
        self._came = threading.Condition()
        receiver = self

        class Handler(BaseHTTPRequestHandler):
            def do_POST(self) -> None:
                body = self.rfile.read(int(self.headers["content-length"]))
                if self.path == "/people":
                    receiver.people.append(unquote_plus(body.decode()))
                elif self.path.partition("?")[0] != "/hook":
                    receiver.unsigned.append(body)
                else:
                    receiver._take(dict(self.headers.items()), body)
                time.sleep(receiver.slow_seconds)
                self.send_response(receiver.status)
                for name, value in receiver.headers.items():
                    self.send_header(name, value)
                self.send_header("content-length", "0")
                self.end_headers()

            def log_message(self, *args: Any) -> None:
                """Nobody reads it."""

        self._server = _Server(("127.0.0.1", port), Handler)
        self._server.daemon_threads = True
        self.port = int(self._server.server_address[1])
        self.url = f"http://127.0.0.1:{self.port}/hook"
        threading.Thread(target=self._server.serve_forever, args=(0.02,), daemon=True).start()

    def close(self) -> None:
        """Listen no more."""
        self._server.shutdown()
        self._server.server_close()

    def wait(self, fits: Callable[[Got], bool], seconds: float = 15) -> Got:
        """The first message that fits, once it is there."""
        with self._came:
            assert self._came.wait_for(lambda: any(map(fits, self.got)), seconds), self.got
            return next(filter(fits, self.got))

    def wait_for_refusals(self, number: int, seconds: float = 15) -> list[float]:
        """When so many messages were refused, once they were."""
        with self._came:
            assert self._came.wait_for(lambda: len(self.refused) >= number, seconds)
            return self.refused

    def _take(self, headers: dict[str, str], body: bytes) -> None:
        sent = {name.lower(): value for name, value in headers.items()}
        signed = f"{sent['webhook-id']}.{sent['webhook-timestamp']}.".encode() + body
        proof = base64.b64encode(hmac.new(KEY, signed, hashlib.sha256).digest()).decode()
        self.signatures = sent["webhook-signature"].split(" ")
        assert f"v1,{proof}" in self.signatures
        assert abs(time.time() - int(sent["webhook-timestamp"])) < 60
        message = json.loads(body)
        with self._came:
            if 200 <= self.status < 300:
                self.got.append(Got(sent["webhook-id"], message["type"], message["data"], time.monotonic()))
            else:
                self.refused.append(time.monotonic())
            self._came.notify_all()
