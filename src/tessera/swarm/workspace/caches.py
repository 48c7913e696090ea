"""Named directories that all worktrees of a repository share, and that outlive them."""

from __future__ import annotations

import os
from collections.abc import Iterable, Mapping
from contextlib import suppress
from pathlib import Path

from tessera.core import untrusted_files
from tessera.swarm.workspace.included_files import make_parents


def environment(state: Path, names: Iterable[str]) -> dict[str, str]:
    """Return a `TESSERA_CACHE_NAME` variable with the path of each cache in the state directory `state`."""
    return {f"TESSERA_CACHE_{name.upper().replace('-', '_')}": str(_path(state, name)) for name in names}


def directories(state: Path, names: Iterable[str]) -> list[Path]:
    """Return the directory of each cache."""
    return [_path(state, name) for name in names]


def link(state: Path, caches: Mapping[str, str], worktree: Path) -> list[str]:
    """Create the caches and link them into a worktree. Return the paths that are now links to a cache.

    `caches` maps names to paths in the worktree. A path that is already taken is left as it is.
    """
    linked = []
    for name, relative in caches.items():
        cache = _path(state, name)
        cache.mkdir(parents=True, exist_ok=True)
        if relative and make_parents(worktree, relative):
            with untrusted_files.parent_of(worktree, relative) as (directory, link):
                with suppress(FileExistsError):
                    os.symlink(cache, link, dir_fd=directory)
                with suppress(OSError):  # it is not a link
                    if os.readlink(link, dir_fd=directory) == str(cache):
                        linked.append(str(Path(relative)))
    return linked


def _path(state: Path, name: str) -> Path:
    return state / "caches" / name
