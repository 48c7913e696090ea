"""A client for a forge's REST API: pagination, conditional requests, redirects and errors.

The host in a pagination link is ignored, so that a link cannot send the API token to another server.
"""

from __future__ import annotations

import itertools
import re
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from typing import Any, Final, TypeVar
from urllib.parse import parse_qsl

import httpx
import msgspec

from tessera.core.runtime import Runtime
from tessera.core.sized_cache import SizedCache
from tessera.repository.forge_address import Address
from tessera.repository.forges.documents import Item
from tessera.repository.forges.model import ForgeError, ForgeNotFound, ForgeUnavailable
from tessera.repository.forges.rate_limits import RateLimits
from tessera.repository.forges.tokens import Token
from tessera.repository.forges.transport import Transport

T = TypeVar("T")
ItemT = TypeVar("ItemT", bound=Item)
Query = Mapping[str, str | int]

PAGE_ITEMS: Final = 100  # GitHub's maximum. Gitea returns fewer: 50 by default
CACHE_BYTES_MAX: Final = 64 * 2**20
PAGES_MAX: Final = 2_000
REDIRECTS_MAX: Final = 5
MESSAGE_CHARS_MAX: Final = 500
GITHUB_VERSION: Final = "2022-11-28"  # the next one, 2026-03-10, removes `merge_commit_sha`
_VERSION_HEADER: Final = "x-github-api-version"
_NEXT_LINK: Final = re.compile(r'<[^>?]*\?([^>]*)>\s*;\s*rel="?next\b')


@dataclass(frozen=True)
class Page:
    """A successful API response, with its ETag and pagination details."""

    body: bytes
    etag: str = ""
    next_query: str | None = None  # of the next page's URL
    total: int | None = None  # the number of items on all pages


class Rejected(ForgeError):
    """The forge has refused a request, which therefore had no effect."""

    def __init__(self, message: str, status: int, reason: str) -> None:
        super().__init__(message)
        self.status = status
        self.reason = reason  # in the forge's words


class Missing(ForgeNotFound):
    """A resource does not exist, or is hidden from the token."""

    def __init__(self, message: str, reason: str) -> None:
        super().__init__(message)
        self.reason = reason  # in the forge's words


class Client:
    """Sends requests to a forge's API. The token is never sent to another origin. Thread-safe."""

    def __init__(self, address: Address, token: Token, runtime: Runtime) -> None:
        self._address = address
        self.token = token
        self.is_version_rejected = False  # then the server chooses the version of its API
        self._transport = Transport()
        # Responses with an ETag, by URL. GitHub does not count `304 Not Modified` against the rate limit.
        self._cache = SizedCache[Page](CACHE_BYTES_MAX)
        self._limits = RateLimits(address.host, runtime, write_seconds=1 if address.is_github else 0)

    def get(self, path: str, shape: type[T]) -> T:
        """Send a GET request to `path`, and decode the JSON response as `shape`."""
        return self._decode(path, self._page(self._url(path)).body, shape)

    def headers(self, path: str) -> Mapping[str, str]:
        """Send a GET request to `path`, and return the headers of the response."""
        with self._open("GET", self._url(path)) as response:
            return response.headers

    def items(
        self, path: str, shape: type[ItemT], query: Query | None = None, *, key: str | None = None
    ) -> Iterator[ItemT]:
        """Yield the items on all pages of a list endpoint, without duplicates.

        If each page is a JSON object, `key` names the field that holds the items.
        """
        first = {**(query or {}), "per_page" if self._address.is_github else "limit": PAGE_ITEMS}
        current: Query = first
        seen: set[int] = set()
        for number in range(1, PAGES_MAX + 1):
            url = self._url(path, current)
            page = self._page(url)
            raw_items = self._split(path, page.body, key)
            if len(raw_items) >= PAGE_ITEMS and page.next_query is None:
                self._cache.put(str(url), None)  # a next page could appear without changing this one's ETag
            count_before = len(seen)
            for raw in raw_items:
                item = self._decode(path, raw, shape)
                if item.id not in seen:
                    seen.add(item.id)
                    yield item
            if page.next_query is not None:  # only the query is used, so a link cannot lead to another host
                current = {**first, **dict(parse_qsl(page.next_query))}
            elif self._address.is_github or len(seen) in (count_before, page.total):
                return
            else:  # some of Gitea's lists have pages, but no links
                current = {**first, "page": number + 1}
        raise ForgeError(
            f"cannot list {path} on {self._address.host}: it has more than {PAGES_MAX} pages,"
            " which is the most that Tessera reads"
        )

    def write(self, method: str, path: str, body: object = None) -> bytes:
        """Send a write request, such as POST or PATCH, and return the response body."""
        with self._open(method, self._url(path), body=body) as response:
            return response.read()

    def create(self, path: str, body: object, shape: type[T]) -> T:
        """POST `body` to `path`, and return the created resource, decoded as `shape`."""
        return self._decode(path, self.write("POST", path, body), shape)

    @contextmanager
    def download(self, path: str) -> Iterator[Iterator[bytes]]:
        """Context manager that streams a file from the API in chunks.

        Redirects to another host, such as a storage service, are followed without the token.
        """
        with self._open("GET", self._url(path), may_leave=True) as response:
            yield response.iter_bytes()

    @contextmanager
    def download_public(self, path: str) -> Iterator[Iterator[bytes]]:
        """Context manager that streams a public text file from the forge's website in chunks.

        The request is unauthenticated, because API tokens do not work for web pages.
        """
        self._limits.admit("GET")
        with self._transport.stream("GET", httpx.URL(self._address.root + path), {}) as response:
            if response.is_server_error:
                raise self._error(f"GET {path}", response, "")
            if not (
                response.is_success and response.headers.get("content-type", "").startswith("text/plain")
            ):
                raise ForgeNotFound(f"{path} on {self._address.host} does not exist or is not public")
            yield response.iter_bytes()

    def close(self) -> None:
        """Close the connections."""
        self._transport.close()

    def _url(self, path: str, query: Query | None = None) -> httpx.URL:
        return httpx.URL(self._address.api + path, params=query)

    def _page(self, url: httpx.URL) -> Page:
        cached = self._cache.get(str(url))
        with self._open("GET", url, headers={"if-none-match": cached.etag} if cached else {}) as response:
            body = response.read()
            headers = response.headers
        if cached and response.status_code == 304:
            return cached
        link = _NEXT_LINK.search(headers.get("link", ""))
        total = headers.get("x-total-count", "")
        page = Page(
            body,
            headers.get("etag", ""),
            link[1] if link else None,
            int(total) if total.isdecimal() else None,
        )
        self._cache.put(str(url), page if page.etag else None, len(body))
        return page

    @contextmanager
    def _open(
        self,
        method: str,
        url: httpx.URL,
        *,
        headers: Mapping[str, str] | None = None,
        body: object = None,
        may_leave: bool = False,
    ) -> Iterator[httpx.Response]:
        """Context manager that sends a request and yields the successful response.

        Redirects, as for a renamed repository, are followed with the same HTTP method. A request that is
        refused for its token or its API version had no effect, so it is repeated. Raise `ForgeError` on
        failure.
        """
        api = self._url("")
        request = f"{method} {url.path}"
        is_write = method != "GET" and not url.path.endswith("/graphql")  # which gets only queries
        self._limits.admit(method if is_write else "GET")
        may_renew = True
        for redirects in itertools.count():
            is_api = (url.scheme, url.netloc) == (api.scheme, api.netloc)
            if redirects > REDIRECTS_MAX or not (
                is_api or (may_leave and url.scheme in (api.scheme, "https"))
            ):
                raise ForgeError(
                    f"{self._address.host} redirects {request} to {url.scheme}://{url.netloc.decode()}: if"
                    " the forge has moved, change `url` under [forge]"
                )
            token = self.token.value
            sent = {**self._api_headers(token), **(headers or {})} if is_api else {}
            with self._transport.stream(method, url, sent, body) as response:
                status = response.status_code
                reason = self._reason(response) if status >= 400 else ""
                if is_api:
                    self._limits.observe(status, response.headers, reason, is_write=is_write)
                if response.is_success or (status == 304 and headers):
                    yield response
                    return
                if status == 401 and is_api and may_renew and self.token.renew(token):
                    may_renew = False
                    continue
                if status in (400, 410) and _VERSION_HEADER in sent and "version" in reason.lower():
                    self.is_version_rejected = True
                    continue
                if not response.has_redirect_location:
                    raise self._error(request, response, reason)
            try:
                url = url.join(response.headers["location"])
            except (httpx.InvalidURL, ValueError):
                raise ForgeError(f"{self._address.host} redirects {request} to an invalid URL") from None

    def _api_headers(self, token: str) -> dict[str, str]:
        accept = "application/vnd.github+json" if self._address.is_github else "application/json"
        is_pinned = self._address.is_github and not self.is_version_rejected
        version = {_VERSION_HEADER: GITHUB_VERSION} if is_pinned else {}
        return {"authorization": f"Bearer {token}", "accept": accept, **version}

    def _reason(self, response: httpx.Response) -> str:
        """Return the message of an error response as a single line, with the API token redacted."""
        parts: list[Any] = []
        with suppress(ValueError, TypeError, msgspec.DecodeError):
            document = msgspec.json.decode(response.read(), type=dict[str, Any])
            parts = [document.get("message"), document.get("details")]
            errors = document.get("errors")
            parts += errors if isinstance(errors, list) else [errors]
        texts = (
            part.get("message") or part.get("code") if isinstance(part, dict) else part for part in parts
        )
        text = self.token.redact(": ".join(str(text) for text in texts if text))
        return " ".join("".join(c if c.isprintable() else " " for c in text).split())[:MESSAGE_CHARS_MAX]

    def _error(self, request: str, response: httpx.Response, reason: str) -> ForgeError:
        status = response.status_code
        token = f"the token from {self.token.source}"
        message = f"{self._address.host} returned {status} for {request}" + (f" ({reason})" if reason else "")
        if status >= 500 or status == 408:
            return ForgeUnavailable(f"{message}: try again later")
        if status in (404, 410):
            return Missing(
                f"{message}: check `url` under [forge], that the repository has this feature enabled, and"
                f" that {token} has access to it",
                reason,
            )
        if status == 401:
            message += f": {token} is invalid or has expired, so replace it"
        elif status == 403:
            message += f": {token} {_missing_access(response.headers)}"
        return Rejected(message, status, reason)

    def _split(self, path: str, body: bytes, key: str | None) -> list[bytes]:
        """Return the JSON of each item on a page. Gitea writes some empty lists as `null`."""
        if key is not None:
            body = bytes(self._decode(path, body, dict[str, msgspec.Raw]).get(key, b""))
        return (
            [] if body.strip() == b"null" else list(map(bytes, self._decode(path, body, list[msgspec.Raw])))
        )

    def _decode(self, path: str, body: bytes, shape: type[T]) -> T:
        try:
            return msgspec.json.decode(body, type=shape)
        except (ValueError, msgspec.DecodeError) as error:
            cause = self.token.redact(str(error))
        raise ForgeError(
            f"{self._address.host} sent an unexpected response for {path} ({cause}): check `kind` and `url`"
            " under [forge]"
        )


def _missing_access(headers: Mapping[str, str]) -> str:
    """Describe the access that the token lacks, based on the headers of a 403 response.

    Only GitHub sends such headers. For Gitea, the description is generic.
    """
    if "x-github-sso" in headers:
        return "must be authorized for the organization's single sign-on"
    if permissions := headers.get("x-accepted-github-permissions"):
        return f"needs the permission {permissions}"
    if scopes := headers.get("x-accepted-oauth-scopes"):
        return f"needs the scope {scopes}, and its account needs write access"
    return "lacks a scope, or its account lacks access to the repository"
