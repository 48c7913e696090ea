"""Raw HTTP requests that bypass Tessera's client, which is itself under test."""

from __future__ import annotations

import http.client
import json
from dataclasses import dataclass
from email.message import Message
from typing import Any
from urllib.parse import urlsplit

TIMEOUT_SECONDS = 60


@dataclass(frozen=True)
class Response:
    """An HTTP response."""

    status: int
    headers: Message
    text: str

    @property
    def body(self) -> Any:
        """The response body parsed as JSON."""
        return json.loads(self.text)

    @property
    def whole(self) -> str:
        """The headers and body as one string, to search for leaked secrets."""
        return f"{self.headers}{self.text}"

    def is_error(self, status: int, code: str) -> bool:
        """Return True if this is a problem document with the given status and error code."""
        return (
            self.status == status
            and self.headers.get_content_type() == "application/problem+json"
            and (self.body["status"], self.body["code"]) == (status, code)
            and {"type", "title", "detail"} <= self.body.keys()
        )


def send_request(
    url: str, method: str, path: str, key: str | None = None, body: Any = None, **headers: str
) -> Response:
    """Send one request on a new connection. Underscores in header names become hyphens."""
    parts = urlsplit(url)
    connection_class = http.client.HTTPSConnection if parts.scheme == "https" else http.client.HTTPConnection
    request_headers = {name.replace("_", "-"): value for name, value in headers.items()}
    if key is not None:
        request_headers["Authorization"] = f"Bearer {key}"
    content = None
    if body is not None:
        request_headers["Content-Type"] = "application/json"
        content = json.dumps(body).encode()
    connection = connection_class(parts.netloc, timeout=TIMEOUT_SECONDS)
    try:
        connection.request(method, parts.path.rstrip("/") + path, content, request_headers)
        response = connection.getresponse()
        return Response(response.status, response.headers, response.read().decode())
    finally:
        connection.close()
