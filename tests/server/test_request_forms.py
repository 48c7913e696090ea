"""A request gets the same response however it is framed, split or pipelined."""

from __future__ import annotations

import json
import re
import socket
import sys
from functools import partial
from pathlib import Path
from typing import Any

import psutil
import pytest

from tests.server.raw_requests import request
from tests.server.running import Reply, RunningService, read_reply, serving
from tests.support.waiting import until

VARIES = re.compile(rb"\d{4}-\d\d-\d\dT[0-9:.]+Z|\b[a-z]{1,3}_[0-9a-f]{12,}\b")  # timestamps and ids


def post(service: RunningService, path: str, body: bytes, *headers: str, chunked: bool = False) -> Reply:
    """Send a POST and return the response."""
    with service.raw(request(service, path, body, *headers, chunked=chunked)) as sock:
        return read_reply(sock)


def stable_parts(reply: Reply) -> tuple[Any, ...]:
    """Return the parts of a response that are the same for repeated requests."""
    headers = {name: value for name, value in reply.headers.items() if name not in ("date", "x-request-id")}
    return reply.status, headers, VARIES.sub(b"?", reply.body)


def assert_silent(sock: socket.socket, seconds: float) -> None:
    """Check that no response arrives for the given time."""
    sock.settimeout(seconds)
    with pytest.raises(TimeoutError):
        sock.recv(1)
    sock.settimeout(120)


@pytest.mark.parametrize(("path", "body", "headers"), [
    ("/v1/tasks", b'{"queue":"express","kind":"k","brief":{"x":1}}', ()),
    ("/v1/tasks/claim", b'{"queue":"express","worker":"w"}', ()),
    ("/v1/tasks/claim", b'{"queue":"express-empty","worker":"w"}', ("content-type: application/json",)),
    ("/v1/tasks/claim", b'{"queue":"nowhere","worker":"w"}', ()),
    ("/v1/tasks/claim", b'{"queue":"express","worker":"w","queue":"express"}', ()),
    ("/v1/tasks/claim", b'{"queue":"express","worker":"w","more":1}', ()),
    ("/v1/tasks/claim", b'{"queue":"express"', ()),
    ("/v1/tasks/claim", b"", ()),
    ("/v1/tasks/claim", b'{"queue":"express","worker":"\xff"}', ()),
    ("/v1/tasks/claim", b'{"queue":"express","worker":"w"}', ("content-type: text/plain",)),
    ("/v1/tasks/claim", b'{"queue":"express","worker":"w"}', ("content-encoding: gzip",)),
    ("/v1/tasks/claim", b'{"queue":"express","worker":"w"}', ("idempotency-key: once",)),
    ("/v1/tasks/claim", b'{"queue":"express","worker":"w"}', ("idempotency-key: a b",)),
    ("/v1/tasks/claim", b'{"queue":"express","worker":"w"}', ("idempotency-key: a", "idempotency-key: b")),
    ("/v1/tasks/claim-batch", b'{"queue":"express","worker":"w","limit":2}', ()),
    ("/v1/tasks/heartbeat", b'{"task_id":"t_none","fencing_token":1}', ()),
    ("/v1/tasks/submit", b'{"task_id":"t_none","fencing_token":1}', ("idempotency-key: k",)),
    ("/v1/tasks/submit", b'{"task_id":"t_none","fencing_token":1}', ()),
    ("/v1/tasks/release", b'{"task_id":"t_none","fencing_token":0}', ()),
    ("/v1/tasks/claim?queue=express", b'{"worker":"w"}', ()),
    ("/v1/tasks/claim", b"{" + b" " * 65_536 + b"}", ()),
])  # fmt: skip
def test_a_chunked_body_gets_the_same_response(
    service: RunningService, path: str, body: bytes, headers: tuple[str, ...]
) -> None:
    """Plain and chunked forms of a request get the same response, apart from ids and times."""
    for queue in ("express", "express-empty"):
        service.queue(queue)
    for _ in range(8):
        service.enqueue("express")

    plain, in_chunks = (post(service, path, body, *headers, chunked=chunked) for chunked in (False, True))

    assert stable_parts(plain) == stable_parts(in_chunks)


@pytest.mark.parametrize("chunked", [False, True])
@pytest.mark.parametrize("path", ["/v1/tasks/heartbeat", "/v1/leases/reclaim", "/v1/leases/heartbeat-batch"])
def test_the_brief_is_omitted_on_request(service: RunningService, path: str, chunked: bool) -> None:
    task_id = service.enqueue(service.queue("preferring"), brief={"text": "the input"})
    claim = b'{"queue":"preferring","worker":"w"}'
    beat = {"task_id": task_id, "fencing_token": 1}
    body = json.dumps({"heartbeats": [beat, beat]} if "batch" in path else beat).encode()

    assert b"the input" in post(service, "/v1/tasks/claim", claim, "prefer: omit-brief", chunked=chunked).body
    assert b"the input" in post(service, path, body, chunked=chunked).body
    assert b'"brief":{}' in post(service, path, body, "prefer: wait=1, omit-brief", chunked=chunked).body


def test_an_invalid_key_is_rejected_early(service: RunningService) -> None:
    """A missing or unknown key is rejected before the body is read."""
    for line in ("authorization: Bearer tessera_wrong", "x: y"):
        head = f"POST /v1/tasks/claim HTTP/1.1\r\nhost: h\r\n{line}\r\ncontent-length: 5\r\n\r\n"
        with service.raw(head.encode()) as sock:
            assert read_reply(sock).code == "unauthorized"


@pytest.mark.parametrize("cut", [1, 20, -40, -20, -1])
def test_a_split_request_gets_the_same_response(service: RunningService, cut: int) -> None:
    """A request split at any byte gets the same response as a complete one."""
    service.queue("pieces")
    service.enqueue("pieces")
    service.get("/v1/queues")  # caches the key
    whole = request(service, "/v1/tasks/claim", b'{"queue":"pieces","worker":"w"}')
    with service.raw(whole[:cut]) as sock:
        assert_silent(sock, 0.05)
        sock.sendall(whole[cut:])
        assert read_reply(sock).status == 200


def test_a_late_body_is_accepted(service: RunningService) -> None:
    """A body that arrives seconds after its head is still handled."""
    service.queue("late-body")
    service.enqueue("late-body")
    whole = request(service, "/v1/tasks/claim", b'{"queue":"late-body","worker":"w"}')
    with service.raw(whole[:-9]) as sock:
        assert_silent(sock, 2.2)
        sock.sendall(whole[-9:])
        assert read_reply(sock).status == 200


def test_pipelined_responses_are_in_order(service: RunningService) -> None:
    """Pipelined requests are answered in order."""
    service.queue("row")
    for _ in range(4):
        service.enqueue("row")
    claim = request(service, "/v1/tasks/claim", b'{"queue":"row","worker":"w"}')
    wrong = request(service, "/v1/tasks/heartbeat", b'{"task_id":"t_none","fencing_token":1}')
    plain = b"GET /healthz HTTP/1.1\r\nhost: h\r\n\r\n"
    last = request(service, "/v1/tasks/claim", b'{"queue":"row","worker":"w"}', "connection: close")
    with service.raw(claim + wrong + plain + claim + claim + plain + last) as sock:
        received = b"".join(iter(partial(sock.recv, 65_536), b""))

    statuses = [int(status) for status in re.findall(rb"HTTP/1.1 (\d+)", received)]
    assert statuses == [200, 404, 200, 200, 200, 200, 200]


def test_an_in_flight_request_completes_during_shutdown(own_service: RunningService) -> None:
    """A request whose body arrives during shutdown is answered with `Connection: close`."""
    own_service.queue("stopping")
    task_id = own_service.enqueue("stopping")
    own_service.claim("stopping")
    body = json.dumps({"task_id": task_id, "fencing_token": 1}).encode()
    whole = request(own_service, "/v1/tasks/heartbeat", body)
    with own_service.raw(whole[:-5]) as sock:
        own_service.get("/healthz")
        own_service.process.terminate()
        until(
            lambda: all(
                each.status != "LISTEN" for each in psutil.Process(own_service.process.pid).net_connections()
            )
        )
        assert_silent(sock, 0.1)
        sock.sendall(whole[-5:])
        reply = read_reply(sock)

    assert (reply.status, reply.headers["connection"]) == (200, "close")
    assert own_service.process.wait(120) == 0


BROKEN_READINESS = """
from tessera.cli.main import main
from tessera.server.endpoints.public_documents import Readiness

def fail(self):
    raise RuntimeError("the floor is lava")

Readiness.respond = fail
main()
"""


def test_an_unexpected_error_gives_500_and_is_logged(tmp_path: Path) -> None:
    """An unexpected error gives a 500 without details, and is logged in full."""
    with serving(tmp_path, program=[sys.executable, "-c", BROKEN_READINESS, "serve"]) as service:
        reply = service.get("/readyz")

    assert reply.status == 500
    assert b"lava" not in reply.body
    assert "lava" in service.log.read_text()
