"""Web UI sessions.

A session stands in for an API key and is valid only for the web UI. Each session has its own secret and is
stored under the hash of that secret. Every operation still checks that the API key is valid. Sessions are
held in memory, so a restart signs everyone out and backups never contain sessions.

A browser sends its cookies to every port of a host, such as that of an agent's development server. A
browser's session therefore needs a second secret, which is a prefix of its pages' paths.
"""

from __future__ import annotations

import hashlib
import hmac
import re
from typing import Final

from msgspec import Struct

from tessera.core.limits import SECOND_US, SESSION_SECONDS
from tessera.core.runtime import Runtime
from tessera.features.access.grants import Caller
from tessera.features.access.key_lookup import digest

SESSIONS_MAX: Final = 10_000
SESSIONS_PER_KEY_MAX: Final = 20  # beyond either limit, the oldest session is ended
_PREFIX: Final = re.compile(r"/~[0-9a-f]{20}(?=/)")
_FORM: Final = b"sign-in form"


class Session(Struct, frozen=True):
    """One sign-in to the web UI with an API key.

    `form_token` is the CSRF token. The session expires at `until_us` on the monotonic clock.
    """

    caller: Caller
    key_sha256: str
    form_token: str
    until_us: int
    key_name: str | None = None
    prefix: str = ""


class Sessions:
    """The in-memory session store."""

    def __init__(self, runtime: Runtime) -> None:
        self._runtime = runtime
        self._by_hash: dict[str, Session] = {}  # oldest first
        self._pepper = runtime.token().encode()

    def start(self, caller: Caller, key_sha256: str, key_name: str | None = None, prefix: str = "") -> str:
        """Start a session and return its secret, which is not stored."""
        self._drop_expired()
        same_key = [name for name, existing in self._by_hash.items() if existing.key_sha256 == key_sha256]
        for name in same_key[: max(0, len(same_key) + 1 - SESSIONS_PER_KEY_MAX)]:
            del self._by_hash[name]
        if len(self._by_hash) >= SESSIONS_MAX:
            del self._by_hash[next(iter(self._by_hash))]
        secret = self._runtime.token()
        until_us = self._runtime.elapsed_us() + SESSION_SECONDS * SECOND_US
        self._by_hash[digest(secret)] = Session(
            caller, key_sha256, self._runtime.token(), until_us, key_name, prefix
        )
        return secret

    def find(self, secret: str | None) -> Session | None:
        """Return the unexpired session for a secret, or None."""
        if not secret:
            return None
        session = self._by_hash.get(digest(secret))
        if session is None or session.until_us <= self._runtime.elapsed_us():
            return None
        return session

    def end(self, secret: str | None) -> None:
        """End a session if it exists."""
        self._by_hash.pop(digest(secret or ""), None)

    def new_prefix(self) -> str:
        """Return a secret path prefix for a browser's session."""
        return f"/~{digest(self._runtime.token())[:20]}"

    def guest_secret(self) -> str:
        """Return a new cookie value for a signed-out visitor, to protect the sign-in form from CSRF."""
        return self._runtime.token()

    def guest_token(self, secret: str) -> str:
        """Return the CSRF token for the sign-in form, derived from the `secret` in the visitor's cookie."""
        return hmac.new(self._pepper, _FORM + secret.encode(), hashlib.sha256).hexdigest()

    def _drop_expired(self) -> None:
        now_us = self._runtime.elapsed_us()
        for name in [name for name, existing in self._by_hash.items() if existing.until_us <= now_us]:
            del self._by_hash[name]


def split_prefix(path: str) -> tuple[str, str]:
    """Split a path into a session's prefix, which may be empty, and the page's own path."""
    found = _PREFIX.match(path)
    return (found[0], path[found.end() :]) if found else ("", path)


def tokens_equal(given: str, expected: str) -> bool:
    """Return True if two tokens are equal, comparing in constant time."""
    return hmac.compare_digest(given.encode(), expected.encode())
