"""Serve the web UI under the path that a reverse proxy has stripped and reports in `X-Forwarded-Prefix`.

Pages are rendered with paths from the root, which get the prefix here. Templates escape quotes in all data,
so only real attributes match. Pages are never cached, so a forged header affects only its sender.
"""

from __future__ import annotations

import gzip
import re
from typing import Final

from tessera.service.request import Request
from tessera.service.responses import Response

_PREFIX: Final = re.compile(rb"(/[\w~-][\w.~-]*)+")
_LINK: Final = re.compile(rb'\s(?:href|src|action)="(?=/(?!/))')


def applied(request: Request, response: Response, session_prefix: str) -> Response:
    """Return `response` with the request's base path and `session_prefix` in its links and its redirect."""
    prefix = (request.headers.single(b"x-forwarded-prefix") or b"").rstrip(b"/")
    prefix = (prefix if _PREFIX.fullmatch(prefix) else b"") + session_prefix.encode()
    if not prefix:
        return response
    known, body = dict(response.headers), response.body
    if known.get(b"content-type", b"").startswith(b"text/html"):
        is_gzipped = b"content-encoding" in known
        body = _LINK.sub(lambda link: link[0] + prefix, gzip.decompress(body) if is_gzipped else body)
        body = gzip.compress(body, 1) if is_gzipped else body
    headers = [(name, prefix + value if name == b"location" else value) for name, value in response.headers]
    return Response(response.status, headers, body, response.code)
