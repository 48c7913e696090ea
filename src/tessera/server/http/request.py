"""The state of an HTTP request as it passes through the service."""

from __future__ import annotations

import re
from typing import Final
from urllib.parse import quote, unquote

from tessera.access.grants import Caller
from tessera.server.http.exchange import Exchange, Scope
from tessera.server.http.request_parsing import Headers

_PREFIX: Final = re.compile(rb"(/[\w~-][\w.~-]*)+")


class Request:
    """An HTTP request, with its route, operation and caller once they are known."""

    __slots__ = ("caller", "exchange", "headers", "id", "method", "path", "query", "root_path", "route",
                 "started_us", "verb")  # fmt: skip

    def __init__(self, scope: Scope, exchange: Exchange) -> None:
        self.method: str = scope["method"]
        # Both are percent-encoded: where the application is mounted, and the path below that.
        self.root_path = ""
        self.path: str = (scope.get("raw_path") or b"").decode("latin-1")
        if scope.get("root_path") or self.path != scope["path"]:
            self.root_path = quote(scope.get("root_path", "").rstrip("/"))
            self.path = _encoded(_path_below_mount(scope), scope.get("raw_path") or b"")
        self.query: bytes = scope["query_string"]
        self.headers = Headers((name.lower(), value) for name, value in scope["headers"])
        self.exchange = exchange
        self.id = ""
        self.started_us = 0
        self.route = "-"
        self.verb: str | None = None
        self.caller: Caller | None = None

    @property
    def base_path(self) -> str:
        """The path under which the client sees the service: its mount point, or what a proxy has stripped.

        Responses that contain it are never cached, so a forged `X-Forwarded-Prefix` affects only its sender.
        """
        if self.root_path:
            return self.root_path
        prefix = (self.headers.single(b"x-forwarded-prefix") or b"").rstrip(b"/")
        return prefix.decode() if _PREFIX.fullmatch(prefix) else ""


def _path_below_mount(scope: Scope) -> str:
    """Return the decoded path without the mount point.

    `root_path` can start with a part that a proxy has stripped from the path. Starlette reports that part as
    `app_root_path`.
    """
    path: str = scope["path"]
    root_path = scope.get("root_path", "").rstrip("/")
    for prefix in (root_path, root_path.removeprefix(scope.get("app_root_path", ""))):
        if f"{path}/".startswith(f"{prefix}/"):
            return path.removeprefix(prefix) or "/"
    return path


def _encoded(path: str, raw_path: bytes) -> str:
    """Return `path` as the client has encoded it, because `%2F` in a name differs from a slash."""
    raw = raw_path.decode("latin-1")
    mount_depth = unquote(raw).removesuffix(path).count("/")
    encoded = "/" + raw.split("/", mount_depth + 1)[-1]
    return encoded if unquote(encoded) == path else quote(path)  # middleware may have rewritten the path
