"""A small threaded HTTP server on loopback."""

from __future__ import annotations

import socket
import sys
import threading
from collections.abc import Callable
from contextlib import suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

import httpx

# Returns None to close the connection without a response.
Respond = Callable[[httpx.Request], httpx.Response | None]
_FRAMING = ("connection", "content-length", "content-encoding", "transfer-encoding")


class Server(ThreadingHTTPServer):
    """Serves a function until it is closed. Exceptions are kept in `errors`, which `close` checks."""

    request_queue_size = 64

    def __init__(self, respond: Respond) -> None:
        super().__init__(("127.0.0.1", 0), _Handler)
        self.respond = respond
        self.origin = f"http://127.0.0.1:{self.server_port}"
        self.errors: list[BaseException] = []
        threading.Thread(target=self.serve_forever, args=(3600,), daemon=True).start()

    def handle_error(self, request: Any, client_address: Any) -> None:
        error = sys.exception()
        if error and not isinstance(error, ConnectionError):  # a client may be killed at any time
            self.errors.append(error)

    def close(self) -> None:
        """Stop listening, and raise the first exception that a request caused."""
        with suppress(OSError):
            self.socket.shutdown(socket.SHUT_RDWR)  # wakes the thread
        self.shutdown()
        self.server_close()
        if self.errors:
            raise self.errors[0]


class _Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True
    server: Server

    def _serve(self) -> None:
        url = (
            self.path if "://" in self.path[:8] else f"http://{self.headers['Host']}{self.path}"
        )  # as a proxy
        headers = [pair for pair in self.headers.items() if pair[0].lower() != "transfer-encoding"]
        response = self.server.respond(
            httpx.Request(self.command, url, headers=headers, content=self._body())
        )
        if response is None:
            self.close_connection = True
            return
        self.send_response_only(response.status_code)
        for name, value in response.headers.multi_items():
            if name not in _FRAMING:
                self.send_header(name, value)
        self.send_header("Content-Length", str(len(response.content)))
        self.end_headers()
        self.wfile.write(response.content)

    do_GET = do_POST = do_PUT = do_PATCH = do_DELETE = _serve  # noqa: N815

    def _body(self) -> bytes:
        if self.headers["Transfer-Encoding"] != "chunked":
            return self._exactly(int(self.headers["Content-Length"] or 0))
        body = b""
        while size := int(self.rfile.readline() or b"0", 16):
            body += self._exactly(size + 2)[:-2]
        self._exactly(2)
        return body

    def _exactly(self, size: int) -> bytes:
        data = self.rfile.read(size)
        if len(data) < size:
            raise ConnectionError("the request is incomplete")
        return data
