"""Send the clients' HTTP requests through libcurl, from threads or from asyncio.

This is the default backend. A `Sent` is a request that is ready to send, and a `Received` is its response. A
transfer times out when it makes no progress, which `_Handle.check` tests at intervals.

Why: docs/decisions/libraries.md#http
"""

from __future__ import annotations

import os
import select
import socket
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final
from urllib.parse import quote, urlsplit

import pycurl

from tessera.client.connections import (
    CHUNK_BYTES,
    CONNECT_SECONDS,
    IDLE_SECONDS,
    IdleConnections,
    Timeouts,
    trusted_authorities,
)
from tessera.client.http_messages import Endpoint, Received, Sent, connect_error, no_response_error
from tessera.core.errors import InvalidRequest, TesseraError
from tessera.core.runtime import Runtime

if TYPE_CHECKING:
    import asyncio

CHECK_SECONDS: Final = 0.5  # the interval at which a transfer's time limits are checked
_INVALID_URL: Final = "the service URL is not valid"
_SOCKS_FAILURE: Final = 97  # CURLE_PROXY, which pycurl does not name
# An empty value removes a header that libcurl would add.
_OMITTED_HEADERS: Final = {"Expect": "Expect:", "Content-Type": "Content-Type:"}
_POLL_EVENTS: Final = {
    pycurl.POLL_IN: select.POLLIN,
    pycurl.POLL_OUT: select.POLLOUT,
    pycurl.POLL_INOUT: select.POLLIN | select.POLLOUT,
}
_FAILURE_NAMES: Final = {
    pycurl.E_BAD_CONTENT_ENCODING: "DecodingError",
    pycurl.E_RECV_ERROR: "ReadError",
    pycurl.E_SEND_ERROR: "WriteError",
}


class _CurlPool:
    """The settings of the connections to one service."""

    def __init__(self, endpoint: Endpoint, proxy: str | None, runtime: Runtime) -> None:
        self.endpoint = endpoint
        self.runtime = runtime
        self.is_closed = False
        parts = urlsplit(endpoint.url)
        try:
            host = parts.netloc if parts.netloc.isascii() else parts.netloc.encode("idna").decode()
        except UnicodeError:
            raise InvalidRequest(_INVALID_URL) from None
        self.url = f"{parts.scheme}://{host}{quote(parts.path, safe='/%:@+,;=')}"
        self.options: dict[int, Any] = {
            # With `socks5h`, the proxy resolves the service's name, which this machine may not know.
            pycurl.PROXY: os.fsencode((proxy or "").replace("socks5://", "socks5h://", 1)),
            pycurl.NOPROXY: "",  # `proxy_for` has already applied the environment's settings
            pycurl.HTTP_VERSION: pycurl.CURL_HTTP_VERSION_1_1,  # closing a connection cancels its request
            pycurl.ACCEPT_ENCODING: "identity",  # also decodes a response that a proxy has compressed anyway
            pycurl.CONNECTTIMEOUT_MS: int(CONNECT_SECONDS * 1_000),
            pycurl.MAXAGE_CONN: IDLE_SECONDS,
            pycurl.NOSIGNAL: True,
            pycurl.SOCKOPTFUNCTION: _configure_socket,
        }
        if endpoint.is_tls or (proxy or "").startswith("https:"):
            file, directory = (path and os.fsencode(os.path.abspath(path)) for path in trusted_authorities())
            self.options |= {pycurl.CAINFO: file, pycurl.PROXY_CAINFO: file}
            self.options |= {pycurl.CAPATH: directory, pycurl.PROXY_CAPATH: directory}


class CurlHttp(_CurlPool):
    """A thread-safe pool of connections to one service."""

    def __init__(self, endpoint: Endpoint, proxy: str | None, runtime: Runtime) -> None:
        super().__init__(endpoint, proxy, runtime)
        self._idle: IdleConnections[_BlockingHandle] = IdleConnections(runtime)  # with one connection each

    def exchange(self, sent: Sent) -> Received:
        """Send a request and return the response. Raise `TesseraError` if no response arrives."""
        while expired := self._idle.pop_expired():
            expired.close()
        handle = self._idle.pop() or _BlockingHandle(self)
        try:
            received = handle.exchange(sent)
        except BaseException:
            handle.close()
            raise
        self._idle.push(handle)
        if self.is_closed:
            self.close()
        return received

    def close(self) -> None:
        """Close the idle connections. A connection that is in use is closed when its response arrives."""
        self.is_closed = True
        while handle := self._idle.pop():
            handle.close()


class AsyncCurlHttp(_CurlPool):
    """A pool of connections to one service, for asyncio."""

    def __init__(self, endpoint: Endpoint, proxy: str | None, runtime: Runtime) -> None:
        super().__init__(endpoint, proxy, runtime)
        self._multi = pycurl.AsyncCurlMulti()
        self._loop: asyncio.AbstractEventLoop | None = None
        self._spare: list[_Handle] = []

    async def exchange(self, sent: Sent) -> Received:
        """Send a request and return the response. Raise `TesseraError` if no response arrives."""
        import asyncio  # imported lazily: commands do not need it

        loop = asyncio.get_running_loop()
        if self._loop not in (None, loop):  # connections belong to one event loop
            self._multi = pycurl.AsyncCurlMulti()
        self._loop = loop
        handle = self._spare.pop() if self._spare else _Handle(self)
        handle.prepare(sent)
        done = self._multi.add_handle(handle.curl)
        timer: asyncio.TimerHandle

        def check() -> None:
            nonlocal timer
            timer = loop.call_later(CHECK_SECONDS, check)
            try:
                handle.check(CHECK_SECONDS)
            except TesseraError as error:
                _fail(done, error)

        timer = loop.call_later(CHECK_SECONDS, check)
        try:
            await done
        except pycurl.error as error:
            raise handle.failure(*error.args) from None
        finally:
            timer.cancel()
        self._spare.append(handle)
        return handle.received()

    async def close(self) -> None:
        """Close the connections, which fails the requests in progress."""
        self.is_closed = True
        for done in self._multi.futures():
            _fail(done, no_response_error("the client was closed"))
        await self._multi.aclose()


class _Handle:
    """A libcurl handle, which makes one request at a time."""

    def __init__(self, pool: _CurlPool) -> None:
        self._url = pool.url
        self._endpoint = pool.endpoint
        self._runtime = pool.runtime
        self._head: list[bytes] = []
        self._body: list[bytes] = []
        self.curl = pycurl.Curl()
        self.curl.setopt(pycurl.PREREQFUNCTION, self._on_connected)
        self.curl.setopt(pycurl.HEADERFUNCTION, self._head.append)
        self.curl.setopt(pycurl.WRITEFUNCTION, self._body.append)
        for option, value in pool.options.items():
            self.curl.setopt(option, value)

    def prepare(self, sent: Sent) -> None:
        """Set the next request."""
        self._timeouts = Timeouts(sent, self._runtime)
        self._upload_bytes = sent.body_bytes
        self._has_connected = False
        self._progress: tuple[int, int] | None = None
        self._silent_seconds = 0.0
        # libcurl sends a header with an empty value if it is written as `Name;`.
        headers = {name: f"{name}: {value}" if value else f"{name};" for name, value in sent.headers.items()}
        self.curl.setopt(pycurl.URL, self._url + sent.target)
        self.curl.setopt(pycurl.HTTPHEADER, list((_OMITTED_HEADERS | headers).values()))
        self.curl.setopt(pycurl.POSTFIELDS, sent.content or b"")
        self.curl.setopt(pycurl.HTTPGET if sent.content is None else pycurl.POST, True)
        self.curl.setopt(pycurl.CUSTOMREQUEST, sent.method)

    def check(self, waited_seconds: float) -> None:
        """Raise `Unavailable` if the transfer has been silent for too long, or reached its overall limit."""
        self._timeouts.check_total()
        progress = self.curl.getinfo(pycurl.SIZE_UPLOAD_T), len(self._body)
        is_silent = self._has_connected and progress == self._progress
        self._silent_seconds = self._silent_seconds + waited_seconds if is_silent else 0
        self._progress = progress
        if self._silent_seconds > self._timeouts.silence_seconds:
            if progress[0] < self._upload_bytes:
                raise no_response_error("WriteTimeout")
            if self._body or self._silent_seconds > self._timeouts.response_seconds:
                raise no_response_error("ReadTimeout")

    def received(self) -> Received:
        """Return the response of a finished transfer."""
        headers: dict[str, str] = {}
        for line in self._head:
            if line.startswith(b"HTTP/"):  # any earlier headers were a proxy's, or an interim response's
                headers = {}
            name, _, value = line.decode("latin-1").partition(":")
            headers[name.lower()] = value.strip()
        content = b"".join(self._body)
        self._head.clear()
        self._body.clear()
        self.curl.setopt(pycurl.POSTFIELDS, b"")  # frees the upload
        return Received(self.curl.getinfo(pycurl.RESPONSE_CODE), headers, content)

    def failure(self, code: int, message: str) -> TesseraError:
        """Convert libcurl's error. Its message is not shown, because it may contain a proxy's password."""
        if self._has_connected:
            return no_response_error(_FAILURE_NAMES.get(code, "RemoteProtocolError"), message)
        if code == pycurl.E_URL_MALFORMAT:
            return InvalidRequest(_INVALID_URL)
        name = "ConnectTimeout" if code == pycurl.E_OPERATION_TIMEDOUT else "ConnectError"
        if code == _SOCKS_FAILURE or self.curl.getinfo(pycurl.HTTP_CONNECTCODE) >= 300:
            name = "ProxyError"
        is_untrusted = code in (pycurl.E_PEER_FAILED_VERIFICATION, pycurl.E_SSL_CACERT_BADFILE)
        return connect_error(
            self._endpoint, name, f"CERTIFICATE_VERIFY_FAILED: {message}" if is_untrusted else ""
        )

    def _on_connected(self, *_: object) -> int:
        """Allow the request once. libcurl would repeat it if a reused connection closed in silence."""
        is_repeated = self._has_connected
        self._has_connected = True
        return pycurl.PREREQFUNC_ABORT if is_repeated else pycurl.PREREQFUNC_OK


class _BlockingHandle(_Handle):
    """A handle with its own connection.

    It waits in Python, because `Curl.perform` discards the exceptions of signal handlers, and
    `CurlMulti.select` fails on descriptors above 1,023.
    """

    def __init__(self, pool: _CurlPool) -> None:
        super().__init__(pool)
        self._sockets = select.poll()
        self._multi = pycurl.CurlMulti()
        self._multi.setopt(pycurl.M_SOCKETFUNCTION, self._on_socket)

    def exchange(self, sent: Sent) -> Received:
        """Send a request and return the response. Raise `TesseraError` if no response arrives."""
        self.prepare(sent)
        self._multi.add_handle(self.curl)
        ready: list[tuple[int, int]] = []
        # `socket_action` returns a status and the number of transfers that are still running.
        while self._multi.socket_action(ready[0][0] if ready else pycurl.SOCKET_TIMEOUT, 0)[1]:
            due_ms = self._multi.timeout()
            seconds = CHECK_SECONDS if due_ms < 0 else min(CHECK_SECONDS, due_ms / 1_000)
            ready = self._sockets.poll(seconds * 1_000)
            self.check(0 if ready else seconds)
        _, _, failed = self._multi.info_read()
        for _, code, message in failed:
            raise self.failure(code, message)
        self._multi.remove_handle(self.curl)
        return self.received()

    def close(self) -> None:
        """Close the connection."""
        self.curl.close()
        self._multi.close()

    def _on_socket(self, what: int, descriptor: int, *_: object) -> None:
        self._sockets.register(descriptor, _POLL_EVENTS.get(what, 0))
        if what == pycurl.POLL_REMOVE:
            self._sockets.unregister(descriptor)


def _fail(future: asyncio.Future[Any], error: TesseraError) -> None:
    if not future.done():
        future.set_exception(error)


def _configure_socket(descriptor: int, _purpose: int) -> int:
    """Keep the kernel from queuing megabytes, because a slow upload would look stalled while they drain."""
    with suppress(AttributeError, OSError), socket.socket(fileno=socket.dup(descriptor)) as duplicate:
        duplicate.setsockopt(socket.IPPROTO_TCP, socket.TCP_NOTSENT_LOWAT, CHUNK_BYTES)  # not on every system
    return pycurl.SOCKOPT_OK
