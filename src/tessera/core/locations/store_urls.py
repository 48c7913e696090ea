"""Parse store URLs, which name a local file, a PostgreSQL or Cloudflare D1 database, or a service."""

from __future__ import annotations

import os
import re

from tessera.core.errors import InvalidRequest
from tessera.core.locations.store_paths import DEFAULT_STORE, path_of
from tessera.core.text.text_decoding import setting

TASK_SCHEME = "task://"  # followed by the socket on which a worker serves one task
Where = str | os.PathLike[str]  # a path or a URL


def is_service(url: str) -> bool:
    """Return True if the store URL points to a Tessera service over HTTP."""
    return url.startswith(("http://", "https://"))


def is_database(url: str) -> bool:
    """Return True if the store URL points to a PostgreSQL database."""
    return bool(re.match(r"postgres(ql)?(\+\w+)?://", url))


def is_d1(url: str) -> bool:
    """Return True if the store URL points to a Cloudflare D1 database."""
    return url.startswith("d1://")


def is_file(url: str) -> bool:
    """Return True if the store URL names no service or database. A URL of an unknown scheme counts too."""
    return not (is_service(url) or is_database(url) or is_d1(url) or url.startswith(TASK_SCHEME))


def resolve_store_url(given: Where | None) -> str:
    """Return the given path or URL, falling back to TESSERA_STORE and then to the default store.

    The default is `./tessera.db`, unless that is missing and the git repository has recorded a store.

    Raises `InvalidRequest` if the argument is not a string, a path or None.
    """
    if given is not None and not isinstance(given, str | os.PathLike):
        raise InvalidRequest(f"the store must be a path or a URL, not {type(given).__name__}")
    named = (given and os.fspath(given)) or setting(os.environ.get("TESSERA_STORE", ""))
    if named:
        return named
    from tessera.core.locations import repository_store  # imported lazily: a named store does not need it

    return repository_store.store_of_current_repository() or DEFAULT_STORE


def default_store_path(path: str) -> str:
    """Return the path or URL of a command's default store. `path` is the relative path of `tessera.db`.

    Unlike the library, commands also find a team's store in a repository that has recorded none.
    """
    from tessera.core.locations import repository_store

    return repository_store.store_of_current_repository() or repository_store.find_team_store(path)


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
