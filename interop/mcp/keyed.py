"""A loopback proxy that adds an API key, for MCP clients that cannot send one."""

from __future__ import annotations

import http.client
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from tests.server.running import HOST, RunningService

_SKIPPED_HEADERS = {"connection", "transfer-encoding", "content-length", "date", "server"}


@contextmanager
def keyed(service: RunningService, key: str) -> Iterator[str]:
    """Run a proxy for the service and yield its `/mcp` URL.

    Apart from the added key, requests and responses are forwarded unchanged, including the Host header.
    """

    class ProxyHandler(BaseHTTPRequestHandler):
        """A handler that forwards each request to the service."""

        protocol_version = "HTTP/1.1"

        def _forward(self) -> None:
            body = self.rfile.read(int(self.headers.get("content-length") or 0))
            upstream = http.client.HTTPConnection(HOST, service.port, timeout=60)
            upstream.putrequest(self.command, self.path, skip_host=True, skip_accept_encoding=True)
            for name, value in self.headers.items():
                if name.lower() not in _SKIPPED_HEADERS:
                    upstream.putheader(name, value)
            upstream.putheader("authorization", f"Bearer {key}")
            upstream.putheader("content-length", str(len(body)))
            upstream.endheaders(body)
            response = upstream.getresponse()
            content = response.read()
            upstream.close()  # first, because the client may have gone
            self.send_response(response.status)
            for name, value in response.getheaders():
                if name.lower() not in _SKIPPED_HEADERS:
                    self.send_header(name, value)
            self.send_header("content-length", str(len(content)))
            self.end_headers()
            self.wfile.write(content)

        do_GET = do_POST = do_DELETE = do_OPTIONS = _forward

        def log_message(self, format: str, *args: object) -> None:
            """Suppress request logging."""

    proxy = ThreadingHTTPServer((HOST, 0), ProxyHandler)
    thread = threading.Thread(target=proxy.serve_forever, daemon=True)
    thread.start()
    try:
        yield f"http://{HOST}:{proxy.server_address[1]}/mcp"
    finally:
        proxy.shutdown()
        proxy.server_close()
        thread.join()
