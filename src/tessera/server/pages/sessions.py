"""Web UI sessions.

A session stands in for an API key and is valid only for the web UI. Each session has its own secret and is
stored under the hash of that secret. Every operation still checks that the API key is valid. CSRF tokens are
derived from the secrets that the browser sends, so any process can check them.

A browser sends its cookies to every port of a host, such as that of an agent's development server. A
browser's session therefore needs a second secret, which is a prefix of its pages' paths.
"""

from __future__ import annotations

import hashlib
import hmac
import re
from contextlib import suppress
from typing import Final

from msgspec import Struct

from tessera.access import grants, sign_in
from tessera.access.api_keys import VIEW_SUFFIX, digest, grant_of
from tessera.access.grants import Caller
from tessera.access.rows import UiSessionRow
from tessera.core.errors import Unavailable
from tessera.core.limits import SECOND_US, SESSION_SECONDS
from tessera.core.runtime import Runtime
from tessera.storage.port import AsyncEngine

_PREFIX: Final = re.compile(r"/~[0-9a-f]{20}(?=/)")


class Session(Struct, frozen=True):
    """One sign-in to the web UI with an API key. `secret` is the value of its cookie."""

    caller: Caller
    key_sha256: str
    key_name: str | None
    secret: str
    prefix_sha256: str

    def has_prefix(self, prefix: str) -> bool:
        """Return True if `prefix` is this session's path prefix."""
        return tokens_equal(_prefix_hash(self.secret, prefix), self.prefix_sha256)


class Sessions:
    """Starts, finds and ends the store's sessions. Nothing is cached, so signing out applies everywhere.

    Operators need the web UI most while the store refuses writes. A change then applies only to this process.
    """

    def __init__(self, engine: AsyncEngine, runtime: Runtime) -> None:
        self._engine = engine
        self._runtime = runtime
        # By the cookie's hash: when the entry expires, and the session unless it has ended.
        self._unstored: dict[str, tuple[int, UiSessionRow | None]] = {}

    async def start(self, caller: Caller, prefix: str) -> str:
        """Start a session and return its secret, which is not stored."""
        secret = self._runtime.token()
        hashes = sign_in.SessionHashes(digest(secret), _prefix_hash(secret, prefix))
        try:
            await self._engine.submit(sign_in.start_session, caller, hashes)
        except Unavailable:
            row = await self._engine.read(sign_in.describe_session, caller, hashes)
            self._remember(hashes.cookie_sha256, row)
        return secret

    async def find(self, secrets: list[str]) -> list[Session]:
        """Return the unexpired sessions of these secrets."""
        if not secrets:
            return []
        by_hash = {digest(secret): secret for secret in secrets}
        now = self._runtime.now_us()
        self._unstored = {key: entry for key, entry in self._unstored.items() if entry[0] > now}
        rows = [row for key, (_, row) in self._unstored.items() if row and key in by_hash]
        stored = [key for key in by_hash if key not in self._unstored]
        rows += await self._engine.read(sign_in.find_sessions, stored)
        return [_session_of(row, by_hash[row.cookie_sha256]) for row in rows]

    async def end(self, *secrets: str | None) -> None:
        """End the sessions of these secrets, if they exist."""
        hashes = sorted({digest(secret) for secret in secrets if secret})
        if not hashes:
            return
        for cookie_sha256 in hashes:
            self._remember(cookie_sha256, None)
        with suppress(Unavailable):
            await self._engine.submit(sign_in.end_sessions, hashes)
            for cookie_sha256 in hashes:
                self._unstored.pop(cookie_sha256, None)

    def _remember(self, cookie_sha256: str, row: UiSessionRow | None) -> None:
        self._unstored[cookie_sha256] = self._runtime.now_us() + SESSION_SECONDS * SECOND_US, row

    def new_prefix(self) -> str:
        """Return a secret path prefix for a browser's session."""
        return f"/~{digest(self._runtime.token())[:20]}"


def form_token(secret: str, prefix: str = "") -> str:
    """Return the CSRF token for the secret in a session's or a signed-out visitor's cookie."""
    return _derived(secret, f"form {prefix}")


def _prefix_hash(secret: str, prefix: str) -> str:
    return _derived(secret, f"prefix {prefix}")


def _derived(secret: str, purpose: str) -> str:
    # The secret is the message, because HMAC replaces a long key with its hash, which the store has.
    return hmac.new(purpose.encode(), secret.encode(), hashlib.sha256).hexdigest()


def _session_of(row: UiSessionRow, secret: str) -> Session:
    caller = grants.caller_of(row.key_id, grant_of(row))
    return Session(caller, row.key_sha256.removesuffix(VIEW_SUFFIX), row.name, secret, row.prefix_sha256)


def split_prefix(path: str) -> tuple[str, str]:
    """Split a path into a session's prefix, which may be empty, and the page's own path."""
    found = _PREFIX.match(path)
    return (found[0], path[found.end() :]) if found else ("", path)


def tokens_equal(given: str, expected: str) -> bool:
    """Return True if two tokens are equal, comparing in constant time."""
    return hmac.compare_digest(given.encode(), expected.encode())
