"""A way to a Worker on which answers get lost: sometimes a batch is run and nobody hears of it, sometimes it
arrives only after its sender has given up.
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


class CuttingProxy:
    """Stands before the Worker of a store's URL; `url` is the store's URL that leads through it."""

    def __init__(self, url: str, *, cut: float, late: float, seed: int = 1) -> None:
        """Of the batches that write, so many answers are cut off, and so many batches arrive late."""
        target, chance, lock = url.replace("d1://", "http://"), random.Random(seed), threading.Lock()
        self.cut_off = self.came_late = 0
        proxy, http = self, httpx.Client(timeout=30)

        class Handler(BaseHTTPRequestHandler):
            protocol_version = "HTTP/1.1"

            def do_POST(self) -> None:
                body = self.rfile.read(int(self.headers["content-length"]))
                with lock:
                    draw = chance.random() if b"insert into marks" in body and b"lost mark" in body else 1.0
                    proxy.cut_off += draw < cut
                    proxy.came_late += cut <= draw < cut + late
                if cut <= draw < cut + late:
                    self.close_connection = True
                    self.connection.close()
                    time.sleep(LATE_SECONDS)
                headers = {"authorization": self.headers["authorization"]}
                answer = http.post(f"{target}/batch", content=body, headers=headers)
                if draw < cut + late:
                    self.close_connection = True
                    return
                self.send_response(answer.status_code)
                self.send_header("content-length", str(len(answer.content)))
                self.end_headers()
                self.wfile.write(answer.content)

            def log_message(self, *_: object) -> None:
                """Nothing is logged."""

        self._server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        self._thread = threading.Thread(target=self._server.serve_forever, daemon=True)
        self._thread.start()
        self._http = http
        self.url = f"d1://127.0.0.1:{self._server.server_port}{urlsplit(url).path}"

    def __enter__(self) -> CuttingProxy:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._server.shutdown()
        self._server.server_close()
        self._thread.join()
        self._http.close()
