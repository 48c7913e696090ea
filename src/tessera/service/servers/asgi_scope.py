"""Convert the scope of an ASGI request to the service's `Request`."""

from __future__ import annotations

import re
from urllib.parse import quote, unquote

from tessera.core.names import API_KEY_PATTERN
from tessera.service.http.exchange import Exchange
from tessera.service.http.request import Request
from tessera.service.http.request_parsing import Headers
from tessera.service.servers.asgi_exchange import Scope


def request_of(scope: Scope, exchange: Exchange) -> Request:
    """Return the request that `scope` describes."""
    path = _encoded(_path_below_mount(scope), scope.get("raw_path") or b"")
    root_path = quote(scope.get("root_path", "").rstrip("/"))
    headers = Headers((name.lower(), value) for name, value in scope["headers"])
    return Request(scope["method"], path, scope["query_string"], headers, exchange, root_path)


def redact_url(scope: Scope) -> None:
    """Remove any API key from the URL in `scope`, from which the server will write its access log."""
    scope["path"] = re.sub(API_KEY_PATTERN, "REDACTED", scope["path"])
    for name in ("raw_path", "query_string"):
        if scope.get(name):
            scope[name] = re.sub(API_KEY_PATTERN.encode(), b"REDACTED", scope[name])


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
