"""Formats a database URL for display."""

from __future__ import annotations

from urllib.parse import unquote, urlsplit


def shown(url: str) -> str:
    """Return a libpq URL without its passwords."""
    parts = urlsplit(url)
    user, _, hosts = parts.netloc.rpartition("@")
    user = user.partition(":")[0]
    named = [
        pair for pair in parts.query.split("&") if pair and "password" not in unquote(pair.partition("=")[0])
    ]
    query = "?" * bool(named) + "&".join(named)
    return f"{parts.scheme}://{user}{'@' * bool(user)}{hosts}{parts.path}{query}"
