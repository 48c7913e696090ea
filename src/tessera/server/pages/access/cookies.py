"""The web UI's cookies."""

from __future__ import annotations

import hashlib
import re
from typing import Final

from tessera.server.http.request import Request

_VALUES_MAX: Final = 50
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
        return self._valid().get(self._prefix + name)

    def from_any_node(self, name: str) -> list[str]:
        """Return a cookie's values under the names of all services, starting with this one's.

        The nodes of one store may listen on different ports, and then name the cookie differently.
        """
        pattern = f"{'__Host-' if self._is_secure else ''}[0-9a-f]{{8}}-tessera-{name}"
        cookies = self._valid()
        keys = [key for key in cookies if re.fullmatch(pattern, key)]
        keys.sort(key=lambda key: key != self._prefix + name)
        return [cookies[key] for key in keys[:_VALUES_MAX]]

    def _valid(self) -> dict[str, str]:
        header = (self._request.headers.single(b"cookie") or b"").decode("latin-1")
        found: dict[str, str] = {}
        for part in header.split(";"):
            key, _, value = map(str.strip, part.partition("="))
            found[key] = "" if key in found else value  # a repeated cookie is invalid
        return {key: value for key, value in found.items() if _VALUE.fullmatch(value)}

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
