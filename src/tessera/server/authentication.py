"""Authenticate a request: its API key, and the reverse proxy that it came through.

Valid keys are cached by their hash. Every transaction checks again that its key is valid, so revocation and
expiry take effect immediately despite the cache.

Why: docs/decisions/keys.md#revocation-is-immediate
"""

from __future__ import annotations

import hmac
from typing import Final

from tessera.access.api_keys import caller_for, digest
from tessera.access.grants import Caller
from tessera.core.errors import Forbidden, RateLimited, Unauthorized
from tessera.core.runtime import Runtime
from tessera.server.http.request import Request
from tessera.server.http.request_parsing import Headers
from tessera.server.throttling import Buckets
from tessera.storage.port import AsyncEngine

KEYS_CACHED_MAX: Final = 10_000
# Invalid keys allowed per address and per key prefix before the service sends 429.
WRONG_KEYS_BURST: Final = 20
WRONG_KEYS_SECONDS: Final = 3  # one more invalid key is allowed after each such interval
# for operations that need no API key
ANONYMOUS = Caller(queues=frozenset(), kinds=frozenset(), effects=frozenset())
_PREFIX_CHARS = 16


class KeyCache:
    """A cache of valid API keys that also rate-limits requests with invalid keys.

    After too many invalid keys from one client address or with one key prefix, further invalid keys get
    `RateLimited` instead of `Unauthorized`. A valid key is never throttled.
    """

    def __init__(self, engine: AsyncEngine, runtime: Runtime) -> None:
        self._engine = engine
        self._now_us = runtime.elapsed_us
        self._callers: dict[str, Caller] = {}
        self._failures = Buckets(WRONG_KEYS_BURST, WRONG_KEYS_SECONDS)

    async def caller(self, secret: str, address: str) -> Caller:
        """Return the caller for an API key. Raise `Unauthorized`, or `RateLimited` after many failures."""
        sha256 = digest(secret)
        if known := self._callers.get(sha256):
            return known
        try:
            caller: Caller = await self._engine.submit(caller_for, sha256)
        except Unauthorized:
            self.throttle(secret, address)
            raise
        if len(self._callers) >= KEYS_CACHED_MAX:
            self._callers.clear()
        self._callers[sha256] = caller
        return caller

    def forget(self) -> None:
        """Empty the cache. Call this after a key is revoked or another process writes to the store."""
        self._callers.clear()

    def throttle(self, secret: str, address: str) -> None:
        """Count a failed authentication attempt, and raise `RateLimited` if there were too many."""
        now = self._now_us()
        prefix = digest(secret[:_PREFIX_CHARS])
        for name in (f"address {address}", f"prefix {prefix}"):
            seconds = self._failures.take(name, now)
            if seconds is not None:
                raise RateLimited("too many requests with invalid API keys", retry_after_seconds=seconds)


def bearer_token(headers: Headers) -> str:
    """Return the bearer token from the `Authorization` header, or raise `Unauthorized`."""
    if headers.is_twice(b"authorization"):
        raise Unauthorized("the Authorization header was sent twice")
    scheme, _, secret = (headers.single(b"authorization") or b"").partition(b" ")
    if scheme.lower() != b"bearer" or not secret:
        raise Unauthorized("missing API key; send the header Authorization: Bearer KEY")
    return secret.strip().decode("latin-1")


class Edge:
    """Checks that a request came through the edge proxy (a reverse proxy), and finds the client's address.

    The proxy adds a shared secret to each request. If no secret is configured, no proxy is trusted.
    """

    def __init__(self, secret: str | None) -> None:
        self._secret = secret.encode() if secret else None

    def check(self, request: Request) -> None:
        """Raise `Forbidden` if a secret is configured and the request does not carry it."""
        if self._secret is None:
            return
        presented = request.headers.single(b"x-edge-auth") or b""
        if not hmac.compare_digest(presented, self._secret):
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
