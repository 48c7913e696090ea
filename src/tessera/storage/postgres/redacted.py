"""Formats a database URL for display."""

from __future__ import annotations

from urllib.parse import unquote, urlsplit


def shown(url: str) -> str:
    """Return a libpq URL without its passwords."""
    parts = urlsplit(url)
    user, _, hosts = parts.netloc.rpartition("@")
    user = user.partition(":")[0]
    named = [
        one for one in parts.query.split("&") if one and "password" not in unquote(one.partition("=")[0])
    ]
    query = "?" * bool(named) + "&".join(named)
    return f"{parts.scheme}://{user}{'@' * bool(user)}{hosts}{parts.path}{query}"
