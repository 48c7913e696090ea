"""Uploading and downloading blobs and objects over HTTP."""

from __future__ import annotations

import hashlib
import os
import random
import sqlite3

import pytest

from tessera.core.limits import BLOB_BYTES_MAX
from tessera.server.http.request_parsing import Headers
from tests.server.running import BackgroundCall, RunningService, read_reply

DATA = random.Random(5).randbytes(3 << 20)  # in three chunks
SHA256 = hashlib.sha256(DATA).hexdigest()
ETAG = f'"{SHA256}"'
PATHS = [f"/v1/blobs/{SHA256}", "/v1/buckets/traces/objects/data"]


@pytest.fixture(scope="module", autouse=True)
def stored(service: RunningService) -> None:
    """Store the test bytes as a blob and as an object."""
    blob = service.post("/v1/blobs", DATA)
    assert (blob.status, blob.json) == (201, {"sha256": SHA256, "size": len(DATA)})
    made = service.post(PATHS[1], DATA, headers={"content-type": "image/png"})
    assert (made.status, made.json["version"], made.json["content_type"]) == (201, 1, "image/png")


@pytest.mark.parametrize("path", PATHS)
def test_downloads_have_an_etag_and_security_headers(service: RunningService, path: str) -> None:
    """A download has the content, its hash as ETag, and headers that stop browsers running it. So does
    HEAD.
    """
    whole = service.get(path)
    head = service.call("HEAD", path)

    assert (whole.status, whole.body == DATA) == (200, True)
    assert whole.headers["etag"] == ETAG
    assert whole.headers["content-length"] == str(len(DATA))
    assert whole.headers["accept-ranges"] == "bytes"
    assert whole.headers["x-content-type-options"] == "nosniff"
    assert whole.headers["content-disposition"] == "attachment"
    assert "default-src 'none'" in whole.headers["content-security-policy"]
    assert (head.status, head.body) == (200, b"")
    varies = {"x-request-id": "", "date": ""}
    assert head.headers | varies == whole.headers | varies


@pytest.mark.parametrize("path", PATHS)
@pytest.mark.parametrize(("header", "first", "last"), [
    ("bytes=0-0", 0, 0), ("bytes=0-99", 0, 99), ("bytes=1048570-1048580", 1_048_570, 1_048_580),
    ("bytes=3145000-", 3_145_000, len(DATA) - 1), ("bytes=-7", len(DATA) - 7, len(DATA) - 1),
    ("bytes=0-", 0, len(DATA) - 1), ("bytes=5-99999999999999999999", 5, len(DATA) - 1),
    ("BYTES=1-2", 1, 2),
])  # fmt: skip
def test_a_range_returns_partial_content(
    service: RunningService, path: str, header: str, first: int, last: int
) -> None:
    """A single range gives 206 with `Content-Range`."""
    reply = service.get(path, headers={"range": header})

    assert reply.status == 206
    assert reply.body == DATA[first : last + 1]
    assert reply.headers["content-range"] == f"bytes {first}-{last}/{len(DATA)}"
    assert reply.headers["etag"] == ETAG


@pytest.mark.parametrize("path", PATHS)
@pytest.mark.parametrize("header", ["bytes=1-2,4-5", "bytes=a-b", "bytes=2-1", "items=0-1", "bytes=", "0-1"])
def test_a_malformed_range_is_ignored(service: RunningService, path: str, header: str) -> None:
    """A malformed range or several ranges return the full content."""
    reply = service.get(path, headers={"range": header})

    assert (reply.status, reply.body == DATA) == (200, True)
    assert "content-range" not in reply.headers


@pytest.mark.parametrize("path", PATHS)
def test_a_range_beyond_the_end_gives_416(service: RunningService, path: str) -> None:
    """A range that starts at or after the end gives 416 with the total size."""
    for header in (f"bytes={len(DATA)}-", "bytes=99999999999999999999-", "bytes=-0"):
        reply = service.get(path, headers={"range": header})
        assert (reply.status, reply.code) == (416, "range_not_satisfiable")
        assert reply.headers["content-range"] == f"bytes */{len(DATA)}"


@pytest.mark.parametrize("path", PATHS)
def test_a_matching_if_none_match_gives_304(service: RunningService, path: str) -> None:
    """`If-None-Match` gives 304 for a strong, weak or wildcard match, and the content otherwise."""
    for tags in (ETAG, f'"x", {ETAG}', f"W/{ETAG}", "*"):
        reply = service.get(path, headers={"if-none-match": tags, "range": "bytes=0-1"})
        assert (reply.status, reply.body, reply.headers["etag"]) == (304, b"", ETAG)
    assert service.get(path, headers={"if-none-match": '"other"'}).status == 200


def test_if_range_requires_a_matching_etag(service: RunningService) -> None:
    """`If-Range` returns the range if the tag matches, and the full content otherwise."""
    header = {"range": "bytes=0-1"}
    assert service.get(PATHS[1], headers={**header, "if-range": ETAG}).status == 206
    assert service.get(PATHS[1], headers={**header, "if-range": '"older"'}).status == 200


def test_versions_are_compared_and_kept(service: RunningService) -> None:
    """A version conflict gives 409 with the current version. Every version can be read and listed."""
    path = "/v1/buckets/cases/objects/story"
    assert service.post(path, b"one").json["version"] == 1
    lost = service.post(path, b"two")
    assert (lost.code, lost.json["current_version"]) == ("version_conflict", 1)
    assert service.post(f"{path}?expected_version=1", b"two").json["version"] == 2
    assert service.get(path).body == b"two"
    assert service.get(f"{path}?version=1").body == b"one"
    assert service.get(f"{path}?version=1").headers["x-version"] == "1"
    assert service.get(f"{path}?meta=true").json["size"] == 3
    assert service.get(f"{path}?meta=false").body == b"two"
    assert [version["version"] for version in service.get(f"{path}?history=true").json["versions"]] == [1, 2]
    assert service.get(f"{path}?history=true&meta=true").code == "invalid_request"
    assert service.get(f"{path}?meta=perhaps").code == "invalid_request"
    assert service.get(f"{path}?range=bytes=0-1").code == "invalid_request"
    assert service.get(f"{path}?version=3").code == "not_found"


def test_an_empty_blob_can_be_stored(service: RunningService) -> None:
    """Empty content can be stored and read."""
    sha256 = service.post("/v1/blobs", b"").json["sha256"]
    reply = service.get(f"/v1/blobs/{sha256}")

    assert (reply.status, reply.body, reply.headers["content-length"]) == (200, b"", "0")


def _head(service: RunningService, *lines: str) -> bytes:
    head = ["POST /v1/blobs HTTP/1.1", "host: h", f"authorization: Bearer {service.admin}", *lines, "", ""]
    return "\r\n".join(head).encode()


@pytest.mark.costly
def test_the_limit_is_exact(service: RunningService) -> None:
    """16 MiB can be stored. One byte more is rejected in constant memory, with a length or chunked."""
    assert service.post("/v1/blobs", bytes(BLOB_BYTES_MAX)).json["size"] == BLOB_BYTES_MAX
    before = service.memory_bytes()
    with service.raw(_head(service, f"content-length: {BLOB_BYTES_MAX + 1}")) as sock:
        assert read_reply(sock).code == "invalid_request"
    with service.raw(_head(service, "transfer-encoding: chunked")) as sock:
        sending = BackgroundCall(_send, sock, (b"100000\r\n" + bytes(1 << 20) + b"\r\n") * 17 + b"0\r\n\r\n")
        assert read_reply(sock).code == "invalid_request"
        sending.result()
    compressed = service.post("/v1/blobs", b"x", headers={"content-encoding": "gzip"})
    assert (compressed.status, compressed.code) == (415, "invalid_request")
    assert service.memory_bytes() - before < 100 << 20


def _send(sock: object, body: bytes) -> None:
    try:
        sock.sendall(body)
    except OSError:
        return  # the server rejected the request mid-upload


def test_an_interrupted_upload_stores_nothing(service: RunningService) -> None:
    """An interrupted upload stores nothing readable."""
    torn = os.urandom(2 << 20)
    for size in (10, 1 << 20, len(torn) - 1):
        with service.raw(_head(service, f"content-length: {len(torn)}") + torn[:size]):
            pass
    for part in (torn, torn[:10], torn[: 1 << 20]):
        assert service.get(f"/v1/blobs/{hashlib.sha256(part).hexdigest()}").code == "not_found"


@pytest.mark.costly
def test_a_corrupt_blob_is_not_served(own_service: RunningService) -> None:
    """A corrupted blob gives a logged 503 before any bytes are sent. Uploading it again repairs it."""
    own_service.post("/v1/blobs", DATA)
    other = sqlite3.connect(own_service.store)
    with other:
        other.execute("update chunks set bytes = zeroblob(length(bytes)) where chunk = 2")
    other.close()

    for headers in ({}, {"range": "bytes=0-1"}):
        reply = own_service.get(f"/v1/blobs/{SHA256}", headers=headers)
        assert (reply.status, reply.code) == (503, "unavailable")
    assert own_service.call("HEAD", f"/v1/blobs/{SHA256}").status == 503
    assert SHA256 in own_service.log.read_text()
    assert own_service.post("/v1/blobs", DATA).status == 201
    assert own_service.get(f"/v1/blobs/{SHA256}").body == DATA


@pytest.mark.costly
def test_slow_downloads_do_not_block_other_clients(service: RunningService) -> None:
    """Twenty stalled downloads affect neither heartbeats nor memory."""
    before = service.memory_bytes()
    request = f"GET /v1/blobs/{SHA256} HTTP/1.1\r\nhost: h\r\nauthorization: Bearer {service.admin}\r\n\r\n"
    slow = [service.raw(request.encode()) for _ in range(20)]
    for _ in range(20):
        assert service.get("/healthz").status == 200
    assert service.memory_bytes() - before < 200 << 20
    for sock in slow:
        with sock:
            assert read_reply(sock).body == DATA


@pytest.mark.parametrize("path", PATHS)
def test_if_match_requires_a_strong_matching_etag(service: RunningService, path: str) -> None:
    """`If-Match` with a different or weak tag gives 412, so a resumed download cannot mix content."""
    for tags in (ETAG, f'"other", {ETAG}', "*"):
        assert service.get(path, headers={"if-match": tags, "range": "bytes=0-1"}).status == 206
    for tags in ('"other"', f"W/{ETAG}"):
        reply = service.get(path, headers={"if-match": tags, "range": "bytes=0-1"})
        assert (reply.status, reply.body) == (412, b"")


def test_repeated_list_headers_are_combined() -> None:
    """Repeated `If-None-Match` headers are combined. A repeated `Range` header is ignored."""
    headers = Headers(
        [(b"if-none-match", b'"a"'), (b"if-none-match", b'"b"'), (b"range", b"x"), (b"range", b"y")]
    )

    assert headers.single(b"if-none-match") == b'"a", "b"'
    assert headers.single(b"range") is None
