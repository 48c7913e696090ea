"""Malformed and oversized request heads, and pipelined requests."""

from __future__ import annotations

import hashlib
import http.client
import json
import re
import socket
from contextlib import closing, suppress

import pytest

from tessera.core.limits import BLOB_BYTES_MAX, HEAD_BYTES_MAX, HEADERS_MAX
from tessera.server.server import TARGET_BYTES_MAX
from tests.server.running import HOST, BackgroundCall, Reply, ResponseReader, RunningService, read_reply

GET = b"GET /healthz HTTP/1.1\r\nhost: h\r\n\r\n"
CHUNKED = (
    b"POST /v1/tasks HTTP/1.1\r\nhost: h\r\nauthorization: Bearer KEY\r\ntransfer-encoding: chunked\r\n\r\n"
)
OFFER = {"connection": "Upgrade, HTTP2-Settings", "upgrade": "h2c", "http2-settings": "AAMAAABk"}
MALFORMED = {
    "no line": b"SECRET-WORD\r\n\r\n",
    "TLS": b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03" + b"\x00" * 50,
    "HTTP/0.9": b"GET /healthz\r\n\r\n",
    "HTTP/2": b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n",
    "a newer version": b"GET /healthz HTTP/3.0\r\nhost: h\r\n\r\n",
    "bare line feeds": b"GET /healthz HTTP/1.1\nhost: h\n\n",
    "a folded header": b"GET /healthz HTTP/1.1\r\nhost: h\r\nx: SECRET-WORD\r\n more\r\n\r\n",
    "a target that is none": b"GET healthz HTTP/1.1\r\nhost: h\r\n\r\n",
    "white space before the colon": b"GET /healthz HTTP/1.1\r\nhost : h\r\n\r\n",
    "NUL in a header": b"GET /healthz HTTP/1.1\r\nhost: h\r\nx: SECRET-WORD\x00\r\n\r\n",
    "no host": b"GET /healthz HTTP/1.1\r\nx: SECRET-WORD\r\n\r\n",
    "two hosts": b"GET /healthz HTTP/1.1\r\nhost: h\r\nhost: h\r\n\r\n",
    "two hosts in HTTP/1.0": b"GET /healthz HTTP/1.0\r\nhost: h\r\nhost: i\r\n\r\n",
    "a proxy's method": b"CONNECT h:80 HTTP/1.1\r\nhost: h\r\n\r\n",
    "two lengths": b"POST /v1/tasks HTTP/1.1\r\nhost: h\r\ncontent-length: 1\r\ncontent-length: 2\r\n\r\n{}",
    "length and chunks": CHUNKED[:-2] + b"content-length: 2\r\n\r\n0\r\n\r\n",
    "chunks in HTTP/1.0": CHUNKED.replace(b"1.1", b"1.0") + b"0\r\n\r\n",
    "a chunk without length": CHUNKED + b"SECRET-WORD\r\n",
    "a chunk of negative length": CHUNKED + b"-1\r\n{\r\n",
}


def read_last_reply(sock: socket.socket) -> Reply:
    """Read the final response from a socket, and check that the connection closes."""
    with sock:
        reply = read_reply(sock)
        assert reply.headers["connection"] == "close"
        with suppress(ConnectionResetError):  # if part of the request was still unread
            assert sock.recv(1) == b""
    return reply


@pytest.mark.parametrize("name", MALFORMED)
def test_a_malformed_request_gets_a_problem_document(service: RunningService, name: str) -> None:
    """A malformed request gets a 400 problem with a logged id and no echo, however it is split.

    The connection then closes.
    """
    text = MALFORMED[name].replace(b"KEY", service.admin.encode())  # an invalid key would give 401 first
    for size in (len(text), 1):
        with service.raw() as sock:
            sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            for start in range(0, len(text), size):
                _send(sock, text[start : start + size])
            reply = read_last_reply(sock)
        assert (reply.status, reply.code) == (400, "invalid_request")
        assert reply.json["definite"] is True
        assert b"SECRET-WORD" not in reply.body
        assert reply.headers["x-request-id"]


@pytest.mark.parametrize("headers", [{"connection": "close"}, {"x": "y" * HEAD_BYTES_MAX}])
def test_a_client_that_is_still_sending_gets_its_refusal(service: RunningService, headers) -> None:
    for _ in range(5):
        with closing(http.client.HTTPConnection(HOST, service.port)) as connection:
            connection.request("POST", "/v1/tasks", bytes(6 << 20), headers)
            assert 400 <= connection.getresponse().status < 500


def test_malformed_requests_are_logged(own_service: RunningService) -> None:
    """Each malformed request is counted and logged with its id and status, but not its content."""
    ids = []
    for text in MALFORMED.values():
        with own_service.raw(text) as sock:
            ids.append(read_reply(sock).headers["x-request-id"])
    assert (
        f'tessera_http_answers_total{{status="400"}} {len(MALFORMED)}.0'
        in own_service.get("/metrics").body.decode()
    )
    own_service.stop()
    lines = own_service.log.read_text().splitlines()
    unparsed = [line.split()[1:5] for line in lines if " - - " in line]
    assert unparsed == [[request_id, "-", "-", "400"] for request_id in ids]
    assert "SECRET-WORD" not in own_service.log.read_text()


def _send(sock: socket.socket, data: bytes) -> None:
    try:
        sock.sendall(data)
    except OSError:
        return  # the server rejected the request mid-upload


@pytest.mark.parametrize("host", ["h", "", "h:1", "127.0.0.1:8787", "[::1]", "[::1]:80", "a_b.example"])
def test_any_host_name_is_accepted(service: RunningService, host: str) -> None:
    """HTTP/1.1 accepts any host name, and HTTP/1.0 needs none."""
    with service.raw(f"GET /healthz HTTP/1.1\r\nhost: {host}\r\n\r\n".encode()) as sock:
        assert read_reply(sock).status == 200
    with service.raw(b"GET /healthz HTTP/1.0\r\n\r\n") as sock:
        assert read_last_reply(sock).status == 200


def test_the_target_length_limit_is_exact(service: RunningService) -> None:
    """A target at the limit is accepted. One byte more gives 414."""
    start = b"GET /v1/nouns?query="
    end = b" HTTP/1.1\r\nhost: h\r\n\r\n"
    most = start + b"x" * (TARGET_BYTES_MAX - len(start) + len(b"GET "))
    with service.raw(most + end) as sock:
        assert read_reply(sock).status == 401
    reply = read_last_reply(service.raw(most + b"y" + end))
    assert (reply.status, reply.code) == (414, "invalid_request")
    assert reply.headers["x-request-id"]


def test_the_longest_encoded_search_fits_the_target_limit(service: RunningService) -> None:
    """The longest valid query fits within the limit for targets."""
    reply = service.get(f"/v1/nouns?query={'%F0%9F%90%9D' * 4_096}")
    assert (reply.status, reply.json["nouns"]) == (200, [])


def test_header_size_and_count_limits_are_exact(service: RunningService) -> None:
    """Headers at the size and count limits are accepted. More gives 431, even if they are incomplete."""
    line = b"GET /healthz HTTP/1.1\r\nhost: h\r\n"
    rest = HEAD_BYTES_MAX - len(b"/healthzhost: h\r\n")
    long = b"x: " + b"y" * (rest - len(b"x: \r\n"))
    many = b"x: y\r\n" * (HEADERS_MAX - 1)
    for taken in (long + b"\r\n\r\n", many + b"\r\n"):
        with service.raw(line + taken) as sock:
            assert read_reply(sock).status == 200
    for refused in (long + b"y\r\n\r\n", many + b"x: y\r\n\r\n", long + b"y" * 32_768):
        reply = read_last_reply(service.raw(line + refused))
        assert (reply.status, reply.code) == (431, "invalid_request")
        assert reply.headers["x-request-id"]


def test_trailers_cannot_override_headers(service: RunningService) -> None:
    """Trailers cannot override headers. Endless trailers or chunk extensions give 431."""
    service.queue("trailers")
    body = json.dumps({"queue": "trailers", "kind": "k", "brief": {}}).encode()
    head = CHUNKED.replace(b"KEY", service.admin.encode())
    chunks = b"%x\r\n%s\r\n0\r\n" % (len(body), body)
    for trailer in (b"authorization: Bearer x", b"content-encoding: gzip", b"content-type: text/plain"):
        with service.raw(head + chunks + trailer + b"\r\n\r\n" + GET) as sock:
            assert ResponseReader(sock).statuses(2) == [201, 200]
    for endless in (chunks + b"x: " + b"y" * (1 << 20), b"2;" + b"y" * (1 << 20)):
        with service.raw(head) as sock:
            sending = BackgroundCall(_send, sock, endless)
            assert read_last_reply(sock).status == 431
            sending.result()


def test_a_request_can_arrive_one_byte_at_a_time(service: RunningService) -> None:
    """A request gets the same response, however it is split."""
    service.queue("cut")
    body = json.dumps({"queue": "cut", "worker": "w"}).encode()
    key = f"authorization: Bearer {service.admin}\r\n".encode()
    chunked = b"transfer-encoding: chunked\r\n\r\n5\r\n%s\r\n%x;x=y\r\n%s\r\n0\r\n\r\n"
    for rest in (
        b"content-length: %d\r\n\r\n%s" % (len(body), body),
        chunked % (body[:5], len(body) - 5, body[5:]),
    ):
        text = b"POST /v1/tasks/claim HTTP/1.1\r\nhost: h\r\n" + key + rest
        with service.raw() as sock:
            sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            for cut in range(1, len(text), 7):
                sock.sendall(text[:cut])
                sock.sendall(text[cut:])
                assert read_reply(sock).status == 204
            for byte in text:
                sock.sendall(bytes([byte]))
            assert read_reply(sock).status == 204


@pytest.mark.parametrize("target", ["http://h/healthz", "HTTP://h:80/healthz", "https://h/healthz?x"])
def test_an_absolute_url_is_accepted_as_the_target(service: RunningService, target: str) -> None:
    """An absolute URL is treated as its path."""
    with service.raw(f"GET {target} HTTP/1.1\r\nhost: h\r\n\r\n".encode()) as sock:
        assert read_reply(sock).status == 200


def test_upgrade_requests_are_ignored(service: RunningService) -> None:
    """Upgrade requests are ignored silently, and the connection continues with HTTP/1.1."""
    for offer in ("h2c", "websocket"):
        request = GET[:-2] + f"connection: Upgrade\r\nupgrade: {offer}\r\n\r\n".encode()
        with service.raw(request + request + GET) as sock:
            assert ResponseReader(sock).statuses(3) == [200, 200, 200]
    assert not re.search("upgrade|websocket", service.log.read_text(), re.IGNORECASE)


def test_an_upgrade_request_keeps_its_body(service: RunningService) -> None:
    """A blob and a key's restrictions arrive, although the client offers HTTP/2."""
    data = GET * 10_000

    blob = service.post("/v1/blobs", data, headers=OFFER)
    issued = service.post("/v1/admin/keys", {"queues": ["only"]}, headers=OFFER)

    assert blob.json == {"sha256": hashlib.sha256(data).hexdigest(), "size": len(data)}
    assert issued.json["grant"]["queues"] == ["only"]


def test_repeated_upgrade_requests_keep_their_bodies(service: RunningService) -> None:
    """Small requests with the same headers each get their own body."""
    queue = service.queue("offers")
    with closing(http.client.HTTPConnection(HOST, service.port)) as connection:
        for task_id in ("offer-1", "offer-22", "offer-333"):
            task = {"queue": queue, "kind": "k", "brief": {}, "task_id": task_id}
            reply = service.on(connection, "POST", "/v1/tasks", task, headers=OFFER)

            assert (reply.status, reply.json["task_id"]) == (201, task_id)


def test_the_body_limit_applies_to_an_upgrade_request(service: RunningService) -> None:
    reply = service.post("/v1/blobs", headers=OFFER | {"content-length": str(BLOB_BYTES_MAX + 1)})

    assert reply.code == "invalid_request"
    assert "limit" in reply.json["detail"]


def test_a_malformed_pipelined_request_is_rejected_last(service: RunningService) -> None:
    """The 400 for a malformed pipelined request is sent last.

    Otherwise the client would take it as the response to an earlier request that did succeed.
    """
    service.queue("behind")
    key = f"authorization: Bearer {service.admin}\r\n".encode()
    body = json.dumps({"queue": "behind", "kind": "k", "brief": {}}).encode()
    request = b"POST /v1/tasks HTTP/1.1\r\nhost: h\r\n%scontent-length: %d\r\n\r\n%s" % (key, len(body), body)
    queries = b"GET /v1/counts HTTP/1.1\r\nhost: h\r\n" + key + b"\r\n"
    for before, statuses in (
        (request, [201]),
        (queries, [200]),
        (queries + request + queries, [200, 201, 200]),
    ):
        for wrong in (b"nothing\r\n\r\n", CHUNKED + b"nothing\r\n"):
            with service.raw(before + wrong) as sock:
                responses = ResponseReader(sock)
                assert responses.statuses(len(statuses)) == statuses
                assert responses.next().code == "invalid_request"
                assert responses.has_ended()


@pytest.mark.costly
def test_endless_pipelining_uses_constant_memory(service: RunningService) -> None:
    """Megabytes of pipelined requests are all answered in constant memory, without starving others."""
    before = service.memory_bytes()
    number = 10_000
    with service.raw() as sock:
        sending = BackgroundCall(_send, sock, GET * number)
        responses = sock.makefile("rb")
        for _ in range(number // 2):
            _skip(responses)
        assert service.get("/healthz").status == 200
        for _ in range(number - number // 2):
            _skip(responses)
        sending.result()
        responses.close()
    assert service.memory_bytes() - before < 15 << 20


def _skip(responses: object) -> None:
    """Read one response from /healthz."""
    assert responses.readline() == b"HTTP/1.1 200 OK\r\n"
    while responses.readline() != b"\r\n":
        pass
    assert responses.read(11) == b'{"ok":true}'


@pytest.mark.costly
def test_a_client_that_never_reads_cannot_exhaust_memory(service: RunningService) -> None:
    """A client that sends many requests and reads nothing cannot exhaust memory."""
    stored = service.post("/v1/stores/large/records/one", {"value": "x" * (1 << 19)})
    assert stored.status in (200, 201), stored.body
    key = f"authorization: Bearer {service.admin}\r\n".encode()
    request = b"GET /v1/stores/large/records/one HTTP/1.1\r\nhost: h\r\n" + key + b"\r\n"
    before = service.memory_bytes()
    with service.raw(request * 200) as sock:
        for _ in range(150):
            assert service.get("/v1/counts").status == 200
        assert service.memory_bytes() - before < 60 << 20
        responses = ResponseReader(sock)
        for _ in range(200):
            assert len(responses.next().body) > 1 << 19


def test_a_disconnect_is_detected_behind_a_pipelined_request(service: RunningService) -> None:
    """A stream or waiting claim ends on disconnect or half-close, even with a request pipelined behind it."""
    service.queue("left")
    key = f"authorization: Bearer {service.admin}\r\n".encode()
    body = json.dumps({"queue": "left", "worker": "w", "wait_seconds": 30}).encode()
    follow = b"GET /v1/events?follow=true HTTP/1.1\r\nhost: h\r\n" + key + b"\r\n"
    claim = b"POST /v1/tasks/claim HTTP/1.1\r\nhost: h\r\n%scontent-length: %d\r\n\r\n%s" % (
        key,
        len(body),
        body,
    )
    for request, metric in ((follow, "tessera_streams"), (claim, "tessera_waiting")):
        for leave in (socket.socket.close, lambda sock: sock.shutdown(socket.SHUT_WR)):
            with service.raw(request + GET) as sock:
                _until(service, metric, 1)
                leave(sock)
                _until(service, metric, 0)
    task = service.enqueue("left")
    assert service.claim("left").json["task_id"] == task


def _until(service: RunningService, metric: str, number: int) -> None:
    for _ in range(500):
        page = service.get("/metrics").body.decode()
        if re.search(rf"^{metric}(?:{{[^}}]*}})? {number}\.0$", page, re.MULTILINE):
            return
    raise AssertionError(f"{metric} is never {number}")
