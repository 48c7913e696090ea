"""What all of GitHub's operations share: authentication, rate limits, pages and conditional requests."""

from __future__ import annotations

import base64
import hashlib
import math
import secrets
import threading
import time
from collections import Counter
from collections.abc import Callable
from email.utils import formatdate
from pathlib import Path
from typing import Any, NamedTuple

import httpx
import msgspec

from tests.forges.github import description
from tests.forges.github.repository import Refusal, Repository
from tests.forges.serving import Server
from tests.forges.team import ROLES, Json

API_PATH = "/api/v3"
HOURLY_LIMIT = 5000
_PAGED_FIELDS = ("check_runs", "statuses")


class Logged(NamedTuple):
    """An API request and its response's status. Only 304 is free of charge."""

    user: str
    method: str
    path: str
    status: int


class GitHub:
    """A server with one repository. `close` raises the first violation of the OpenAPI description."""

    def __init__(self, directory: Path, name: str) -> None:
        self.tokens = {role: f"ghp_{secrets.token_hex(18)}" for role in ROLES}
        self.clock: Callable[[], float] = time.time  # in seconds; replace it to simulate time
        self.page_size_max = 100
        self.hourly_limit = HOURLY_LIMIT
        self.requests: list[Logged] = []
        self.used: Counter[str] = Counter()  # of the current hour's limit, by account
        self.lock = threading.RLock()
        self._resets_at = 0
        self._blocked: tuple[float, int, bool] = (0, 403, True)
        self._api, self._downloads = Server(self._respond), Server(self._download)
        self.origin = self._api.origin
        self.repository = Repository(directory, self.origin, name, lambda: self.clock())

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
        user = next((role for role, token in self.tokens.items() if token == secret), "")
        with self.lock:
            if not request.url.path.startswith(API_PATH):
                return self.repository.serve_git(request, user)
            path = request.url.raw_path.decode().partition("?")[0].removeprefix(API_PATH)
            response = self._operate(request, path, user)
            self.requests.append(Logged(user, request.method, path, response.status_code))
            response.headers.update(self._limit_headers(user))
            return response

    def _operate(self, request: httpx.Request, path: str, user: str) -> httpx.Response:
        operation, in_path = description.find(request.method, path)
        arguments = operation.arguments(request, in_path)
        if "user-agent" not in request.headers:
            raise description.Violation("GitHub requires a User-Agent header")
        headers: dict[str, str] = {}
        try:
            self._admit(user, headers)
            self.used[user] += 1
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
            self._resets_at, self.used = math.ceil(now) + 3600, Counter()
        if not user:
            raise Refusal(401, "Bad credentials")
        until, status, retry_after = self._blocked
        if user == "bot" and now < until:
            if retry_after:
                headers["retry-after"] = str(math.ceil(until - now))
            raise Refusal(status, "You have exceeded a secondary rate limit.")
        if self.used[user] >= self.hourly_limit:
            raise Refusal(403, "API rate limit exceeded for user.")

    def _limit_headers(self, user: str) -> dict[str, str]:
        limit, used = self.hourly_limit, self.used[user]
        values = dict(limit=limit, remaining=max(limit - used, 0), used=used, reset=self._resets_at)
        headers = {f"x-ratelimit-{name}": str(value) for name, value in values.items()}
        return headers | {"x-ratelimit-resource": "core", "date": formatdate(self.clock(), usegmt=True)}

    def _page(self, url: httpx.URL, fields: Any, arguments: Json, headers: dict[str, str]) -> Any:
        if isinstance(fields, dict):
            lists = fields.keys() & _PAGED_FIELDS
            return fields | {key: self._page(url, fields[key], arguments, headers) for key in lists}
        size, page = min(arguments.get("per_page", 30), self.page_size_max), arguments.get("page", 1)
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
