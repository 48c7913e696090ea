"""Encode HTTP requests as bytes."""

from __future__ import annotations

from tests.server.running import RunningService


def request(service: RunningService, path: str, body: bytes, *headers: str, chunked: bool = False) -> bytes:
    """Encode a POST."""
    head = [f"POST {path} HTTP/1.1", "host: h", f"authorization: Bearer {service.admin}", *headers]
    if chunked:
        head.append("transfer-encoding: chunked")
        body = b"%x\r\n%b\r\n0\r\n\r\n" % (len(body), body) if body else b"0\r\n\r\n"
    else:
        head.append(f"content-length: {len(body)}")
    return "\r\n".join(head).encode() + b"\r\n\r\n" + body


def head(service: RunningService, path: str = "/v1/tasks", *lines: str) -> bytes:
    """Return the head of a POST with the admin key."""
    head_lines = [
        f"POST {path} HTTP/1.1",
        "host: h",
        f"authorization: Bearer {service.admin}",
        *lines,
        "",
        "",
    ]
    return "\r\n".join(head_lines).encode()
