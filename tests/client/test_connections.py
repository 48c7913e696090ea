"""Connections of both clients: direct and through a proxy, with and without TLS."""

from __future__ import annotations

import asyncio
import base64
import queue
import signal
import socket
import ssl
import subprocess
import sys
import threading
import time
import traceback
from collections.abc import Callable, Iterator
from contextlib import suppress
from typing import Any

import pytest
import trustme
import uvloop

import tessera
from tessera.core.errors import InvalidRequest, Unavailable
from tessera.testing import World

KEY = "s3cret-of-this-test"
TASK = {"queue": "q", "kind": "k", "brief": {}}
LARGE_TASK = TASK | {"brief": "x" * (6 << 20)}  # more than the socket buffers hold
REMOTE_HOST = "xn--bcher-kva.example"  # only the proxy sees this name
ROUTES = ["http", "https", "http-proxy", "https-proxy"]
WAIT_SECONDS = 30


class Server:
    """A keep-alive server that also acts as its own proxy. It responds to every request as to an enqueue."""

    def __init__(self, tls: ssl.SSLContext, route: str) -> None:
        self.tls = tls
        self._starts_with_tls = route == "https"
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.port = self.listener.getsockname()[1]
        scheme, _, proxy = route.partition("-")
        self.url = f"{scheme}://bücher.example" if proxy else f"{scheme}://localhost:{self.port}"
        self.behaviour = "respond"  # or "drop", "hold", "refuse tunnels"
        self.task_id = "t_1"
        self.heads: list[str] = []  # of requests, including CONNECT
        self.connections: list[socket.socket] = []
        self.held: queue.Queue[None] = queue.Queue()  # an item for each request that gets no response
        self.closed: queue.Queue[None] = queue.Queue()  # an item for each connection that has ended
        self._threads = [threading.Thread(target=self._accept)]
        self._threads[0].start()

    @property
    def requests(self) -> list[str]:
        return [head for head in self.heads if head.startswith("POST")]

    def disconnect(self) -> None:
        for connection in self.connections:
            with suppress(OSError):
                connection.shutdown(socket.SHUT_RDWR)

    def close(self) -> None:
        with suppress(OSError):
            self.listener.shutdown(socket.SHUT_RDWR)
        self._threads[0].join()
        self.disconnect()
        for thread in self._threads:
            thread.join()
        for connection in (self.listener, *self.connections):
            connection.close()

    def _accept(self) -> None:
        with suppress(OSError):
            while True:
                connection, _ = self.listener.accept()
                connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                self.connections.append(connection)
                self._threads.append(threading.Thread(target=self._run, args=(connection,)))
                self._threads[-1].start()

    def _run(self, connection: socket.socket) -> None:
        with suppress(OSError):
            self._serve(connection, with_tls=self._starts_with_tls)
        with suppress(OSError):
            connection.shutdown(socket.SHUT_RDWR)
        self.closed.put(None)

    def _serve(self, raw: socket.socket, *, with_tls: bool) -> None:
        connection = self.tls.wrap_socket(raw.dup(), server_side=True) if with_tls else raw.dup()
        with connection, connection.makefile("rb") as stream:
            while head := b"".join(iter(lambda: stream.readline() or b"\r\n", b"\r\n")).decode():
                stream.read(int(head.partition("Content-Length: ")[2].partition("\r")[0] or 0))
                self.heads.append(head)
                if self.behaviour == "refuse tunnels":
                    connection.sendall(b"HTTP/1.1 407 X\r\nContent-Length: 0\r\n\r\n")
                elif head.startswith("CONNECT"):
                    connection.sendall(b"HTTP/1.1 200 OK\r\n\r\n")
                    self._serve(connection, with_tls=True)
                    return
                elif self.behaviour == "drop":
                    return
                elif self.behaviour == "hold":
                    self.held.put(None)
                else:
                    body = b'{"task_id": "%s"}' % self.task_id.encode()
                    connection.sendall(b"HTTP/1.1 201 X\r\nContent-Length: %d\r\n\r\n%s" % (len(body), body))


@pytest.fixture(scope="module")
def authority() -> trustme.CA:
    return trustme.CA()


@pytest.fixture(params=ROUTES)
def server(request, authority: trustme.CA, tmp_path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Server]:
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    authority.issue_cert("localhost", REMOTE_HOST).configure_cert(tls)
    authority.cert_pem.write_to_path(tmp_path / "ca.pem")
    monkeypatch.setenv("SSL_CERT_FILE", str(tmp_path / "ca.pem"))
    server = Server(tls, request.param)
    for name in ("http_proxy", "https_proxy"):
        monkeypatch.setenv(name, f"http://user:pass%40word@127.0.0.1:{server.port}")
    monkeypatch.setenv("no_proxy", "")
    yield server
    server.close()


@pytest.fixture(params=["sync", "asyncio", "uvloop"])
def connect(request, world: World) -> Iterator[Callable[..., Callable[..., str]]]:
    """A function that creates a client outside an event loop and returns a blocking `enqueue`."""
    clients: list[Any] = []
    with asyncio.Runner(loop_factory=uvloop.new_event_loop if request.param == "uvloop" else None) as runner:
        kind = tessera.Client if request.param == "sync" else tessera.AsyncClient
        finish = (lambda result: result) if request.param == "sync" else runner.run

        def connect(url: str, retries: int = 0, **options: Any) -> Callable[..., str]:
            client = kind(url, KEY, retries=retries, runtime=world.runtime(), **options)
            clients.append(client)
            return lambda task=TASK: finish(client.enqueue(task))

        yield connect
        for client in clients:
            finish(client.close())


def _error_of(call: Callable[[], object], message: str) -> Unavailable:
    with pytest.raises(Unavailable, match=message) as raised:
        call()
    text = "".join(traceback.format_exception(raised.value))
    assert KEY not in text
    assert "pass%40word" not in text
    return raised.value


@pytest.mark.costly
def test_connections_are_reused_while_they_are_open(server: Server, connect) -> None:
    """A closed connection is replaced before anything is sent. A lost request is not resent."""
    enqueue = connect(server.url)
    assert [enqueue(), enqueue()] == ["t_1", "t_1"]
    assert len(server.connections) == 1

    server.disconnect()
    server.closed.get(timeout=WAIT_SECONDS)
    enqueue()
    assert len(server.connections) == 2

    server.behaviour = "drop"
    assert not _error_of(enqueue, "may or may not have been applied").definite
    assert len(server.requests) == 4

    if "localhost" not in server.url:
        assert REMOTE_HOST in server.heads[0].partition("\r")[0]
        assert base64.b64encode(b"user:pass@word").decode() in server.heads[0]
    assert not any(KEY in head for head in server.heads if head.startswith("CONNECT"))
    server.close()
    assert _error_of(enqueue, r"\(ConnectError\)").definite


@pytest.mark.costly
@pytest.mark.parametrize("server", ["http"], indirect=True)
def test_an_idle_connection_expires(server: Server, connect, monkeypatch) -> None:
    """It would otherwise race with a proxy's keep-alive timeout."""
    monkeypatch.setattr("tessera.client.curl_http.IDLE_SECONDS", 1)
    enqueue = connect(server.url)
    enqueue()
    time.sleep(2.1)
    enqueue()

    assert len(server.connections) == 2


@pytest.mark.parametrize("server", ["http", "https"], indirect=True)
def test_large_messages_are_transferred(server: Server) -> None:
    """The async client continues after partial writes and reads."""
    server.task_id = "t" * (1 << 20)
    client = tessera.AsyncClient(server.url, KEY, retries=0)
    assert asyncio.run(client.enqueue(LARGE_TASK)) == server.task_id
    asyncio.run(client.close())


def test_a_silent_server_causes_a_read_timeout(server: Server, connect, monkeypatch) -> None:
    """The outcome of a request that timed out is unknown, and its connection is closed."""
    enqueue = connect(server.url)
    enqueue()
    monkeypatch.setattr("tessera.client.connections.SILENCE_SECONDS", 0.01)
    server.behaviour = "hold"
    assert not _error_of(enqueue, r"\(ReadTimeout\)").definite
    server.closed.get(timeout=WAIT_SECONDS)


@pytest.mark.parametrize("server", ["https", "https-proxy"], indirect=True)
def test_certificates_are_verified(server: Server, connect, tmp_path, monkeypatch) -> None:
    """Nothing is sent to a server with another name or an unknown authority."""
    other_name = server.url.replace("localhost", "127.0.0.1").replace("bücher", "other")
    assert _error_of(connect(other_name), "for another name").definite
    monkeypatch.delenv("SSL_CERT_FILE")
    monkeypatch.setenv("SSL_CERT_DIR", str(tmp_path))
    assert _error_of(connect(server.url), "set SSL_CERT_FILE").definite
    assert server.requests == []


@pytest.mark.parametrize("server", ["https-proxy"], indirect=True)
def test_a_refused_tunnel_is_definite(server: Server, connect) -> None:
    """The request is never sent if the proxy refuses the tunnel, or if the URL is invalid."""
    server.behaviour = "refuse tunnels"
    assert _error_of(connect(server.url), "check the proxy settings").definite
    with pytest.raises(InvalidRequest, match="URL is not valid"):
        connect("https://a b.example")()
    assert len(server.heads) == 1


def test_an_earlier_attempt_keeps_the_outcome_unknown(fake_server, http_response, connect) -> None:
    """A retry that certainly had no effect does not hide that the first attempt may have had one."""
    fake_server.responses[:] = [None, http_response(503, b'{"code": "unavailable", "definite": true}')]
    enqueue = connect(fake_server.url, retries=1)
    assert not _error_of(lambda: enqueue(TASK | {"task_id": "t_1"}), "temporarily unavailable").definite
    assert len(fake_server.requests) == 2


@pytest.mark.parametrize("run", [asyncio.run, uvloop.run], ids=["asyncio", "uvloop"])
def test_concurrent_requests_can_be_interrupted(server: Server, run, world: World, monkeypatch) -> None:
    """Callers share a limited number of connections. Cancelling a call or closing the client disconnects."""
    monkeypatch.setattr("tessera.client.asynchronous.CONNECTIONS_MAX", 2)
    client = tessera.AsyncClient(server.url, KEY, retries=0, runtime=world.runtime())

    async def scenario() -> None:
        assert await asyncio.gather(*(client.enqueue(TASK) for _ in range(8))) == ["t_1"] * 8
        assert len(server.connections) == 2

        server.behaviour = "hold"
        cancelled, interrupted = (asyncio.create_task(client.enqueue(TASK)) for _ in range(2))
        for _ in range(2):
            await asyncio.to_thread(server.held.get, timeout=WAIT_SECONDS)
        with monkeypatch.context() as patch:
            patch.setattr("tessera.client.asynchronous.SILENCE_SECONDS", 0)
            with pytest.raises(Unavailable, match="PoolTimeout") as queued:
                await client.enqueue(TASK)
        assert queued.value.definite

        cancelled.cancel()
        await asyncio.to_thread(server.closed.get, timeout=WAIT_SECONDS)
        await client.close()
        with pytest.raises(Unavailable, match="may or may not have been applied"):
            await interrupted
        await asyncio.to_thread(server.closed.get, timeout=WAIT_SECONDS)
        with pytest.raises(Unavailable, match="the client is closed"):
            await client.enqueue(TASK)

    run(scenario())
    assert len(server.requests) == 10


@pytest.mark.parametrize("server", ["http"], indirect=True)
def test_a_signal_handler_can_interrupt_a_call(server: Server) -> None:
    """Task runners enforce their time limits with an exception from a signal handler."""

    def interrupt(*_: object) -> None:
        raise LookupError

    def signal_when_held() -> None:
        server.held.get(timeout=WAIT_SECONDS)
        time.sleep(0.2)
        signal.pthread_kill(threading.main_thread().ident, signal.SIGUSR1)

    server.behaviour = "hold"
    previous = signal.signal(signal.SIGUSR1, interrupt)
    try:
        threading.Thread(target=signal_when_held).start()
        with tessera.Client(server.url, KEY) as client, pytest.raises(LookupError):
            client.enqueue(TASK)
    finally:
        signal.signal(signal.SIGUSR1, previous)
    server.closed.get(timeout=WAIT_SECONDS)


@pytest.mark.costly
@pytest.mark.parametrize("server", ["https"], indirect=True)
def test_a_forked_child_leaves_the_connection_open(server: Server) -> None:
    program = f"""
import gc, os, sys, tessera
client = tessera.Client(sys.argv[1], "key", retries=0)
client.enqueue({TASK})
if os.fork() == 0:
    del client
    gc.collect()
    sys.exit()
os.wait()
client.enqueue({TASK})
"""
    lasting = "import tessera.client.connections as pools; pools.IDLE_SECONDS = 3_600"
    subprocess.run([sys.executable, "-c", lasting + program, server.url], check=True, timeout=120)

    assert (len(server.requests), len(server.connections)) == (2, 1)


@pytest.mark.costly
@pytest.mark.parametrize("server", ["https", "https-proxy"], indirect=True)
def test_a_gateway_gets_a_client_certificate_and_headers(
    server: Server, connect, authority, monkeypatch
) -> None:
    monkeypatch.delenv("SSL_CERT_FILE")
    server.tls.verify_mode = ssl.CERT_REQUIRED
    authority.configure_trust(server.tls)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    assert _error_of(connect(server.url, ssl_context=context), "give `ssl_context` a CA").permanent
    authority.configure_trust(context)
    # The connection's reset can overtake the server's alert.
    _error_of(connect(server.url, ssl_context=context), "requires a client certificate|no response")
    authority.issue_cert("worker.example").configure_cert(context)

    assert connect(server.url, ssl_context=context, headers={"x-token": "abc\n"})() == "t_1"
    assert [head[:4] for head in server.heads if "X-Token: abc\r\n" in head] == ["POST"]
    with pytest.raises(InvalidRequest, match="use https://"):
        connect("http://127.0.0.1:1", ssl_context=context)


@pytest.mark.parametrize("server", ["https"], indirect=True)
def test_a_foreign_certificate_is_an_outage_after_contact(server: Server, connect) -> None:
    server.tls.num_tickets = 0  # another server could not resume the session
    enqueue = connect(server.url)
    enqueue()
    trustme.CA().issue_cert("localhost").configure_cert(server.tls)
    server.disconnect()
    server.closed.get(timeout=WAIT_SECONDS)

    assert not _error_of(enqueue, "not trusted").permanent
    assert len(server.requests) == 1
