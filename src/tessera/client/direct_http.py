"""A minimal HTTP and HTTPS client on raw sockets.

Tessera uses this client for direct connections, and httpx when there is a proxy. This client's errors carry
httpx's exception names, so that users see the same messages either way.

Why: docs/decisions/clients-and-workers.md#http-without-a-library
"""

from __future__ import annotations

import re
import select
import socket
from contextlib import suppress
from typing import Any, Final
from urllib.parse import urlsplit

from httptools import HttpParserError, HttpParserUpgrade, HttpResponseParser

from tessera.client.connections import IdleConnections, tls_context
from tessera.client.endpoint import Endpoint
from tessera.client.http_messages import Received, Sent, connect_error, no_response_error
from tessera.client.timeouts import CONNECT_SECONDS, Timeouts
from tessera.core.errors import Unavailable
from tessera.core.runtime import Runtime

CHUNK_BYTES: Final = 64 << 10
_PORT_MAX: Final = 0xFFFF
_FIRST_FINAL_STATUS: Final = 200  # lower statuses are interim responses
# A URL that needs no IDNA, percent-encoding or removal of dot segments. All others are left to httpx.
_SIMPLE: Final = re.compile(
    r"https?://(?:[\w-][\w.-]*|\[[0-9A-Fa-f:.]+\])(?::(\d{1,5}))?(?:/(?!\.)[\w.~-]*)*", re.ASCII
)


def supports(url: str) -> bool:
    """Return True if the URL is simple enough to use as is, without escaping or normalizing."""
    found = _SIMPLE.fullmatch(url)
    return found is not None and 0 < int(found[1] or 80) <= _PORT_MAX


class SocketPool:
    """Keep-alive connections to one service. Subclasses do the I/O, with or without blocking."""

    def __init__(self, endpoint: Endpoint, runtime: Runtime) -> None:
        parts = urlsplit(endpoint.url)
        assert parts.hostname is not None
        self._endpoint = endpoint
        self._runtime = runtime
        self._path = parts.path
        self._tls = (endpoint.ssl_context or tls_context()) if endpoint.is_tls else None
        default_port = 443 if self._tls else 80
        # Pass the host as bytes: it is ASCII, and a str would load the slow IDNA codec.
        self._host: Any = parts.hostname.encode("ascii")
        self._port = parts.port or default_port
        authority = parts.netloc.lower().removesuffix(f":{default_port}")
        self._fixed_headers = f"Host: {authority}\r\nAccept: */*\r\nConnection: keep-alive\r\n"
        self._idle: IdleConnections[socket.socket] = IdleConnections(runtime)
        self.is_closed = False

    def _reusable(self) -> socket.socket | None:
        """Take an idle connection that is still open, or return None if there is none."""
        while connection := self._idle.pop_expired():
            connection.close()
        while (connection := self._idle.pop()) and _is_readable(connection):
            connection.close()
        return connection

    def _release(self, connection: socket.socket, reply: Reply) -> None:
        if not reply.keep_alive:
            connection.close()
            return
        self._idle.push(connection)
        if self.is_closed:
            self._close_idle()

    def _close_idle(self) -> None:
        while connection := self._idle.pop():
            connection.close()

    def _encode(self, sent: Sent) -> bytes:
        content = sent.content or b""
        headers = "".join([f"{name}: {value}\r\n" for name, value in sent.headers.items()])
        if sent.method != "GET" or sent.content is not None:
            headers += f"Content-Length: {len(content)}\r\n"
        head = f"{sent.method} {self._path}{sent.target} HTTP/1.1\r\n{self._fixed_headers}{headers}\r\n"
        return head.encode("ascii") + content

    def _connect_error(self, error: OSError) -> Unavailable:
        name = "ConnectTimeout" if isinstance(error, TimeoutError) else "ConnectError"
        return connect_error(self._endpoint, name, error)


class DirectHttp(SocketPool):
    """A thread-safe pool of blocking connections to one service."""

    def exchange(self, sent: Sent) -> Received:
        """Send a request and return the response. Raise `Unavailable` if no valid response arrives."""
        connection = self._reusable() or self._connect()
        timeouts = Timeouts(sent, self._runtime)
        try:
            _send(connection, self._encode(sent), timeouts)
            reply = _receive(connection, timeouts)
        except BaseException as error:  # also on interrupts, or the next request would read this response
            connection.close()
            if isinstance(error, OSError):
                raise read_error(error) from error
            raise
        self._release(connection, reply)
        return reply.received()

    def close(self) -> None:
        """Close the idle connections. A connection that is in use is closed when its response arrives."""
        self.is_closed = True
        self._close_idle()

    def _connect(self) -> socket.socket:
        try:
            connection = socket.create_connection((self._host, self._port), CONNECT_SECONDS)
            configure(connection)
            if self._tls is None:
                return connection
            with connection:  # the TLS socket takes over the descriptor
                return self._tls.wrap_socket(connection, server_hostname=self._host)
        except OSError as error:
            raise self._connect_error(error) from error


class Reply:
    """An HTTP response, assembled from httptools callbacks."""

    def __init__(self) -> None:
        self._parser = HttpResponseParser(self)
        self._parser.set_dangerous_leniencies(lenient_headers=True)  # RFC 9112 has clients accept folding
        self._has_headers = False  # the headers of the final response are complete
        self.status = 0
        self.headers: dict[str, str] = {}
        self.chunks: list[bytes] = []
        self.is_complete = False
        self.keep_alive = False  # the connection can be reused

    def feed(self, chunk: bytes) -> None:
        """Parse the next bytes received from the server. Raise `Unavailable` if they are not valid HTTP.

        An empty `chunk` means that the server closed the connection. This completes a response whose headers
        give no length. Any other unfinished response was cut off, which is an error.
        """
        if chunk:
            try:
                self._parser.feed_data(chunk)
            except (HttpParserError, HttpParserUpgrade) as error:
                if not self.is_complete:
                    raise no_response_error("RemoteProtocolError") from error
                self.keep_alive = False  # unexpected bytes follow the response
        elif self._has_headers and not {"content-length", "transfer-encoding"} & self.headers.keys():
            self.is_complete = True
        else:
            raise no_response_error("RemoteProtocolError")

    def received(self) -> Received:
        """Return the complete response, decompressed if a proxy ignored `Accept-Encoding: identity`."""
        del self._parser  # breaks a reference cycle, so that the body is freed without the garbage collector
        content = b"".join(self.chunks)
        if self.headers.get("content-encoding", "identity") != "identity":
            import httpx  # handles the content encodings

            encoding = {b"content-encoding": self.headers["content-encoding"].encode("latin-1")}
            try:
                content = httpx.Response(self.status, headers=encoding, content=content).content
            except httpx.DecodingError as error:
                raise no_response_error("DecodingError") from error
        return Received(self.status, self.headers, content)

    def on_message_begin(self) -> None:
        if self.is_complete:
            raise HttpParserError("the server sent a second response to one request")
        self.headers = {}

    def on_header(self, name: bytes, value: bytes) -> None:
        key = name.decode("latin-1").lower()
        text = value.decode("latin-1").strip()
        self.headers[key] = f"{self.headers[key]}, {text}" if key in self.headers else text

    def on_headers_complete(self) -> None:
        self.status = self._parser.get_status_code()
        self._has_headers = self.status >= _FIRST_FINAL_STATUS

    def on_body(self, chunk: bytes) -> None:
        self.chunks.append(chunk)

    def on_message_complete(self) -> None:
        if self._has_headers:
            self.keep_alive = self._parser.should_keep_alive()
            self.is_complete = True


def configure(connection: socket.socket) -> None:
    """Set the options of a new connection."""
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    # Otherwise the kernel queues megabytes, and a slow upload looks stalled while they drain.
    with suppress(AttributeError, OSError):  # not every system has this option
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NOTSENT_LOWAT, CHUNK_BYTES)


def _send(connection: socket.socket, request: bytes, timeouts: Timeouts) -> None:
    _set_timeout(connection, timeouts.silence_seconds)
    unsent = memoryview(request)
    try:
        while unsent:  # `sendall` would apply the timeout to the whole request
            timeouts.check_total()
            unsent = unsent[connection.send(unsent) :]
    except TimeoutError as error:
        raise no_response_error("WriteTimeout") from error
    except OSError:
        pass  # the server may have sent an error response before closing


def _receive(connection: socket.socket, timeouts: Timeouts) -> Reply:
    reply = Reply()
    _set_timeout(connection, timeouts.response_seconds)
    reply.feed(connection.recv(CHUNK_BYTES))
    while not reply.is_complete:
        timeouts.check_total()
        _set_timeout(connection, timeouts.silence_seconds if reply.chunks else timeouts.response_seconds)
        reply.feed(connection.recv(CHUNK_BYTES))
    return reply


def _set_timeout(connection: socket.socket, seconds: float) -> None:
    if connection.gettimeout() != seconds:  # saves a system call
        connection.settimeout(seconds)


def _is_readable(connection: socket.socket) -> bool:
    """Return True if an idle connection is readable, which makes it unsafe to reuse.

    An idle connection is readable only if the server closed it or sent unexpected data.
    """
    if not hasattr(select, "poll"):  # Windows, whose `select` accepts descriptors of any number
        return bool(select.select([connection], [], [], 0)[0])
    poller = select.poll()
    poller.register(connection, select.POLLIN)
    return bool(poller.poll(0))


def read_error(error: OSError) -> Unavailable:
    """Convert a socket error that occurred while waiting for a response into `Unavailable`."""
    return no_response_error("ReadTimeout" if isinstance(error, TimeoutError) else "ReadError", error)
