"""The state of an HTTP request as it passes through the service."""

from __future__ import annotations

from tessera.features.access.grants import Caller
from tessera.service.exchange import Exchange
from tessera.service.request_parsing import Headers


class Request:
    """An HTTP request, with its route, operation and caller once they are known."""

    __slots__ = ("caller", "client", "exchange", "headers", "id", "method", "path", "query", "route",
                 "started_us", "verb")  # fmt: skip

    def __init__(self, method: str, path: str, query: bytes, headers: Headers, exchange: Exchange) -> None:
        self.method = method
        self.path = path  # still percent-encoded
        self.query = query
        self.headers = headers
        self.client: tuple[str, int] | None = exchange.connection.client  # the peer's address
        self.exchange = exchange
        self.id = ""
        self.started_us = 0
        self.route = "-"
        self.verb: str | None = None
        self.caller: Caller | None = None
