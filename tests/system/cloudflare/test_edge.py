"""A real service behind the Worker of `deploy/cloudflare/edge`."""

from __future__ import annotations

import json
import os
import socket
import struct
from collections.abc import Iterator
from dataclasses import replace
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from threading import Thread

import httpx
import pytest

from conformance.service.paths import LOOKS, WRITES
from tessera.core.limits import BLOB_BYTES_MAX
from tests.server.running import HOST, BackgroundCall, RunningService, serving
from tests.server.stream_client import StreamClient, last_seq
from tests.system.cloudflare.workers import ROOT, Worker, Workers

SECRET = "the secret of the edge"
OPEN = ["/v1/health", "/healthz"]  # reachable without the edge secret
OTHERS = ["/board", "/work", "/admin", "/docs", "/openapi.json", "/metrics", "/guide", "/nowhere"]


class Echo(BaseHTTPRequestHandler):
    """An origin that echoes the request headers, with the status given in `x-respond-with`."""

    def do_GET(self) -> None:
        """Respond with the request headers as JSON, with lowercase names."""
        body = json.dumps({name.lower(): value for name, value in self.headers.items()}).encode()
        self.send_response(int(self.headers.get("x-respond-with", "200")))
        self.send_header("content-length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, format: str, *args: object) -> None:
        """Suppress request logging."""


@pytest.fixture(scope="module")
def services(tmp_path_factory: pytest.TempPathFactory) -> Iterator[list[RunningService]]:
    """The service accessed directly, the service through its edge, and the echo origin through an edge."""
    directory = ROOT / "deploy" / "cloudflare" / "edge"
    with (
        serving(tmp_path_factory.mktemp("edge"), TESSERA_EDGE_SECRET=SECRET) as service,
        ThreadingHTTPServer(("127.0.0.1", 0), Echo) as echo,
    ):
        Thread(target=echo.serve_forever, daemon=True).start()
        origins = {"service": service.port, "echo": echo.server_port}
        workers = [
            Worker(
                directory,
                {"ORIGIN": f"http://127.0.0.1:{port}", "EDGE_SECRET": SECRET},
                name,
                limits={"STRANGERS": 5},
            )
            for name, port in origins.items()
        ]
        with Workers(*workers) as started:
            edges = [replace(service, port=int(url.rpartition(":")[2])) for url in started.urls]
            yield [service, *edges]
        echo.shutdown()


@pytest.fixture
def edge(services: list[RunningService]) -> RunningService:
    """The service, accessed through its edge."""
    return services[1]


def test_the_service_is_reachable_only_through_its_edge(services: list[RunningService]) -> None:
    """Direct requests get 403 on every path except health checks, even with a key. None does through the
    edge.
    """
    service, edge, _ = services
    requests = [("POST", path) for path in [*WRITES, "/mcp"]] + [("GET", path) for path in [*LOOKS, *OTHERS]]
    for method, path in requests:
        responses = [
            target.call(method, path, {} if method == "POST" else None) for target in (service, edge)
        ]
        assert responses[0].code == "forbidden", path
        assert responses[1].status != 403, path
    assert [target.get(path, key=None).status for target in (service, edge) for path in OPEN] == [200] * 4


def test_clients_cannot_spoof_edge_headers(services: list[RunningService]) -> None:
    """The edge sets the secret and the client address, replacing any such headers from the client."""
    spoofed = ["x-edge-auth", "x-forwarded-for", "x-forwarded-host", "x-real-ip", "forwarded"]
    sent = {**dict.fromkeys(spoofed, "false"), "cf-connecting-ip": "198.51.100.7", "traceparent": "kept"}
    received = services[2].get("/", headers=sent).json

    assert (received["x-edge-auth"], received["x-forwarded-for"]) == (SECRET, "198.51.100.7")
    assert received["traceparent"] == "kept"
    assert received["authorization"] == f"Bearer {services[0].admin}"
    assert "false" not in received.values()


@pytest.mark.parametrize("status", [502, 504, 520, 522, 524, 530])
def test_cloudflare_s_own_errors_become_unavailable(services: list[RunningService], status: int) -> None:
    """When the origin is down, `fetch` returns one of these statuses instead of throwing."""
    reply = services[2].get("/", headers={"x-respond-with": str(status)})

    assert (reply.status, reply.code, reply.json["definite"]) == (503, "unavailable", False)
    assert f"status {status}" in reply.json["detail"]


@pytest.mark.parametrize("status", [409, 500, 503])
def test_the_service_s_errors_pass_unchanged(services: list[RunningService], status: int) -> None:
    """The service's problem documents tell clients whether a request can be retried."""
    reply = services[2].get("/", headers={"x-respond-with": str(status)})

    assert (reply.status, reply.json["x-respond-with"]) == (status, str(status))


def test_anonymous_requests_are_rate_limited_by_network(services: list[RunningService]) -> None:
    """Requests without a key are rate limited per network. Requests with a key are unaffected."""
    echo = services[2]
    for number in range(20):
        reply = echo.get("/", key=None, headers={"cf-connecting-ip": f"2001:db8::{number:x}"})
        if reply.status != 200:
            break
    assert (reply.status, reply.code) == (429, "rate_limited")
    assert int(reply.headers["retry-after"]) > 0
    assert echo.get("/", headers={"cf-connecting-ip": "2001:db8::1"}).status == 200
    assert echo.get("/", key=None, headers={"cf-connecting-ip": "2001:db8:0:1::1"}).status == 200


def test_large_objects_pass_through_the_edge(edge: RunningService) -> None:
    """An object of maximum size is uploaded in chunks, then read in full, by range and conditionally by
    ETag.
    """
    data = os.urandom(BLOB_BYTES_MAX)
    path = "/v1/buckets/files/objects/data.png"
    assert edge.post("/v1/buckets/define", {"name": "files"}).status == 200
    chunks = (data[start : start + 100_000] for start in range(0, len(data), 100_000))
    key = {"authorization": f"Bearer {edge.admin}"}
    stored = httpx.post(f"http://{HOST}:{edge.port}{path}", content=chunks, headers=key, timeout=60)
    whole = edge.get(path)
    part = edge.get(path, headers={"range": "bytes=5-9"})

    assert (stored.status_code, whole.body == data) == (201, True)
    assert (part.status, part.body) == (206, data[5:10])
    assert part.headers["content-range"] == f"bytes 5-9/{len(data)}"
    assert edge.get(path, headers={"if-none-match": whole.headers["etag"]}).status == 304


def test_long_polls_and_streams_pass_through_the_edge(edge: RunningService) -> None:
    """Long polling and event streams work through the edge, and a disconnected claim gets no lease."""
    edge.queue("q")
    follower = StreamClient(edge, f"follow=true&after={last_seq(edge)}")
    claim = BackgroundCall(edge.claim, "q", wait_seconds=30)
    body = json.dumps({"queue": "q", "worker": "gone", "wait_seconds": 30, "kinds": ["other"]}).encode()
    head = (
        f"POST /v1/tasks/claim HTTP/1.1\r\nhost: x\r\nauthorization: Bearer {edge.admin}\r\n"
        f"content-type: application/json\r\ncontent-length: {len(body)}\r\n\r\n"
    )
    abandoned = edge.raw(head.encode() + body)
    edge.until_waiting(2)
    task_id = edge.enqueue("q")
    assert claim.result(10).json["task_id"] == task_id
    assert [follower.event()["type"] for _ in range(2)] == ["enqueued", "claimed"]
    follower.close()
    # Cloudflare notices every disconnection, miniflare only a connection that is reset.
    abandoned.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    abandoned.close()
    edge.until_waiting(0)
    edge.enqueue("q", kind="other")
    assert edge.claim("q", wait_seconds=30).json["worker"] == "w"
