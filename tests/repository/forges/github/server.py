"""What all of GitHub's operations share: authentication, rate limits, pages and conditional requests."""

from __future__ import annotations

import base64
import hashlib
import math
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from email.utils import formatdate
from pathlib import Path
from typing import Any, NamedTuple

import httpx
import msgspec

from tests.repository.forges.github import description
from tests.repository.forges.github.access import GuardedRepository
from tests.repository.forges.github.state import Refusal
from tests.repository.forges.github.tokens import ACTIONS_LOGIN, Kind, Token
from tests.repository.forges.serving import Server
from tests.repository.forges.team import ROLES, Json

API_PATH = "/api/v3"
HOURLY_LIMIT = 5000
ACTIONS_HOURLY_LIMIT = 1000
# Seconds -> requests that create content. Source: "Rate limits for the REST API" on docs.github.com.
CONTENT_LIMITS = {60: 80, 3_600: 500}
_PAGED_FIELDS = ("check_runs", "statuses", "workflow_runs", "jobs")


class Logged(NamedTuple):
    """An API request and its response's status. Only 304 is free of charge."""

    user: str
    method: str
    path: str
    status: int


class GitHub:
    """A server with one repository. `close` raises the first violation of the OpenAPI description."""

    def __init__(self, directory: Path, name: str) -> None:
        self.clock: Callable[[], float] = time.time  # in seconds; replace it to simulate time
        self._issued: dict[str, Token] = {}
        self.tokens = {role: self.issue_token("classic", by=role) for role in ROLES}
        self.api_versions = ["2022-11-28", "2026-03-10"]  # only the first is modelled
        self.page_size_max = 100
        self.hourly_limit = HOURLY_LIMIT
        self.requests: list[Logged] = []
        self.used: Counter[str] = Counter()  # of the current hour's limit, by account
        self.lock = threading.RLock()
        self._resets_at = 0
        self._created_at: list[float] = []
        self._blocked: tuple[float, int, bool] = (0, 403, True)
        self._api = Server(self._respond)
        self._downloads = Server(self._download)
        self.origin = self._api.origin
        self.repository = GuardedRepository(directory, self.origin, name, lambda: self.clock())

    def issue_token(self, kind: Kind, permissions: Iterable[str] | None = None, *, by: str = "bot") -> str:
        """Return a new token with scopes such as `repo`, or permissions such as `issues=write`.

        By default, it has what Tessera needs. `by` is the owner of a personal token.
        """
        token = Token.issue(kind, permissions, by, self.clock())
        self._issued[token.secret] = token
        if token.is_installation:
            self.repository.permissions[token.login] = "write"
        return token.secret

    @contextmanager
    def revoked(self, secret: str) -> Iterator[None]:
        """Reject a token inside the block."""
        token = self._issued.pop(secret)
        yield
        self._issued[secret] = token

    def limit_secondary(self, seconds: float, *, status: int = 403, retry_after: bool = True) -> None:
        """Refuse the requests of `bot` for a while, as if it had exceeded a secondary rate limit."""
        self._blocked = (self.clock() + seconds, status, retry_after)

    def close(self) -> None:
        """Stop the server."""
        try:
            self._api.close()
        finally:
            self._downloads.close()

    def _respond(self, request: httpx.Request) -> httpx.Response:
        scheme, _, secret = request.headers.get("authorization", "").partition(" ")
        if scheme.lower() == "basic":
            secret = base64.b64decode(secret).decode().partition(":")[2]
        token = self._issued.get(secret)
        token = token if token and self.clock() < token.expires_at else None
        user = token.login if token else ""
        with self.lock:
            if not request.url.path.startswith(API_PATH):
                if token:
                    return self.repository.serve_git_with(request, token)
                return self.repository.serve_git(request, user)
            path = request.url.raw_path.decode().partition("?")[0].removeprefix(API_PATH)
            response = self._operate(request, path, token)
            self.requests.append(Logged(user, request.method, path, response.status_code))
            response.headers.update(self._limit_headers(user))
            if token and token.kind == "classic":
                response.headers["x-oauth-scopes"] = ", ".join(sorted(token.permissions))
            return response

    def _operate(self, request: httpx.Request, path: str, token: Token | None) -> httpx.Response:
        user = token.login if token else ""
        operation, in_path = description.find(request.method, path)
        arguments = operation.arguments(request, in_path)
        if "user-agent" not in request.headers:
            raise description.Violation("GitHub requires a User-Agent header")
        if (version := request.headers.get("x-github-api-version")) not in (None, *self.api_versions):
            reason = f'The version in the "X-GitHub-API-Version" header, "{version}", is not supported.'
            return httpx.Response(400, json={"message": "Bad Request", "errors": reason})
        headers: dict[str, str] = {}
        try:
            self._admit(user, headers)
            if user == "bot" and request.method == "POST":
                self._admit_content()
            self.used[user] += 1
            if token and (accepted := token.lacks(operation, request.method)) is not None:
                headers |= accepted
                raise Refusal(403, token.denial)
            status, fields = self.repository.perform(operation.id, user, arguments)
        except Refusal as refusal:
            status, fields = refusal.status, refusal.fields
        if status == 302:
            headers["location"], fields = f"{self._downloads.origin}/{fields}?signature=1", None
        if status == 200 and request.method == "GET":
            fields = self._page(request.url, fields, arguments, headers)
            headers["etag"] = f'W/"{hashlib.sha256(msgspec.json.encode([user, fields])).hexdigest()}"'
            if request.headers.get("if-none-match") == headers["etag"]:
                self.used[user] -= 1
                return httpx.Response(304, headers={"etag": headers["etag"]})
        return httpx.Response(status, headers=headers, json=operation.document(status, fields))

    def _admit(self, user: str, headers: dict[str, str]) -> None:
        now = self.clock()
        if now >= self._resets_at:
            self._resets_at = math.ceil(now) + 3600
            self.used = Counter()
        if not user:
            raise Refusal(401, "Bad credentials")
        until, status, retry_after = self._blocked
        if user == "bot" and now < until:
            if retry_after:
                headers["retry-after"] = str(math.ceil(until - now))
            raise Refusal(status, "You have exceeded a secondary rate limit.")
        if self.used[user] >= self._limit(user):
            raise Refusal(403, "API rate limit exceeded for user.")

    def _admit_content(self) -> None:
        if self.clock is time.time:
            return  # the client may be skipping its pauses on a clock that this server does not share
        now = self.clock()
        for seconds, limit in CONTENT_LIMITS.items():
            if len(self._created_at) >= limit and now - self._created_at[-limit] < seconds:
                raise Refusal(403, "You have exceeded a secondary rate limit.")
        self._created_at.append(now)

    def _limit(self, user: str) -> int:
        return ACTIONS_HOURLY_LIMIT if user == ACTIONS_LOGIN else self.hourly_limit

    def _limit_headers(self, user: str) -> dict[str, str]:
        limit = self._limit(user)
        used = self.used[user]
        values = dict(limit=limit, remaining=max(limit - used, 0), used=used, reset=self._resets_at)
        headers = {f"x-ratelimit-{name}": str(value) for name, value in values.items()}
        return headers | {"x-ratelimit-resource": "core", "date": formatdate(self.clock(), usegmt=True)}

    def _page(self, url: httpx.URL, fields: Any, arguments: Json, headers: dict[str, str]) -> Any:
        if isinstance(fields, dict):
            lists = fields.keys() & _PAGED_FIELDS
            return fields | {key: self._page(url, fields[key], arguments, headers) for key in lists}
        size = min(arguments.get("per_page", 30), self.page_size_max)
        page = arguments.get("page", 1)
        last = math.ceil(len(fields) / size)
        pages = (dict(prev=page - 1, first=1) if page > 1 else {}) | (
            dict(next=page + 1, last=last) if page < last else {}
        )
        if links := [f'<{url.copy_set_param("page", n)}>; rel="{name}"' for name, n in pages.items()]:
            headers["link"] = ", ".join(links)
        return fields[(page - 1) * size : page * size]

    def _download(self, request: httpx.Request) -> httpx.Response:
        """Serve a job's log. GitHub keeps logs with another company, which must not receive the token."""
        if "authorization" in request.headers:
            raise description.Violation("credentials were sent to the host of a redirect")
        return httpx.Response(200, text=self.repository.logs[int(request.url.path[1:])])
