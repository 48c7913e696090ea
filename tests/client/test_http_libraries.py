"""libcurl sends the same bytes and raises the same errors as httpx."""

from __future__ import annotations

import asyncio
import gzip
import socket
from contextlib import closing
from typing import Any

import pytest

import tessera
from tessera.client.curl_http import AsyncCurlHttp, CurlHttp
from tessera.client.http_messages import Endpoint, Key, Received, Wire
from tessera.client.httpx_http import HttpxHttp
from tessera.core.canonical_json import strict_json
from tessera.core.errors import Unavailable
from tessera.testing import World

ZIPPED = gzip.compress(b"{}", mtime=0)
REQUESTS: list[tuple[str, dict[str, Any]]] = [
    ("claim", {"queue": "q", "worker": "w"}),
    ("counts", {"recount": True}),
    ("find_tasks", {"text": "a b&c=d%20ä漢/?#+~'\"", "limit": 3}),
    ("object_meta", {"bucket": "b", "key": "a.b:c_d-e"}),
    ("pause_queue", {"name": "q"}),
]


@pytest.mark.parametrize(("operation", "fields"), REQUESTS)
def test_requests_match_httpx(fake_server, http_response, world: World, operation: str, fields) -> None:
    """A request matches the one that httpx sends, apart from header order."""
    runtime = world.runtime()
    wire = Wire(Endpoint(f"{fake_server.url}/base"), Key("the-key"), runtime)
    sent = wire.request(operation, strict_json(fields))
    fake_server.responses[:] = [http_response(200)]

    for http in (CurlHttp(wire.endpoint, None, runtime), HttpxHttp(wire.endpoint, None, runtime)):
        assert http.exchange(sent).status == 200
        http.close()
    ours, theirs = (request.partition(b"\r\n\r\n") for request in fake_server.requests)
    (first, *headers), (their_first, *their_headers) = (head.split(b"\r\n") for head, *_ in (ours, theirs))
    assert first == their_first
    assert sorted(line.lower() for line in headers) == sorted(line.lower() for line in their_headers)
    assert ours[2] == theirs[2]


@pytest.mark.parametrize(
    ("response", "failure"),
    [
        (b"", "RemoteProtocolError"),
        (b"SSH-2.0-OpenSSH_9.6\r\n", "RemoteProtocolError"),
        (b"HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\n{}", "RemoteProtocolError"),
        (b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n{}", ""),
        (b"HTTP/1.1 200 OK\r\nConnection: close\r\n\r\n{}", ""),
        (b"HTTP/1.0 200 OK\r\n\r\n{}", ""),
        (b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n1\r\n{\r\n1\r\n}\r\n0\r\n\r\n", ""),
        (b"HTTP/1.1 103 Early Hints\r\nLink: </>\r\n\r\nHTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n{}", ""),
        (
            b"HTTP/1.1 200 OK\r\nContent-Encoding: gzip\r\nContent-Length: %d\r\n\r\n%s"
            % (len(ZIPPED), ZIPPED),
            "",
        ),
        (b"HTTP/1.1 200 OK\r\nContent-Encoding: gzip\r\nContent-Length: 2\r\n\r\n{}", "DecodingError"),
        (b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n{}" * 2, ""),
        (b"HTTP/1.1 101 X\r\nConnection: upgrade\r\nUpgrade: x\r\n\r\n", "RemoteProtocolError"),
        (b"HTTP/1.1 200 OK\r\nVia: one,\r\n two\r\nContent-Length: 2\r\n\r\n{}", ""),
    ],
    ids=map(str, range(13)),
)
def test_responses_are_parsed_as_in_httpx(fake_server, world: World, response: bytes, failure: str) -> None:
    """All clients handle each framing and encoding, and a missing response, in the same way."""
    runtime = world.runtime()
    wire = Wire(Endpoint(fake_server.url), None, runtime)
    sent = wire.request("counts", b"{}")
    fake_server.responses[:] = [response or None]

    async def exchange_async() -> Received:
        http = AsyncCurlHttp(wire.endpoint, None, runtime)
        try:
            return await http.exchange(sent)
        finally:
            await http.close()

    with (
        closing(CurlHttp(wire.endpoint, None, runtime)) as ours,
        closing(HttpxHttp(wire.endpoint, None, runtime)) as theirs,
    ):
        for exchange in (ours.exchange, theirs.exchange, lambda _: asyncio.run(exchange_async())):
            if failure:
                with pytest.raises(Unavailable, match=rf"may not have been applied \({failure}\)"):
                    exchange(sent)
            else:
                assert exchange(sent).content == b"{}"


def test_timeouts_and_connect_errors(world: World, monkeypatch: pytest.MonkeyPatch) -> None:
    """A silent server causes a read timeout, and a closed port a connect error."""
    monkeypatch.setattr("tessera.client.connections.SILENCE_SECONDS", 0.05)
    with socket.create_server(("127.0.0.1", 0)) as silent:
        url = f"http://127.0.0.1:{silent.getsockname()[1]}"
        with tessera.Client(url, retries=0) as client, pytest.raises(Unavailable, match=r"\(ReadTimeout\)"):
            client.counts()
    with tessera.Client(url, retries=0) as client, pytest.raises(Unavailable, match=r"\(ConnectError\)"):
        client.counts()
