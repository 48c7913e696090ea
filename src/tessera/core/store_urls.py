"""Parse store URLs, which name a local file, a PostgreSQL or Cloudflare D1 database, or a service."""

from __future__ import annotations

import os
import re

from tessera.core.errors import InvalidRequest
from tessera.core.text_decoding import setting

DEFAULT_STORE = "tessera.db"
TASK_SCHEME = "task://"  # followed by the socket on which a worker serves one task
Where = str | os.PathLike[str]  # a path or a URL
_HOST_AND_PORT = re.compile(r"[\w.-]+:\d{1,5}/?$")


def is_service(url: str) -> bool:
    """Return True if the store URL points to a Tessera service over HTTP."""
    return url.startswith(("http://", "https://"))


def is_database(url: str) -> bool:
    """Return True if the store URL points to a PostgreSQL database."""
    return bool(re.match(r"postgres(ql)?(\+\w+)?://", url))


def is_d1(url: str) -> bool:
    """Return True if the store URL points to a Cloudflare D1 database."""
    return url.startswith("d1://")


def resolve_store_url(given: Where | None) -> str:
    """Return the given path or URL, falling back to TESSERA_STORE and then to `./tessera.db`.

    Raises `InvalidRequest` if the argument is not a string, a path or None.
    """
    if given is not None and not isinstance(given, str | os.PathLike):
        raise InvalidRequest(f"the store must be a path or a URL, not {type(given).__name__}")
    return (given and os.fspath(given)) or setting(os.environ.get("TESSERA_STORE", "")) or DEFAULT_STORE


def default_store_path(path: str) -> str:
    """Locate the default store file, whose relative path is `path`.

    Look in the current directory first. Inside a git repository that has a `swarm.toml`, look next in the
    repository's root, and then in `.git/tessera`.

    `tessera up` keeps its store in `.git/tessera` and links to it from the root. The last lookup finds the
    store even if `git clean` has deleted that link.
    """
    here = directory = os.getcwd()
    while not os.path.exists(path) and directory != os.path.dirname(directory):
        if all(os.path.exists(os.path.join(directory, name)) for name in ("swarm.toml", ".git")):
            usual, real = (os.path.join(directory, parent, path) for parent in ("", ".git/tessera"))
            if not os.path.lexists(usual) and os.path.exists(real):
                return os.path.normpath(real)
            return path if directory == here else os.path.normpath(usual)
        directory = os.path.dirname(directory)
    return path


def file_of(url: Where | None) -> str:
    """Return the path of a SQLite store. Raises `InvalidRequest` for any other type of store."""
    if is_service(resolve_store_url(url)):
        raise InvalidRequest(
            "this operation needs the store's file, but --store or TESSERA_STORE is a service URL: "
            "run it on the service's machine with --store PATH"
        )
    if is_database(resolve_store_url(url)):
        raise InvalidRequest(
            "this operation needs a SQLite store, but the store is on PostgreSQL. For backups, use pg_dump "
            "and pg_restore. After restoring, run `tessera new-epoch` on the restored store to invalidate "
            "its old leases"
        )
    if resolve_store_url(url).startswith(TASK_SCHEME):
        raise InvalidRequest(
            "this operation needs the store's file, which an agent in a sandbox cannot open: "
            "ask the user to run it outside the sandbox"
        )
    if is_d1(resolve_store_url(url)):
        raise InvalidRequest("this operation needs a SQLite file, but the store is on Cloudflare D1")
    return path_of(resolve_store_url(url))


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
