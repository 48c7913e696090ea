"""Formats a database URL for display."""

from __future__ import annotations

import re
from urllib.parse import unquote

# Unlike other URL parsers, libpq allows `?`, `#` and brackets in a password.
# It allows no slash, but what follows the first colon is hidden unless it can be a port.
_CREDENTIALS = re.compile(r"://([^:/?\[]*):(?:[^/]*|(?!\d*[/?,]).*)@")
_PASSWORD_VALUE = re.compile(r"([?&]\w*password=)[^&]*")


def shown(url: str) -> str:
    """Return a libpq URL without its passwords."""
    url = _PASSWORD_VALUE.sub(r"\1", url)  # it may contain `@`
    address, _, query = _CREDENTIALS.sub(r"://\1@", url, count=1).replace("://@", "://").partition("?")
    kept_params = [
        pair for pair in query.split("&") if pair and "password" not in unquote(pair.partition("=")[0])
    ]
    return f"{address}?{'&'.join(kept_params)}" if kept_params else address
