"""Invalid and abusive requests are rejected in bounded time and memory, and store nothing."""

from __future__ import annotations

import gzip
import os
import select
import socket
import time
from contextlib import suppress

import pytest

from tessera.core.documents.json_size import JSON_BODY_BYTES_MAX
from tests.server.raw_requests import head
from tests.server.running import BackgroundCall, RunningService, read_reply

MIB = 1 << 20
MEMORY_MAX = 100 * MIB


def task(brief: bytes, **extra: bytes) -> bytes:
    """Return an enqueue body with the given brief."""
    rest = b"".join(b', "%s": %s' % (name.encode(), value) for name, value in extra.items())
    return b'{"queue": "hostile", "kind": "k", "brief": %s%s}' % (brief, rest)


BODIES = {
    "deep": task(b'{"a": ' + b"[" * 200_000 + b"]" * 200_000 + b"}"),
    "deeper objects": task(b'{"a":' * 100_000 + b"1" + b"}" * 100_000),
    "deep and torn": b"[" * 2_000_000,
    "surrogate in a document": task(rb'{"a": "\ud800"}'),
    "surrogate in a name": task(rb'{"\udfff": 1}'),
    "surrogate in a field": task(b"{}", task_id=rb'"\ud800"'),
    "truncated": task(b'{"a": "'),
    "bytes that are no UTF-8": task(b'{"a": "\xff\xfe"}'),
    "UTF-16": task(b"{}").decode().encode("utf-16"),
    "UTF-32": task(b"{}").decode().encode("utf-32"),
    "a field twice": task(b"{}", kind=b'"other"'),
    "a field twice, one in escapes": task(b"{}", **{r"\u006bind": b'"other"'}),
    "digits without end": task(b'{"a": ' + b"9" * 500_000 + b"}"),
    "exponent": task(b'{"a": 1e999999}'),
    "infinity": task(b'{"a": Infinity}'),
    "NUL": task(b'{"a": "\x00"}'),
    "two documents": task(b"{}") + task(b"{}"),
    "an enormous name": task(b'{"a": "b"}', **{"n" * 2_000_000: b"1"}),
    "large": task(b'{"a": "' + b"x" * (2 * MIB) + b'"}'),
    "too large": task(b'{"a": "' + b"x" * (5 * MIB) + b'"}'),
}


@pytest.mark.parametrize("name", BODIES)
def test_a_hostile_body_is_rejected_within_a_second(service: RunningService, name: str) -> None:
    """Each bad body gets a 4xx problem within a second, stores nothing and leaks no memory."""
    service.queue("hostile")
    before = service.memory_bytes()
    with service.raw(head(service, "/v1/tasks", f"content-length: {len(BODIES[name])}")) as sock:
        sending = BackgroundCall(_send, sock, BODIES[name])
        reply = read_reply(sock)
        sending.result()

    assert (reply.status, reply.code) == (400, "invalid_request")
    assert len(reply.body) < 1_000
    assert service.get("/v1/counts").json["queues"]["hostile"]["ready"] == 0
    assert service.memory_bytes() - before < MEMORY_MAX


def test_a_byte_order_mark_is_ignored(service: RunningService) -> None:
    """A byte order mark is ignored, as the JSON standard allows, because Windows programs write one."""
    queue = service.queue("marked")
    body = b"\xef\xbb\xbf" + task(b"{}").replace(b"hostile", queue.encode())
    with service.raw(head(service, "/v1/tasks", f"content-length: {len(body)}")) as sock:
        sock.sendall(body)
        assert read_reply(sock).status == 201


def _send(sock: socket.socket, body: bytes) -> None:
    try:
        sock.sendall(body)
    except OSError:
        return  # the server rejected the request mid-upload


def test_expensive_bodies_are_handled_quickly(service: RunningService) -> None:
    """The most expensive bodies take less than a second of CPU time each."""
    service.queue("hostile")
    for name, body in BODIES.items():
        if len(body) <= JSON_BODY_BYTES_MAX:
            before = service.cpu_seconds()
            service.post("/v1/tasks", body)
            assert service.cpu_seconds() - before < 1, name


def test_h12_a_compressed_body_is_rejected_unread(service: RunningService) -> None:
    """H12: a compressed body gives 415 without being read. A missing key gives 401 first."""
    bomb = gzip.compress(b"\x00" * (32 * MIB))
    for coding in ("gzip", "deflate", "br", "zstd", "gzip, gzip", "x-unknown"):
        reply = service.post("/v1/tasks", bomb, headers={"content-encoding": coding})
        assert (reply.status, reply.code) == (415, "invalid_request")
    for path in ("/v1/tasks", "/v1/blobs"):
        for coding in ("gzip, chunked", "identity, chunked"):
            chunks = b"%x\r\n%s\r\n0\r\n\r\n" % (len(bomb), bomb)
            with service.raw(head(service, path, f"transfer-encoding: {coding}") + chunks) as sock:
                assert read_reply(sock).status == 415
    assert service.post("/v1/tasks", bomb, key=None, headers={"content-encoding": "gzip"}).status == 401


def test_the_content_type_must_be_json(service: RunningService) -> None:
    """Only JSON in UTF-8, or no content type at all, is accepted."""
    service.queue("types")
    body = b'{"queue": "types", "kind": "k", "brief": {}}'
    for wrong in (
        "text/plain",
        "application/x-www-form-urlencoded",
        "multipart/form-data; boundary=x",
        "application/json; charset=utf-16",
        "application/xml",
    ):
        assert service.post("/v1/tasks", body, headers={"content-type": wrong}).status == 415
    for right in ("application/json", "Application/JSON; charset=UTF-8", "application/vnd.x+json"):
        assert service.post("/v1/tasks", body, headers={"content-type": right}).status == 201
    assert service.post("/v1/tasks", body).status == 201


@pytest.mark.parametrize("value", ["", " ", "a" * 256, "a" * 10_000, "a b", "é", "a\tb"])
def test_an_idempotency_key_is_visible_ascii(service: RunningService, value: str) -> None:
    """An empty, oversized or non-printable idempotency key gives 400 and stores nothing."""
    service.queue("keys")
    task_id = service.enqueue("keys")
    token = service.claim("keys").json["fencing_token"]
    body = b'{"task_id": "%s", "fencing_token": %d}' % (task_id.encode(), token)
    line = b"idempotency-key: " + value.encode("latin-1") + b"\r\n"
    with service.raw(_submit(service, line, body)) as sock:
        assert read_reply(sock).code == "invalid_request"
    with service.raw(_submit(service, b"idempotency-key: a\r\nidempotency-key: a\r\n", body)) as sock:
        assert read_reply(sock).code == "invalid_request"
    assert service.get(f"/v1/tasks/{task_id}/results").json["results"] == []
    with service.raw(_submit(service, b"idempotency-key:   k-%s \t\r\n" % task_id.encode(), body)) as sock:
        assert read_reply(sock).status == 200  # HTTP strips the surrounding whitespace


def _submit(service: RunningService, lines: bytes, body: bytes) -> bytes:
    start = head(service, "/v1/tasks/submit", f"content-length: {len(body)}")[:-2]
    return start + lines + b"\r\n" + body


@pytest.mark.parametrize("lines", [
    ["content-length: -1"], ["content-length: abc"], ["content-length: 5", "content-length: 6"],
    ["content-length: 99999999999999999999"], ["transfer-encoding: chunked", "content-length: 5"],
    ["transfer-encoding: gzip"],
])  # fmt: skip
def test_h13_an_invalid_content_length_is_rejected(service: RunningService, lines: list[str]) -> None:
    """H13: a `Content-Length` that is invalid, repeated or conflicts with the encoding gives 400."""
    with service.raw(head(service, "/v1/tasks", *lines) + b"{}   ") as sock:
        assert read_reply(sock).code == "invalid_request"


def test_h13_a_chunked_body_ends_at_the_limit(service: RunningService) -> None:
    """H13: an endless chunked body is read only up to the limit and gives 400."""
    before = service.memory_bytes()
    with service.raw(head(service, "/v1/tasks", "transfer-encoding: chunked")) as sock:
        sending = BackgroundCall(_send, sock, (b"10000\r\n" + b"x" * 65_536 + b"\r\n") * 1_024)
        reply = read_reply(sock)
        assert reply.code == "invalid_request"
        assert "limit" in reply.json["detail"]
        sending.result()
    assert service.memory_bytes() - before < MEMORY_MAX


def test_h01_a_truncated_body_has_no_effect(service: RunningService) -> None:
    """H01: two hundred truncated bodies have no effect, leak no connections and disturb no other client."""
    service.queue("torn")
    for _ in range(200):
        with service.raw(head(service, "/v1/tasks", "content-length: 1000") + task(b'{"a": 1')):
            pass
    assert service.claim("torn").status == 204

    assert service.get("/v1/counts").json["queues"]["torn"]["ready"] == 0
    assert "Traceback" not in service.log.read_text()
    assert len(_connections(service)) < 20


def _connections(service: RunningService) -> list[str]:
    directory = f"/proc/{service.process.pid}/fd"
    files = []
    for fd in os.listdir(directory):
        with suppress(FileNotFoundError):  # closed since it was listed
            files.append(os.readlink(f"{directory}/{fd}"))
    return [file for file in files if file.startswith("socket:")]


@pytest.mark.costly
def test_h14_slow_clients_are_dropped_without_affecting_others(service: RunningService) -> None:
    """H14: slow or silent connections get 503 or are closed, and heartbeats are served meanwhile."""
    service.queue("slow")
    task_id = service.enqueue("slow")
    service.claim("slow")
    silent = [service.raw() for _ in range(50)]
    slow_senders = [service.raw(b"POST /v1/tasks HTTP/1.1\r\nx: ") for _ in range(100)]
    bodiless = [service.raw(head(service, "/v1/tasks", "content-length: 1000")) for _ in range(50)]
    while unanswered := [sock for sock in slow_senders if not select.select([sock], [], [], 0)[0]]:
        for sock in unanswered:
            sock.send(b"y")
        assert service.post("/v1/tasks/heartbeat", {"task_id": task_id, "fencing_token": 1}).status == 200
        time.sleep(0.25)

    for sock in (*slow_senders, *bodiless):
        with sock:
            assert read_reply(sock).code == "unavailable"
    for sock in silent:
        with sock:
            assert sock.recv(1) == b""


def test_endless_headers_are_rejected(service: RunningService) -> None:
    """Headers over 64 KiB are rejected, close the connection and are not buffered."""
    with service.raw(b"GET /v1/queues HTTP/1.1\r\n") as sock:
        sending = BackgroundCall(_send, sock, b"x: " + b"y" * (8 * MIB))
        assert read_reply(sock).code == "invalid_request"
        sending.result()
