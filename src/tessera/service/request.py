"""The state of an HTTP request as it passes through the service."""

from __future__ import annotations

from typing import Any

from tessera.access.grants import Caller
from tessera.service.request_parsing import Headers, Receive, Scope
from tessera.service.responses import ResponseWriter, Send


class Request:
    """An HTTP request, with its route, operation and caller once they are known."""

    __slots__ = ("caller", "client", "headers", "id", "is_disconnected", "method", "path", "query",
                 "receive", "route", "scope", "send", "started_us", "verb", "writer")  # fmt: skip

    scope: Scope  # not set on the fast path
    receive: Receive
    send: Send

    def __init__(
        self, method: str, path: str, headers: Headers, client: Any, writer: ResponseWriter | None
    ) -> None:
        self.method = method
        self.path = path  # still percent-encoded
        self.query = b""
        self.headers = headers
        self.client: tuple[str, int] | None = client  # the peer's address
        self.writer = writer
        self.is_disconnected = _never if writer is None else writer.is_closing
        self.id = ""
        self.started_us = 0
        self.route = "-"
        self.verb: str | None = None
        self.caller: Caller | None = None

    @classmethod
    def of(cls, scope: Scope, receive: Receive, send: Send) -> Request:
        """Create a request from an ASGI scope."""
        path = scope.get("raw_path", b"").decode("latin-1") or scope["path"]
        writer = scope.get("tessera.writer")
        request = cls(scope["method"], path, Headers(scope["headers"]), scope.get("client"), writer)
        request.query = scope["query_string"]
        request.scope, request.receive, request.send = scope, receive, send
        return request


def _never() -> bool:
    return False
