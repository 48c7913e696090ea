"""Authenticate the edge proxy (a reverse proxy in front of the service) by its shared secret."""

from __future__ import annotations

import hmac

from tessera.core.errors import Forbidden
from tessera.server.http.request import Request


class Edge:
    """Checks that a request came through the edge proxy, and finds the client's real address.

    The proxy identifies itself with a shared secret. If no secret is configured, no proxy is trusted.
    """

    def __init__(self, secret: str | None) -> None:
        self._secret = secret.encode() if secret else None

    def check(self, request: Request) -> None:
        """Raise `Forbidden` if a request bypassed the reverse proxy in front of the service.

        The proxy adds a shared secret to each request. If no secret is configured, every request passes.
        """
        if self._secret is None:
            return
        given = request.headers.single(b"x-edge-auth") or b""
        if not hmac.compare_digest(given, self._secret):
            raise Forbidden(
                "this service only accepts requests through its reverse proxy: use the proxy's URL"
            )

    def address(self, request: Request) -> str:
        """Return the client's IP address.

        `X-Forwarded-For` is trusted only if the service is configured with a reverse proxy's shared secret.
        """
        forwarded = request.headers.single(b"x-forwarded-for") if self._secret is not None else None
        if forwarded:
            return forwarded.rsplit(b",", 1)[-1].strip().decode("latin-1")
        return request.exchange.endpoints.client_host
