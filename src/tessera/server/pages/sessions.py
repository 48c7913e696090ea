"""Web UI sessions and their cookies.

A session stands in for an API key and is valid only for the web UI. Each session has its own secret and is
stored under the hash of that secret. Every operation still checks that the API key is valid. CSRF tokens are
derived from the secrets that the browser sends, so any process can check them.

A browser sends its cookies to every port of a host, such as that of an agent's development server. A
browser's session therefore needs a second secret, which is a prefix of its pages' paths.
"""

from __future__ import annotations

import base64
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
from tessera.server.http.request import Request
from tessera.storage.port import AsyncEngine

_PREFIX: Final = re.compile(r"/~[0-9a-f]{20}(?=/)")
_COOKIES_MAX: Final = 50
_SIGNED_COOKIE_SECONDS: Final = 30  # enough to follow a redirect
_COOKIE_VALUE: Final = re.compile(r"[A-Za-z0-9_-]{20,1200}")
_LOOPBACK_HOST: Final = re.compile(rb"((.+\.)?localhost\.?|127\.[\d.]+|\[::1\])(:\d+)?", re.IGNORECASE)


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
        return [cookies[key] for key in keys[:_COOKIES_MAX]]

    def _valid(self) -> dict[str, str]:
        header = (self._request.headers.single(b"cookie") or b"").decode("latin-1")
        cookies: dict[str, str] = {}
        for part in header.split(";"):
            key, _, value = map(str.strip, part.partition("="))
            cookies[key] = "" if key in cookies else value  # a repeated cookie is invalid
        return {key: value for key, value in cookies.items() if _COOKIE_VALUE.fullmatch(value)}

    def header(self, name: str, value: str, seconds: int) -> tuple[bytes, bytes]:
        """Return a header that sets an HttpOnly, SameSite=Strict cookie. Zero `seconds` deletes it."""
        text = f"{self._prefix}{name}={value}; Path=/; Max-Age={seconds}; HttpOnly; SameSite=Strict"
        return b"set-cookie", (text + "; Secure" if self._is_secure else text).encode()

    def signed(self, name: str, text: str, secret: str, path: str) -> tuple[bytes, bytes]:
        """Return a header whose short-lived cookie passes `text` to a session's page at `path`."""
        encoded = base64.urlsafe_b64encode(text.encode(errors="replace")).decode().rstrip("=")
        signature = _derived(secret, f"{name} {path} {encoded}")
        return self.header(name, f"{encoded}_{signature}", _SIGNED_COOKIE_SECONDS)

    def verified(self, name: str, secret: str, path: str) -> str:
        """Return the text of a cookie that `signed` has set for this session and path, or an empty string."""
        for value in self.from_any_node(name):
            encoded, _, signature = value.rpartition("_")
            if tokens_equal(signature, _derived(secret, f"{name} {path} {encoded}")):
                return base64.urlsafe_b64decode(encoded + "==").decode()
        return ""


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
    match = _PREFIX.match(path)
    return (match[0], path[match.end() :]) if match else ("", path)


def tokens_equal(given: str, expected: str) -> bool:
    """Return True if two tokens are equal, comparing in constant time."""
    return hmac.compare_digest(given.encode(), expected.encode())


def _uses_https(request: Request) -> bool:
    """Return True if the connection, a proxy or the browser shows that the page's URL is an HTTPS one."""
    headers = request.headers
    forwarded_scheme = headers.single(b"x-forwarded-proto") or b""
    if request.exchange.endpoints.is_tls or forwarded_scheme.startswith(b"https"):
        return True
    # Browsers send Fetch Metadata only over HTTPS and to loopback addresses.
    is_loopback = _LOOPBACK_HOST.fullmatch(headers.single(b"host") or b"")
    return headers.single(b"sec-fetch-site") is not None and not is_loopback
