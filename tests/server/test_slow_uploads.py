"""An upload may be slow. One that times out can be retried, also by the clients of earlier releases."""

import asyncio
import os
import socket
import subprocess
import sys

import pytest

from tessera.core.errors import Unavailable
from tessera.core.limits import BODY_SECONDS_MAX
from tessera.server.http.request_bodies import PIECE_SECONDS_MAX, BodyReader
from tessera.server.http.request_parsing import Headers
from tests.server.peer import Peer, in_loop
from tests.server.raw_requests import head
from tests.server.running import HOST, read_reply, serving, with_limits
from tests.support.last_release import released_source


async def upload(size, pause_seconds):
    """Send one byte after each pause, on a simulated clock. Return the body that was read, or the error."""
    outcomes = []

    async def handler(exchange):
        outcomes.extend(
            await asyncio.gather(BodyReader().read(Headers([]), exchange), return_exceptions=True)
        )

    peer = Peer(handler)
    await peer.send(b"POST / HTTP/1.1\r\nhost: h\r\ncontent-length: %d\r\n\r\n" % size)
    while not outcomes:
        assert not await peer.is_closed_after(pause_seconds)
        await peer.send()
        await peer.send(b"x")
    return outcomes[0]


@in_loop
async def test_an_upload_continues_while_data_arrives():
    assert await upload(100, PIECE_SECONDS_MAX - 1) == b"x" * 100


@pytest.mark.parametrize(
    ("pause", "cause"), [(PIECE_SECONDS_MAX + 1, "no data arrived"), (7, f"more than {BODY_SECONDS_MAX}")]
)
@in_loop
async def test_a_silent_or_endless_upload_times_out(pause, cause):
    error = await upload(10_000, pause)

    assert isinstance(error, Unavailable)
    assert error.definite
    assert cause in error.detail


@pytest.fixture(scope="module")
def service(tmp_path_factory):
    program = with_limits(PIECE_SECONDS_MAX=0.2, ANONYMOUS_BODY_SECONDS_MAX=0.1)
    with serving(tmp_path_factory.mktemp("impatient"), program=program) as running:
        yield running


@pytest.mark.costly
@pytest.mark.parametrize("path", ["/v1/tasks/submit", "/v1/blobs", "/mcp"])
def test_a_stalled_upload_is_retryable(service, path):
    with service.raw(
        head(service, path, "content-length: 99999").replace(b"host: h", b"host: localhost")
    ) as sock:
        reply = read_reply(sock)

    assert (reply.status, reply.code, reply.json["definite"]) == (503, "unavailable", True)


def test_a_visitor_without_a_key_gets_little_time(service):
    with service.raw(b"POST /sign-in HTTP/1.1\r\nhost: h\r\ncontent-length: 9\r\n\r\n") as sock:
        assert b"more than 0.1 seconds" in read_reply(sock).body


@pytest.mark.costly
@pytest.mark.parametrize("release", ["eda9bea", "0781d31c"])
def test_a_released_client_retries_a_stalled_upload(service, release):
    """An enqueue without an id is retried only if the service guarantees that it had no effect."""
    call = "enqueue(queue='q', kind='k', brief={'a': 'b' * 9_000})"
    program = f"import sys, tessera; tessera.Client(*sys.argv[1:]).{call}"
    env = {**os.environ, "PYTHONPATH": str(released_source(release))}
    with socket.create_server((HOST, 0)) as link:
        link.settimeout(120)
        url = f"http://{HOST}:{link.getsockname()[1]}"
        with subprocess.Popen([sys.executable, "-c", program, url, service.admin], env=env) as client:
            try:
                with link.accept()[0] as first, service.raw(first.recv(1_000)) as stalled:
                    response = b""
                    while not response.endswith(b"}"):
                        response += stalled.recv(10_000)
                    first.sendall(response)
                    first.shutdown(socket.SHUT_WR)
                    with link.accept()[0] as second:
                        assert second.recv(1_000).startswith(b"POST /v1/tasks ")
            finally:
                client.kill()
