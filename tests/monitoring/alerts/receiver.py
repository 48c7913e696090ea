"""A webhook receiver on loopback that verifies signatures independently and returns a configurable status."""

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
class Received:
    """A received message and its arrival time."""

    id: str
    type: str
    data: dict[str, Any]
    at: float


class _Server(ThreadingHTTPServer):
    request_queue_size = 32  # a channel opens eight connections concurrently


class Receiver:
    """A webhook server that listens from creation until `close`. Its port can then be reused."""

    def __init__(self, port: int = 0, status: int = 204, slow_seconds: float = 0) -> None:
        self.got: list[Received] = []
        self.people: list[str] = []  # unsigned request bodies posted to /people
        self.unsigned: list[bytes] = []  # the bodies of other requests without a signature
        self.status = status
        self.signatures: list[str] = []  # of the last message
        self.slow_seconds = slow_seconds
        self.headers: dict[str, str] = {}  # response headers
        self.refused: list[float] = []  # times at which messages were rejected
        self._arrived = threading.Condition()
        receiver = self

        class Handler(BaseHTTPRequestHandler):
            def do_POST(self) -> None:
                body = self.rfile.read(int(self.headers["content-length"]))
                if self.path == "/people":
                    receiver.people.append(unquote_plus(body.decode()))
                elif self.path.partition("?")[0] != "/hook":
                    receiver.unsigned.append(body)
                else:
                    receiver._record(dict(self.headers.items()), body)
                time.sleep(receiver.slow_seconds)
                self.send_response(receiver.status)
                for name, value in receiver.headers.items():
                    self.send_header(name, value)
                self.send_header("content-length", "0")
                self.end_headers()

            def log_message(self, *args: Any) -> None:
                """Suppress request logging."""

        self._server = _Server(("127.0.0.1", port), Handler)
        self._server.daemon_threads = True
        self.port = int(self._server.server_address[1])
        self.url = f"http://127.0.0.1:{self.port}/hook"
        threading.Thread(target=self._server.serve_forever, args=(0.02,), daemon=True).start()

    def close(self) -> None:
        """Stop listening."""
        self._server.shutdown()
        self._server.server_close()

    def wait(self, matches: Callable[[Received], bool], seconds: float = 120) -> Received:
        """Wait for a message that matches, and return the first one."""
        with self._arrived:
            assert self._arrived.wait_for(lambda: any(map(matches, self.got)), seconds), self.got
            return next(filter(matches, self.got))

    def wait_for_refusals(self, number: int, seconds: float = 120) -> list[float]:
        """Wait until `number` messages have been rejected, and return the rejection times."""
        with self._arrived:
            assert self._arrived.wait_for(lambda: len(self.refused) >= number, seconds)
            return self.refused

    def _record(self, headers: dict[str, str], body: bytes) -> None:
        sent = {name.lower(): value for name, value in headers.items()}
        signed = f"{sent['webhook-id']}.{sent['webhook-timestamp']}.".encode() + body
        proof = base64.b64encode(hmac.new(KEY, signed, hashlib.sha256).digest()).decode()
        self.signatures = sent["webhook-signature"].split(" ")
        assert f"v1,{proof}" in self.signatures
        assert abs(time.time() - int(sent["webhook-timestamp"])) < 60
        message = json.loads(body)
        with self._arrived:
            if 200 <= self.status < 300:
                self.got.append(
                    Received(sent["webhook-id"], message["type"], message["data"], time.monotonic())
                )
            else:
                self.refused.append(time.monotonic())
            self._arrived.notify_all()
