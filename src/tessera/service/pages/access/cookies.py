"""The web UI's cookies."""

from __future__ import annotations

import hashlib
import re
from typing import Final

from tessera.service.http.request import Request

_VALUE: Final = re.compile(r"[A-Za-z0-9_-]{20,80}")
_LOOPBACK_HOST: Final = re.compile(rb"((.+\.)?localhost\.?|127\.[\d.]+|\[::1\])(:\d+)?", re.IGNORECASE)


class Cookies:
    """Reads and sets the cookies of one request.

    Browsers share cookies between all ports and paths of a host, so the names depend on the service's URL.
    They end in `tessera-NAME`, by which deployed edge proxies recognise a session.
    """

    def __init__(self, request: Request, *, has_edge: bool) -> None:
        self._request = request
        self._is_secure = has_edge or _uses_https(request)
        location = (
            request.headers.single(b"host"),
            request.exchange.endpoints.server_port,
            request.base_path,
        )
        service = hashlib.sha256(repr(location).encode()).hexdigest()[:8]
        self._prefix = f"__Host-{service}-tessera-" if self._is_secure else f"{service}-tessera-"

    def get(self, name: str) -> str | None:
        """Return a cookie's value, or None if it is missing, repeated or malformed."""
        header = (self._request.headers.single(b"cookie") or b"").decode("latin-1")
        pairs = (part.partition("=") for part in header.split(";"))
        values = [value.strip() for key, _, value in pairs if key.strip() == self._prefix + name]
        return values[0] if len(values) == 1 and _VALUE.fullmatch(values[0]) else None

    def header(self, name: str, value: str, seconds: int) -> tuple[bytes, bytes]:
        """Return a header that sets an HttpOnly, SameSite=Strict cookie. Zero `seconds` deletes it."""
        text = f"{self._prefix}{name}={value}; Path=/; Max-Age={seconds}; HttpOnly; SameSite=Strict"
        return b"set-cookie", (text + "; Secure" if self._is_secure else text).encode()


def _uses_https(request: Request) -> bool:
    """Return True if the connection, a proxy or the browser shows that the page's URL is an HTTPS one."""
    headers = request.headers
    if request.exchange.endpoints.is_tls or (headers.single(b"x-forwarded-proto") or b"").startswith(
        b"https"
    ):
        return True
    # Browsers send Fetch Metadata only over HTTPS and to loopback addresses.
    is_loopback = _LOOPBACK_HOST.fullmatch(headers.single(b"host") or b"")
    return headers.single(b"sec-fetch-site") is not None and not is_loopback
