"""The state of an HTTP request as it passes through the service."""

from __future__ import annotations

import re
from typing import Final

from tessera.features.access.grants import Caller
from tessera.service.http.exchange import Exchange
from tessera.service.http.request_parsing import Headers

_PREFIX: Final = re.compile(rb"(/[\w~-][\w.~-]*)+")


class Request:
    """An HTTP request, with its route, operation and caller once they are known."""

    __slots__ = ("caller", "exchange", "headers", "id", "method", "path", "query", "root_path", "route",
                 "started_us", "verb")  # fmt: skip

    def __init__(
        self, method: str, path: str, query: bytes, headers: Headers, exchange: Exchange, root_path: str = ""
    ) -> None:
        self.method = method
        self.root_path = root_path  # where the ASGI application is mounted; percent-encoded
        self.path = path  # below `root_path`; percent-encoded
        self.query = query
        self.headers = headers
        self.exchange = exchange
        self.id = ""
        self.started_us = 0
        self.route = "-"
        self.verb: str | None = None
        self.caller: Caller | None = None

    @property
    def base_path(self) -> str:
        """The path under which the client sees the service: its mount point, or what a proxy has stripped.

        Responses that contain it are never cached, so a forged `X-Forwarded-Prefix` affects only its sender.
        """
        if self.root_path:
            return self.root_path
        prefix = (self.headers.single(b"x-forwarded-prefix") or b"").rstrip(b"/")
        return prefix.decode() if _PREFIX.fullmatch(prefix) else ""
