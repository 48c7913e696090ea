"""Turn the path or `sqlite:` URL of a SQLite store into the path of its file."""

from __future__ import annotations

import os
import re

from tessera.core.errors import InvalidRequest

DEFAULT_STORE = "tessera.db"
_HOST_AND_PORT = re.compile(r"[\w.-]+:\d{1,5}/?$")


def is_file(url: str) -> bool:
    """Return True if the store URL is a path or a `sqlite:` URL."""
    return "://" not in url or url.startswith("sqlite:")


def path_of(url: str) -> str:
    """Return the absolute path of a SQLite store, with symbolic links resolved.

    The path is absolute because the process may change its working directory later. Links are resolved
    because SQLite keeps its auxiliary files next to the real file. Raises `InvalidRequest` if the URL does
    not name a file.
    """
    path = _file_path(url)
    if path == ":memory:" or "\0" in path:
        raise InvalidRequest(
            "a SQLite store must be a file on disk, not :memory: or a path with a NUL character "
            "(in tests, use tessera.testing.temporary_store)"
        )
    return os.path.realpath(path)


def _file_path(url: str) -> str:
    scheme, separator, rest = url.partition("://")
    if not separator:
        if _HOST_AND_PORT.match(url) and not os.path.exists(url):
            raise InvalidRequest(
                f"{url} looks like a service address: use http://{url} (or ./{url} for a file)"
            )
        return url
    if scheme == "sqlite" and rest == "/":
        raise InvalidRequest("the store URL has no file path. Write it as in `sqlite:///tessera.db`")
    if scheme == "sqlite" and rest.startswith("/"):
        return rest[1:]
    raise InvalidRequest(
        f"unsupported store URL scheme {scheme}://: use a path, sqlite:///path, "
        "postgresql://host/database, d1://host/binding or http://host"
    )
