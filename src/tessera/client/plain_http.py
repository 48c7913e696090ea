"""A minimal HTTP client on raw sockets, used when there is no proxy and no TLS.

This client exists because importing httpx takes longer than running most CLI commands. Failures are named
after httpx's exception classes, so that error messages are the same with this client and with httpx.
"""

from __future__ import annotations

import re
import select
import socket
from typing import Any, Final
from urllib.parse import urlencode, urlsplit

from httptools import HttpParserError, HttpResponseParser

from tessera.client.http_messages import (
    CONNECT_SECONDS,
    IDLE_SECONDS,
    READ_SECONDS,
    Received,
    Sent,
    connect_error,
    no_response_error,
)
from tessera.core.errors import TesseraError
from tessera.core.limits import SECOND_US
from tessera.core.runtime import Runtime

_PORT_MAX: Final = 0xFFFF
_CHUNK_BYTES: Final = 64 << 10
_FIRST_FINAL_STATUS: Final = 200  # lower statuses are interim responses
# A URL that needs no IDNA or percent-encoding. All others are left to httpx.
_PLAIN: Final = re.compile(
    r"http://(?:[A-Za-z0-9._-]+|\[[0-9A-Fa-f:.]+\])(?::(\d{1,5}))?(?:/[\w./~-]*)?", re.ASCII
)


def supports(url: str) -> bool:
    """Return True if this module can handle the URL."""
    found = _PLAIN.fullmatch(url)
    return found is not None and 0 < int(found[1] or 80) <= _PORT_MAX


class PlainHttp:
    """A thread-safe pool of keep-alive connections to one service."""

    def __init__(self, url: str, runtime: Runtime) -> None:
        parts = urlsplit(url)
        assert parts.hostname is not None
        self._url = url
        self._path = parts.path
        # Pass the host as bytes: it is ASCII, and a str would load the slow IDNA codec.
        self._address: tuple[Any, int] = parts.hostname.encode("ascii"), parts.port or 80
        self._host = parts.netloc.removesuffix(":80")
        self._elapsed_us = runtime.elapsed_us
        self._idle: list[tuple[socket.socket, int]] = []  # with the time each became idle; last in, first out
        self.is_closed = False

    def exchange(self, sent: Sent) -> Received:
        """Send a request and return the response. Raise `Unavailable` if no valid response arrives."""
        connection = self._connected()
        try:
            connection.settimeout(READ_SECONDS + sent.waits_seconds)
            _send(connection, self._encode(sent))
            reply = _received(connection)
        except BaseException as error:  # also on interrupts, or the next request would read this response
            connection.close()
            if isinstance(error, OSError | HttpParserError | EOFError):
                raise _failure(error) from error
            raise
        if reply.keep_alive and not self.is_closed:
            self._idle.append((connection, self._elapsed_us()))
        else:
            connection.close()
        return Received(reply.status, reply.headers, _decoded(reply))

    def close(self) -> None:
        """Close the idle connections. A connection that is in use is closed when its response arrives."""
        self.is_closed = True
        while self._idle:
            self._idle.pop()[0].close()

    def _connected(self) -> socket.socket:
        oldest_us = self._elapsed_us() - int(IDLE_SECONDS * SECOND_US)
        while self._idle:
            connection, since_us = self._idle.pop()
            if since_us > oldest_us and not _is_readable(connection):
                return connection
            connection.close()
        try:
            connection = socket.create_connection(self._address, CONNECT_SECONDS)
        except OSError as error:
            name = "ConnectTimeout" if isinstance(error, TimeoutError) else "ConnectError"
            raise connect_error(self._url, name) from error
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        return connection

    def _encode(self, sent: Sent) -> bytes:
        query = f"?{urlencode(sent.query)}" if sent.query else ""
        headers = {"Host": self._host, "Accept": "*/*", "Connection": "keep-alive", **sent.headers}
        if sent.method != "GET" or sent.content is not None:
            headers["Content-Length"] = str(len(sent.content or b""))
        lines = [f"{sent.method} {self._path}{sent.path}{query} HTTP/1.1"]
        lines += [f"{name}: {value}" for name, value in headers.items()]
        return "\r\n".join([*lines, "", ""]).encode("ascii") + (sent.content or b"")


class _Reply:
    """An HTTP response, assembled from httptools callbacks."""

    def __init__(self) -> None:
        self._parser = HttpResponseParser(self)
        self._has_headers = False  # the headers of the final response are complete
        self.status = 0
        self.headers: dict[str, str] = {}
        self.chunks: list[bytes] = []
        self.is_complete = False
        self.keep_alive = False  # the connection can be reused

    def feed(self, chunk: bytes) -> None:
        """Parse the next bytes received from the server.

        An empty `chunk` means that the server closed the connection. That is the normal end of a response
        that has no `Content-Length` or `Transfer-Encoding` header. In any other case, raise `EOFError`.
        """
        if chunk:
            self._parser.feed_data(chunk)
        elif self._has_headers and not {"content-length", "transfer-encoding"} & self.headers.keys():
            self.status, self.is_complete = self._parser.get_status_code(), True
        else:
            raise EOFError

    def on_message_begin(self) -> None:
        self._has_headers = False
        self.headers = {}

    def on_header(self, name: bytes, value: bytes) -> None:
        key, text = name.decode("latin-1").lower(), value.decode("latin-1")
        self.headers[key] = f"{self.headers[key]}, {text}" if key in self.headers else text

    def on_headers_complete(self) -> None:
        self._has_headers = self._parser.get_status_code() >= _FIRST_FINAL_STATUS

    def on_body(self, chunk: bytes) -> None:
        self.chunks.append(chunk)

    def on_message_complete(self) -> None:
        if self._has_headers:
            self.status = self._parser.get_status_code()
            self.keep_alive = self._parser.should_keep_alive()
            self.is_complete = True


def _send(connection: socket.socket, request: bytes) -> None:
    try:
        connection.sendall(request)
    except TimeoutError as error:
        raise no_response_error("WriteTimeout") from error
    except OSError:
        pass  # the server may have sent an error response before closing


def _received(connection: socket.socket) -> _Reply:
    reply = _Reply()
    while not reply.is_complete:
        reply.feed(connection.recv(_CHUNK_BYTES))
    return reply


def _decoded(reply: _Reply) -> bytes:
    """Return the response body, decompressed if a proxy ignored `Accept-Encoding: identity`."""
    content = b"".join(reply.chunks)
    if reply.headers.get("content-encoding", "identity") == "identity":
        return content
    import httpx  # handles the content encodings

    try:
        return httpx.Response(reply.status, headers=reply.headers, content=content).content
    except httpx.DecodingError as error:
        raise no_response_error("DecodingError") from error


def _is_readable(connection: socket.socket) -> bool:
    """Return True if an idle connection is readable, which makes it unsafe to reuse.

    An idle connection is readable only if the server closed it or sent unexpected data.
    """
    poller = select.poll()
    poller.register(connection, select.POLLIN)
    return bool(poller.poll(0))


def _failure(error: Exception) -> TesseraError:
    if isinstance(error, TimeoutError):
        return no_response_error("ReadTimeout")
    return no_response_error("ReadError" if isinstance(error, OSError) else "RemoteProtocolError")
