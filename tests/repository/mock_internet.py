"""An upstream proxy that plays every host itself, and serves packages for Python, npm and Java."""

from __future__ import annotations

import hashlib
import http.server
import io
import json
import ssl
import tarfile
import threading
import zipfile
from collections.abc import Iterator
from contextlib import contextmanager
from functools import cache
from pathlib import Path
from urllib.parse import urlsplit

import trustme

from tests.system.agents.network import loopback_only

WHEEL = "greeting-1.0-py3-none-any.whl"


class Internet(http.server.ThreadingHTTPServer):
    """Records the hosts that were reached. `env` makes programs use and trust it."""

    def __init__(self, directory: Path) -> None:
        super().__init__(("127.0.0.1", 0), _Handler)
        self.reached: set[str] = set()
        self.maven: dict[str, bytes] = {}  # the files below /maven2/ on every host
        self.authority = trustme.CA()
        self.authority.cert_pem.write_to_path(str(file := directory / "authority.pem"))
        self.port = self.server_address[1]
        self.env = {
            **dict.fromkeys(("http_proxy", "https_proxy"), f"http://127.0.0.1:{self.port}"),
            **dict.fromkeys(
                ("SSL_CERT_FILE", "PIP_CERT", "REQUESTS_CA_BUNDLE", "NODE_EXTRA_CA_CERTS"), str(file)
            ),
            "no_proxy": "127.0.0.1,localhost",
        }

    def handle_error(self, *_: object) -> None:
        """Ignore clients that disconnect."""


@contextmanager
def serving(directory: Path) -> Iterator[Internet]:
    """Serve the mock in a network namespace that has only loopback."""
    with loopback_only(), Internet(directory) as server:
        threading.Thread(target=server.serve_forever, args=[0.01]).start()
        try:
            yield server
        finally:
            server.shutdown()


class _Handler(http.server.BaseHTTPRequestHandler):
    server: Internet

    def do_CONNECT(self) -> None:
        self.wfile.write(b"HTTP/1.1 200 OK\r\n\r\n")
        if self.path.endswith(":80"):
            self.handle_one_request()
            return
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        self.server.authority.issue_cert(self.path.partition(":")[0]).configure_cert(context)
        with context.wrap_socket(self.connection.dup(), server_side=True) as connection:
            _Handler(connection, self.client_address, self.server)

    def do_GET(self) -> None:
        host = self.headers["Host"]
        self.server.reached.add(host)
        scheme = "https" if isinstance(self.connection, ssl.SSLSocket) else "http"
        kind, body = _content(f"{scheme}://{host}", urlsplit(self.path).path)
        name = self.path.partition("/maven2/")[2]
        body = self.server.maven.get(name, b"") if name else body
        self.send_response(200 if body else 404)
        self.send_header("Content-Type", kind)
        self.send_header("Content-Length", str(len(body)))
        self.send_header("Connection", "close")
        self.end_headers()
        self.wfile.write(body if self.command == "GET" else b"")

    do_HEAD = do_GET  # noqa: N815

    def log_message(self, *_: object) -> None:
        pass


def _content(origin: str, path: str) -> tuple[str, bytes]:
    if path == "/simple/greeting/":
        files = origin.replace("pypi.org", "files.pythonhosted.org")
        digest = hashlib.sha256(wheel()).hexdigest()
        return "text/html", f'<a href="{files}/{WHEEL}#sha256={digest}">{WHEEL}</a>'.encode()
    if path == "/greeting":
        dist = {"tarball": f"{origin}/greeting/-/greeting-1.0.0.tgz"}
        dist["shasum"] = hashlib.sha1(_tarball(), usedforsecurity=False).hexdigest()
        versions = {"1.0.0": {"name": "greeting", "version": "1.0.0", "dist": dist}}
        document = {"name": "greeting", "dist-tags": {"latest": "1.0.0"}, "versions": versions}
        return "application/json", json.dumps(document | {"time": {"1.0.0": "2020-01-01T00:00:00Z"}}).encode()
    if path.endswith((".whl", ".tgz")):
        return "application/octet-stream", wheel() if path.endswith(".whl") else _tarball()
    return "text/html", b"hello"


@cache
def wheel() -> bytes:
    buffer = io.BytesIO()
    with zipfile.ZipFile(buffer, "w") as archive:
        archive.writestr("greeting.py", "TEXT = 'hello'\n")
        archive.writestr(
            "greeting-1.0.dist-info/METADATA", "Metadata-Version: 2.1\nName: greeting\nVersion: 1.0\n"
        )
        archive.writestr(
            "greeting-1.0.dist-info/WHEEL", "Wheel-Version: 1.0\nRoot-Is-Purelib: true\nTag: py3-none-any\n"
        )
        archive.writestr("greeting-1.0.dist-info/RECORD", "")
    return buffer.getvalue()


@cache
def _tarball() -> bytes:
    files = {
        "package.json": b'{"name":"greeting","version":"1.0.0"}',
        "index.js": b"module.exports = 'hello'",
    }
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w:gz") as archive:
        for name, content in files.items():
            entry = tarfile.TarInfo(f"package/{name}")
            entry.size = len(content)
            archive.addfile(entry, io.BytesIO(content))
    return buffer.getvalue()
