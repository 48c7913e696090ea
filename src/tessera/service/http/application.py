"""What a server needs from the service. `exchange.py` describes the other direction."""

from __future__ import annotations

from typing import Protocol

from tessera.core.errors import TesseraError
from tessera.service.http.exchange import Exchange, Pairs
from tessera.service.http.request import Request


class FastHandler(Protocol):
    """The handler of one small request, which runs on callbacks instead of in an asyncio task."""

    def accept_body(self, body: bytes) -> bool:
        """Parse the complete body. Return False if the request must go to `Application.handle` after all."""

    def start(self) -> None:
        """Run the request, and respond when it has finished."""


class Application(Protocol):
    """The handler of a server's requests. An ASGI server needs only `handle`."""

    async def handle(self, request: Request) -> None:
        """Respond to a request."""

    def reject_malformed(self, request: Request, error: TesseraError) -> None:
        """Respond to a request that could not be parsed."""

    def fast_handler(self, target: bytes, headers: Pairs, exchange: Exchange) -> FastHandler | None:
        """Return a cheaper alternative to `handle` for a POST request, if there is one."""
        return None
