"""A real service behind the Worker of `deploy/cloudflare/edge`."""

from __future__ import annotations

import json
import os
import socket
import struct
import time
from collections.abc import Iterator
from dataclasses import replace
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from threading import Thread

import httpx
import pytest

from conformance.service.paths import LOOKS, WRITES
from tessera.core.limits import BLOB_BYTES_MAX
from tests.service.running import HOST, Aside, Running, serving
from tests.service.test_streams import Follower, last_seq
from tests.system.cloudflare.workers import ROOT, Worker, Workers

SECRET = "the secret of the edge"
OPEN = ["/v1/health", "/healthz"]  # to everybody, also without the secret
OTHERS = ["/board", "/work", "/admin", "/docs", "/openapi.json", "/metrics", "/guide", "/nowhere"]


class Echo(BaseHTTPRequestHandler):
    """An origin that answers with the headers it was sent, and the status in `x-respond-with`."""

    def do_GET(self) -> None:
        """Tell them as JSON, by their names in small letters."""
        body = json.dumps({name.lower(): value for name, value in self.headers.items()}).encode()
        self.send_response(int(self.headers.get("x-respond-with", "200")))
        self.send_header("content-length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, format: str, *args: object) -> None:
        """Say nothing."""


@pytest.fixture(scope="module")
def services(tmp_path_factory: pytest.TempPathFactory) -> Iterator[list[Running]]:
    """One service as its edge sees it, the same through its edge, and the echo through an edge."""
    folder = ROOT / "deploy" / "cloudflare" / "edge"
    with (
        serving(tmp_path_factory.mktemp("edge"), TESSERA_EDGE_SECRET=SECRET) as service,
        ThreadingHTTPServer(("127.0.0.1", 0), Echo) as echo,
    ):
        Thread(target=echo.serve_forever, daemon=True).start()
        origins = {"service": service.port, "echo": echo.server_port}
        workers = [
            Worker(
                folder,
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
def edge(services: list[Running]) -> Running:
    """The service through its edge."""
    return services[1]


def test_the_service_answers_through_its_edge_alone(services: list[Running]) -> None:
    """Without the edge every path but health is 403, whatever the key. Through it none is."""
    service, edge, _ = services
    asked = [("POST", path) for path in [*WRITES, "/mcp"]] + [("GET", path) for path in [*LOOKS, *OTHERS]]
    for method, path in asked:
        answers = [one.call(method, path, {} if method == "POST" else None) for one in (service, edge)]
        assert answers[0].code == "forbidden", path
        assert answers[1].status != 403, path
    assert [one.get(path, key=None).status for one in (service, edge) for path in OPEN] == [200] * 4


def test_clients_cannot_say_what_the_edge_says(services: list[Running]) -> None:
    """The service is told the secret and the client's address by the edge, whatever a client claims."""
    false = ["x-edge-auth", "x-forwarded-for", "x-forwarded-host", "x-real-ip", "forwarded"]
    sent = {**dict.fromkeys(false, "false"), "cf-connecting-ip": "198.51.100.7", "traceparent": "kept"}
    told = services[2].get("/", headers=sent).json

    assert (told["x-edge-auth"], told["x-forwarded-for"]) == (SECRET, "198.51.100.7")
    assert told["traceparent"] == "kept"
    assert told["authorization"] == f"Bearer {services[0].admin}"
    assert "false" not in told.values()


@pytest.mark.parametrize("status", [502, 504, 520, 522, 524, 530])
def test_cloudflare_s_own_errors_become_unavailable(services: list[Running], status: int) -> None:
    """When the origin is down, `fetch` returns one of these statuses instead of throwing."""
    reply = services[2].get("/", headers={"x-respond-with": str(status)})

    assert (reply.status, reply.code, reply.json["definite"]) == (503, "unavailable", False)
    assert f"status {status}" in reply.json["detail"]


@pytest.mark.parametrize("status", [409, 500, 503])
def test_the_service_s_errors_pass_unchanged(services: list[Running], status: int) -> None:
    """Their problem documents say whether a request can be retried."""
    reply = services[2].get("/", headers={"x-respond-with": str(status)})

    assert (reply.status, reply.json["x-respond-with"]) == (status, str(status))


def test_strangers_are_limited_by_their_network(services: list[Running]) -> None:
    """Who sends many requests without a key is refused for a while. Keys and other networks are not."""
    echo = services[2]
    for number in range(20):
        reply = echo.get("/", key=None, headers={"cf-connecting-ip": f"2001:db8::{number:x}"})
        if reply.status != 200:
            break
    assert (reply.status, reply.code) == (429, "rate_limited")
    assert int(reply.headers["retry-after"]) > 0
    assert echo.get("/", headers={"cf-connecting-ip": "2001:db8::1"}).status == 200
    assert echo.get("/", key=None, headers={"cf-connecting-ip": "2001:db8:0:1::1"}).status == 200


def test_bytes_pass_both_ways(edge: Running) -> None:
    """The largest object is stored from a body of unknown length, and read whole, in part and by its tag."""
    data, path = os.urandom(BLOB_BYTES_MAX), "/v1/buckets/files/objects/data.png"
    assert edge.post("/v1/buckets/define", {"name": "files"}).status == 200
    pieces = (data[start : start + 100_000] for start in range(0, len(data), 100_000))
    key = {"authorization": f"Bearer {edge.admin}"}
    stored = httpx.post(f"http://{HOST}:{edge.port}{path}", content=pieces, headers=key, timeout=60)
    whole, part = edge.get(path), edge.get(path, headers={"range": "bytes=5-9"})

    assert (stored.status_code, whole.body == data) == (201, True)
    assert (part.status, part.body) == (206, data[5:10])
    assert part.headers["content-range"] == f"bytes 5-9/{len(data)}"
    assert edge.get(path, headers={"if-none-match": whole.headers["etag"]}).status == 304


def test_waits_and_streams_pass(edge: Running) -> None:
    """A waiting claim gets a task as soon as there is one, and a follower is told. If the client of a waiting
    claim disconnects, no task is leased to it.
    """
    edge.queue("q")
    follower = Follower(edge, f"follow=true&after={last_seq(edge)}")
    claim = Aside(edge.claim, "q", wait_seconds=30)
    body = json.dumps({"queue": "q", "worker": "gone", "wait_seconds": 30, "kinds": ["other"]}).encode()
    head = (
        f"POST /v1/tasks/claim HTTP/1.1\r\nhost: x\r\nauthorization: Bearer {edge.admin}\r\n"
        f"content-type: application/json\r\ncontent-length: {len(body)}\r\n\r\n"
    )
    gone = edge.raw(head.encode() + body)
    time.sleep(0.5)
    task_id = edge.enqueue("q")
    assert claim.result(10).json["task_id"] == task_id
    assert [follower.event()["type"] for _ in range(2)] == ["enqueued", "claimed"]
    follower.close()
    # Cloudflare notices every disconnection, miniflare only a connection that is reset.
    gone.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    gone.close()
    time.sleep(0.5)
    edge.enqueue("q", kind="other")
    assert edge.claim("q", wait_seconds=30).json["worker"] == "w"
