"""Keep a team's default store in the git directory, where `git clean -fdx` cannot delete it.

`tessera.db` in the checkout is a symbolic link to the real file, so that all commands find the store in its
usual place. Auxiliary files such as SQLite's write-ahead log are created next to the real file.
"""

from __future__ import annotations

import os
import shlex
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

from tessera.core.errors import InvalidRequest
from tessera.core.locations import repository_store
from tessera.core.locations.store_paths import DEFAULT_STORE
from tessera.repository.git.checkout import Checkout


def find(checkout: Checkout, location: str) -> str:
    """Return `location`, or the store's real path if `location` is a deleted `tessera.db` link.

    `tessera.db` is normally a symbolic link to a file in the git directory, and `git clean` can delete the
    link. This function does not restore it.
    """
    link, file = _paths(checkout)
    is_link = "://" not in location and Path(location).parent.resolve() / Path(location).name == link
    return str(file) if is_link and not os.path.lexists(link) and file.exists() else location


def link_if_default(checkout: Checkout, location: str, say: Callable[[str], object]) -> str:
    """If `location` is the default store, make sure that `tessera.db` is a symbolic link to it.

    Return the location to open. For the default store, that is the real file in the git directory, because
    `git clean` may delete the link. For any other store, including a regular file named `tessera.db`, it is
    `location` unchanged.
    """
    link, file = _paths(checkout)
    shared = _recorded(checkout)
    if "://" in location or Path(location).parent.resolve() / Path(location).name not in (link, file):
        if location == shared and file.exists():
            say(f"warning: using this repository's store, but there is also an earlier store: {file}")
        return location
    if not os.path.lexists(link):
        if file.exists() and shared != str(file):
            say(
                f"restored the link {DEFAULT_STORE}: the store with your earlier tasks is in {file.parent}."
                f" To start afresh, stop the agents and run: rm {shlex.quote(str(file))}*"
            )
        with suppress(OSError):  # the file system has no symbolic links, so the store becomes a plain file
            link.symlink_to(file.relative_to(checkout.root) if file.is_relative_to(checkout.root) else file)
    checkout.ignore_store(str(link))
    if shared not in (None, str(link), str(link.resolve())):
        say(f"warning: using {link}, and not the store that was set up for this repository")
    if link.resolve() == file:
        file.parent.mkdir(exist_ok=True)
        if shared == str(link):  # the recorded file is gone, and `git clean` can also delete the link
            _record(checkout, file)
        return str(file)
    if file.exists():
        say(f"warning: using {link}, but there is also an earlier store: {file}")
    return location


def _paths(checkout: Checkout) -> tuple[Path, Path]:
    """Return the paths of the link and of the real file."""
    return checkout.root / DEFAULT_STORE, checkout.git_dir / repository_store.STATE / DEFAULT_STORE


def _recorded(checkout: Checkout) -> str | None:
    """Return the store that the checkout's repository was set up with, or None."""
    repository = repository_store.repository_of(checkout.root)
    with suppress(InvalidRequest):  # a damaged record matters only to commands that name no store
        return repository_store.recorded(repository) if repository else None
    return None


def _record(checkout: Checkout, file: Path) -> None:
    if repository := repository_store.repository_of(checkout.root):
        repository_store.record(repository, str(file))
