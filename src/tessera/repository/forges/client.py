"""An HTTP client for the REST API of a forge (GitHub or Gitea): pages, caching, rate limits and errors.

The host in a pagination link is ignored, so that a link cannot send the API token to another server.
"""

from __future__ import annotations

import itertools
import math
import re
import threading
from collections.abc import Iterator, Mapping
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass
from email.utils import mktime_tz, parsedate_tz
from typing import Any, Final, TypeVar
from urllib.parse import parse_qsl

import httpx
import msgspec

from tessera.core.errors import InvalidRequest
from tessera.core.limits import SECOND_US
from tessera.core.proxies import proxy_for
from tessera.core.runtime import Runtime
from tessera.core.sized_cache import SizedCache
from tessera.repository.forges.address import Address
from tessera.repository.forges.documents import Item
from tessera.repository.forges.model import ForgeError, ForgeNotFound, ForgeUnavailable
from tessera.repository.forges.tokens import Token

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
FIRST_WAIT_SECONDS: Final = 60.0  # if the forge names no time; doubles with each refusal in a row
WAIT_SECONDS_MAX: Final = 3_660.0  # the longest limit applies per hour
WRITE_BURST: Final = 15  # with one write per second after that, this stays below GitHub's 80 per minute
# At most 340 in any hour. GitHub allows 500, which include what the account does in a browser.
CONTENT_BURST: Final = 100
CONTENT_SECONDS: Final = 15
CONNECT_SECONDS: Final = 10.0
READ_SECONDS: Final = 60.0  # Gitea merges a pull request before it responds
_NOT_TLS: Final = ("WRONG_VERSION_NUMBER", "record layer failure")  # depends on the version of OpenSSL
_HEADERS: Final = {"user-agent": "tessera", "accept-encoding": "gzip"}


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
                return  # there is no next link on GitHub, or the page added nothing, or the list is complete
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
        is_write = method != "GET" and not url.path.endswith("/graphql")  # GraphQL counts as reading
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


class RateLimits:
    """Tracks when the next request may be sent. Thread-safe.

    GitHub may ban a client that continues while it is rate limited.
    """

    def __init__(self, host: str, runtime: Runtime, write_seconds: float) -> None:
        self._host = host
        self._runtime = runtime
        self._write_seconds = write_seconds
        self._lock = threading.Lock()
        self._limited_until = -math.inf
        self._writes_until = -math.inf  # when the writes so far would end if they were evenly spaced
        self._content_until = -math.inf  # when the budget for creating content is full again
        self._refusals = {False: 0, True: 0}  # of reads and of writes, which have separate secondary limits

    def admit(self, method: str) -> None:
        """Wait until a request may be sent. Writes are paced, and reads never wait.

        Raise `ForgeUnavailable` while the forge is rate limiting this client, and for a request that creates
        or edits content if the hourly budget for those is used up.
        """
        self._raise_if_limited()
        if method == "GET" or not self._write_seconds:
            return
        with self._lock:
            now = self._now()
            if method in ("POST", "PATCH"):
                self._spend_content_budget(now)
            self._writes_until = max(self._writes_until, now) + self._write_seconds
            delay = self._writes_until - now - WRITE_BURST * self._write_seconds
        if delay > 0:
            self._runtime.sleep(delay)
            self._raise_if_limited()

    def observe(self, status: int, headers: Mapping[str, str], message: str, *, is_write: bool) -> None:
        """Update the rate limit state from a response's status, headers and error message.

        Raise `ForgeUnavailable` if the request was rate limited.
        """
        is_exhausted = headers.get("x-ratelimit-remaining") == "0"
        has_delay = "retry-after" in headers
        is_refused = (
            status == 429
            or (status == 503 and has_delay)
            or (status == 403 and (is_exhausted or has_delay or "rate limit" in message.lower()))
        )
        # The forge's clock may differ from ours.
        now = _timestamp(headers.get("date", "")) or self._runtime.now_us() / SECOND_US
        waits = []
        if is_exhausted and (reset := _number(headers.get("x-ratelimit-reset", ""))):
            waits.append(reset - now + 1)
        if is_refused and has_delay:
            date = _timestamp(headers["retry-after"])
            waits.append(date - now if date else _number(headers["retry-after"]))
        with self._lock:
            refusals = self._refusals[is_write]
            self._refusals[is_write] = min(refusals + 1, 12) if is_refused else 0
            if is_refused:
                waits.append((1 if any(waits) else FIRST_WAIT_SECONDS) * 2**refusals)
            if waits:
                until = self._now() + min(max(waits), WAIT_SECONDS_MAX)
                self._limited_until = max(self._limited_until, until)
        if is_refused:
            raise self._error()

    def _spend_content_budget(self, now: float) -> None:
        until = max(self._content_until, now) + CONTENT_SECONDS
        seconds = math.ceil(until - now - CONTENT_BURST * CONTENT_SECONDS)
        if seconds > 0:
            raise ForgeUnavailable(
                f"the hourly budget for comments and pull requests on {self._host} is used up: waiting"
                f" {seconds} s, to stay below its rate limit",
                seconds,
            )
        self._content_until = until

    def _now(self) -> float:
        return self._runtime.elapsed_us() / SECOND_US

    def _raise_if_limited(self) -> None:
        if self._now() < self._limited_until:
            raise self._error()

    def _error(self) -> ForgeUnavailable:
        seconds = max(1, math.ceil(self._limited_until - self._now()))
        return ForgeUnavailable(f"{self._host} has applied a rate limit: waiting until it ends", seconds)


def _number(text: str) -> int:
    return int(text) if text.isdecimal() and len(text) < 20 else 0


def _timestamp(http_date: str) -> int | None:
    try:
        date = parsedate_tz(http_date)
        return mktime_tz(date) if date else None
    except (ValueError, OverflowError):
        return None


class Transport:
    """Sends single HTTP requests through the user's proxy, with the user's CA certificates. Thread-safe.

    It uses httpx's transports directly because `httpx.Client` logs every URL, and the download URL of a CI
    job's output can contain a secret signature.
    """

    def __init__(self, read_seconds: float = READ_SECONDS) -> None:
        self._timeout = httpx.Timeout(read_seconds, connect=min(read_seconds, CONNECT_SECONDS)).as_dict()
        self._pools: dict[tuple[bool, str | None], httpx.HTTPTransport] = {}
        self._lock = threading.Lock()

    @contextmanager
    def stream(
        self, method: str, url: httpx.URL, headers: Mapping[str, str], body: object = None
    ) -> Iterator[httpx.Response]:
        """Context manager that sends a request and yields the response with its body unread.

        `body` is sent as JSON. Redirects are not followed.
        """
        request = httpx.Request(
            method, url, headers={**_HEADERS, **headers}, json=body, extensions={"timeout": self._timeout}
        )
        try:
            with closing(self._pool(url).handle_request(request)) as response:
                response.request = request
                yield response
            return
        except (httpx.HTTPError, UnicodeError) as error:  # its message may quote a header
            is_untrusted = "CERTIFICATE_VERIFY_FAILED" in str(error)
            cause = type(error).__name__
            is_plain = any(sign in str(error) for sign in _NOT_TLS)
        address = url.netloc.decode()
        if is_plain:
            raise ForgeError(
                f"{address} does not use TLS: if the forge serves plain HTTP, use http:// in `url` under"
                " [forge]. Otherwise, check the port and any proxy"
            )
        if is_untrusted:
            raise ForgeError(
                f"the certificate of {url.host} is not trusted: set SSL_CERT_FILE to a CA certificate that"
                " signed it"
            )
        raise ForgeUnavailable(f"{address} did not respond ({cause}): check the network and any proxy")

    def close(self) -> None:
        """Close the connections."""
        with self._lock:
            while self._pools:
                self._pools.popitem()[1].close()

    def _pool(self, url: httpx.URL) -> httpx.HTTPTransport:
        try:
            is_tls = url.scheme == "https"
            proxy = proxy_for(str(url))
            key = is_tls, proxy
            with self._lock:
                if key not in self._pools:
                    self._pools[key] = httpx.HTTPTransport(verify=is_tls, proxy=proxy)
                return self._pools[key]
        except InvalidRequest as error:
            raise ForgeError(error.detail) from None
        except OSError as error:
            raise ForgeError(f"cannot load CA certificates ({error.strerror}): check SSL_CERT_FILE") from None
