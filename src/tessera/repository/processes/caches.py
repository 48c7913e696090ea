"""Caches: named directories, such as a build cache, that all worktrees of a repository share.

A cache persists after the worktrees are removed.
"""

from __future__ import annotations

import os
from collections.abc import Iterable, Mapping
from contextlib import suppress
from pathlib import Path

from tessera.repository import untrusted_files


def cache_variables(state: Path, names: Iterable[str]) -> dict[str, str]:
    """Return a `TESSERA_CACHE_NAME` environment variable for each cache, set to the cache's path."""
    return {f"TESSERA_CACHE_{name.upper().replace('-', '_')}": str(_path(state, name)) for name in names}


def cache_directories(state: Path, names: Iterable[str]) -> list[Path]:
    """Return the paths of the shared build caches in `names`, under the state directory `state`."""
    return [_path(state, name) for name in names]


def link_caches(state: Path, caches: Mapping[str, str], worktree: Path) -> list[str]:
    """Create the shared cache directories, and link them into `worktree`. Return the links' paths.

    `caches` maps each cache's name to a path in the worktree. A file that already exists at that path is not
    replaced.
    """
    linked = []
    for name, relative in caches.items():
        cache = _path(state, name)
        cache.mkdir(parents=True, exist_ok=True)
        if relative and untrusted_files.make_parents(worktree, relative):
            with untrusted_files.parent_of(worktree, relative) as (directory, link):
                with suppress(FileExistsError):
                    os.symlink(cache, link, dir_fd=directory)
                with suppress(OSError):  # it is not a link
                    if os.readlink(link, dir_fd=directory) == str(cache):
                        linked.append(str(Path(relative)))
    return linked


def _path(state: Path, name: str) -> Path:
    return state / "caches" / name
