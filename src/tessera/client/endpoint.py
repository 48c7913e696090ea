"""A service's URL, and what a client needs to get through to it."""

from __future__ import annotations

import re
import sys
from collections.abc import Mapping
from typing import TYPE_CHECKING, Final
from urllib.parse import urlsplit

from tessera.core.errors import InvalidRequest
from tessera.core.names import VERSION

if TYPE_CHECKING:
    from ssl import SSLContext

_HEADER_NAME: Final = re.compile(r"[\w!#$%&'*+.^`|~-]+", re.ASCII)
_HEADER_VALUE: Final = re.compile(r"[\t\x20-\x7e]*")
_RESERVED_HEADERS: Final = frozenset(
    {
        "Accept",
        "Accept-Encoding",
        "Connection",
        "Content-Encoding",
        "Content-Length",
        "Content-Type",
        "Host",
        "Idempotency-Key",
        "Range",
        "Transfer-Encoding",
    }
)


class Endpoint:
    """One service, as a client, its `as_key` views and its workers share it.

    Attributes:
        headers: Sent with every request. Their values may be secrets.
        has_contact: True once the service has responded, which proves that the URL is right.
    """

    __slots__ = ("has_contact", "headers", "ssl_context", "url", "use_httpx")

    def __init__(
        self,
        url: str,
        headers: Mapping[str, str] | None = None,
        ssl_context: SSLContext | None = None,
        *,
        use_httpx: bool = False,
    ) -> None:
        self.url = _checked_url(url)
        if ssl_context is not None and not hasattr(ssl_context, "wrap_socket"):
            raise InvalidRequest("ssl_context: expected an SSLContext; use ssl.create_default_context()")
        if ssl_context is not None and not self.is_tls:
            raise InvalidRequest("ssl_context: an http:// URL is not encrypted; use https://")
        self.headers = {"Accept-Encoding": "identity", "User-Agent": f"tessera/{VERSION}"}
        self.headers.update(_checked_header(*header) for header in (headers or {}).items())
        self.ssl_context = ssl_context
        self.use_httpx = use_httpx
        self.has_contact = False

    @property
    def needs_httpx(self) -> bool:
        """True if requests must go through httpx instead of libcurl."""
        return self.use_httpx or self.ssl_context is not None or sys.platform == "win32"

    @property
    def is_tls(self) -> bool:
        """True if the service uses HTTPS."""
        return self.url.startswith("https://")


def _checked_url(url: str) -> str:
    """Validate and normalize a service URL. Reject credentials, queries and fragments."""
    parts = urlsplit(url)
    if parts.scheme not in ("http", "https") or not parts.hostname:
        raise InvalidRequest("the service URL must be http://HOST[:PORT] or https://HOST[:PORT]")
    if parts.username is not None or parts.query or parts.fragment:
        raise InvalidRequest(
            "the service URL must not contain credentials or a query; put the key in TESSERA_KEY"
        )
    return f"{parts.scheme}://{parts.netloc}{parts.path.rstrip('/')}"


def _checked_header(name: object, value: object) -> tuple[str, str]:
    """Validate and normalize a header. Errors omit its value, and a malformed name, which may hold it."""
    if not isinstance(name, str) or not _HEADER_NAME.fullmatch(name):
        raise InvalidRequest('headers: a name is not valid in HTTP; write {"X-Name": "value"}')
    name = name.title()
    if name == "Authorization":
        raise InvalidRequest("headers: Authorization carries `key`; give the gateway's token another header")
    if name in _RESERVED_HEADERS:
        raise InvalidRequest(f"headers: the client controls {name}; remove it")
    if not isinstance(value, str) or not _HEADER_VALUE.fullmatch(value.strip()):
        raise InvalidRequest(f"headers: the value of {name} must be a string with one line of ASCII text")
    return name, value.strip()
