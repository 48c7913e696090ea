"""Serve the web UI under a path: its mount point, or what a reverse proxy has stripped.

Pages are rendered with paths from the root, which get the prefix here. Templates escape quotes in all data,
so only real attributes match.
"""

from __future__ import annotations

import gzip
import re
from typing import Final

from tessera.server.http.request import Request
from tessera.server.http.responses import Response

_LINK: Final = re.compile(rb'\s(?:href|src|action)="(?=/(?!/))')


def _with_base_path(request: Request, response: Response, session_prefix: str) -> Response:
    """Return `response` with the request's base path and `session_prefix` in its links and its redirect."""
    prefix = (request.base_path + session_prefix).encode()
    known = dict(response.headers)
    body = response.body
    if not prefix or b"content-disposition" in known:  # a download has no links, and may be streamed
        return response
    if known.get(b"content-type", b"").startswith(b"text/html"):
        is_gzipped = b"content-encoding" in known
        body = _LINK.sub(lambda link: link[0] + prefix, gzip.decompress(body) if is_gzipped else body)
        body = gzip.compress(body, 1) if is_gzipped else body
    headers = [(name, prefix + value if name == b"location" else value) for name, value in response.headers]
    return Response(response.status, headers, body, response.code)
