"""Keep a swarm's default store in the git directory, where `git clean -fdx` cannot delete it.

`tessera.db` in the checkout is a symbolic link to the real file, so that all commands, including those of
older Tessera releases, find the store in its usual place. Auxiliary files such as SQLite's write-ahead log
are created next to the real file.
"""

from __future__ import annotations

import os
import shlex
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Final

from tessera.swarm.git.checkout import Checkout

NAME: Final = "tessera.db"


def find(checkout: Checkout, location: str) -> str:
    """Return `location`, or the store's real path if `location` is a deleted `tessera.db` link.

    `tessera.db` is normally a symbolic link to a file in the git directory, and `git clean` can delete the
    link. This function does not restore it.
    """
    link, file = checkout.root / NAME, checkout.git_dir / "tessera" / NAME
    is_link = "://" not in location and Path(location).parent.resolve() / Path(location).name == link
    return str(file) if is_link and not os.path.lexists(link) and file.exists() else location


def link_if_default(checkout: Checkout, location: str, say: Callable[[str], object]) -> str:
    """If `location` is the default store, make sure that `tessera.db` is a symbolic link to it.

    Return the location to open. For the default store, that is the real file in the git directory, because
    `git clean` may delete the link. For any other store, including a regular file named `tessera.db`, it is
    `location` unchanged.
    """
    link, file = checkout.root / NAME, checkout.git_dir / "tessera" / NAME
    if "://" in location or Path(location).parent.resolve() / Path(location).name not in (link, file):
        return location
    if not os.path.lexists(link):
        if file.exists():
            say(
                f"restored the link {NAME}: the store with your earlier tasks is in {file.parent}."
                f" To start afresh, stop the agents and run: rm {shlex.quote(str(file))}*"
            )
        with suppress(OSError):  # the file system has no symbolic links, so the store becomes a plain file
            link.symlink_to(file.relative_to(checkout.root) if file.is_relative_to(checkout.root) else file)
    checkout.ignore_store(str(link))
    if link.resolve() == file:
        file.parent.mkdir(exist_ok=True)
        return str(file)
    if file.exists():
        say(f"warning: using {link}, but there is also an earlier store: {file}")
    return location
