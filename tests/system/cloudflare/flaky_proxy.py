"""A proxy that simulates network faults between the D1 engine and its Worker.

Some batches run but their response is dropped. Others arrive only after the sender has given up.
"""

from __future__ import annotations

import random
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from types import TracebackType
from urllib.parse import urlsplit

import httpx

LATE_SECONDS = 0.1


class FlakyProxy:
    """A faulty proxy in front of a store's Worker. Open `url` to reach the store through it."""

    def __init__(self, url: str, *, cut: float, late: float, seed: int = 1) -> None:
        """Start the proxy. `cut` and `late` are the fractions of writes that lose their response or arrive
        late.
        """
        target = url.replace("d1://", "http://")
        rng = random.Random(seed)
        lock = threading.Lock()
        self.dropped = self.delayed = 0
        proxy = self
        http = httpx.Client(timeout=30)

        class Handler(BaseHTTPRequestHandler):
            protocol_version = "HTTP/1.1"

            def do_POST(self) -> None:
                body = self.rfile.read(int(self.headers["content-length"]))
                with lock:
                    draw = rng.random() if b"insert into marks" in body and b"lost mark" in body else 1.0
                    proxy.dropped += draw < cut
                    proxy.delayed += cut <= draw < cut + late
                if cut <= draw < cut + late:
                    self.close_connection = True
                    self.connection.close()
                    time.sleep(LATE_SECONDS)
                headers = {"authorization": self.headers["authorization"]}
                response = http.post(f"{target}/batch", content=body, headers=headers)
                if draw < cut + late:
                    self.close_connection = True
                    return
                self.send_response(response.status_code)
                self.send_header("content-length", str(len(response.content)))
                self.end_headers()
                self.wfile.write(response.content)

            def log_message(self, *_: object) -> None:
                """Suppress request logging."""

        self._server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        self._thread = threading.Thread(target=self._server.serve_forever, daemon=True)
        self._thread.start()
        self._http = http
        self.url = f"d1://127.0.0.1:{self._server.server_port}{urlsplit(url).path}"

    def __enter__(self) -> FlakyProxy:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._server.shutdown()
        self._server.server_close()
        self._thread.join()
        self._http.close()
