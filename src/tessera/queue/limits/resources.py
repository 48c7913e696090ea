"""Encode and decode the resources in a task's `uses` column.

Each name starts with a *mark*, one character that gives the task's access mode:

- `+db`: the task shares `db` with other tasks.
- `!db`: the task needs an exclusive lock on `db`.
- `/db`: the task uses a part of `db`, such as `db/users`, so it must wait while `db` is locked.
"""

from __future__ import annotations

import posixpath
from collections.abc import Sequence
from functools import lru_cache
from typing import Final

import msgspec

from tessera.core.canonical_json import json_text

PATH: Final = "path:"  # starts the name of a resource that is a file or directory
TOGETHER: Final = "+"
ALONE: Final = "!"
INSIDE: Final = "/"
USED_INSIDE: Final = "~"  # stored as `INSIDE`: an ancestor of a resource that is shared, not locked


def encode(uses: Sequence[str], alone: Sequence[str]) -> str | None:
    """Encode shared and exclusive resources for the `uses` column. Return None if there are none."""
    if not uses and not alone:
        return None
    exclusive = _spellings(alone)
    exclusive = {name for name in exclusive if exclusive.isdisjoint(_ancestors(name))}
    shared = _spellings(uses) - exclusive
    ancestors = {ancestor for name in exclusive | shared for ancestor in _ancestors(name)}
    marked = (
        *(TOGETHER + name for name in shared),
        *(ALONE + name for name in exclusive),
        *(INSIDE + name for name in ancestors),
    )
    return json_text(sorted(marked))


@lru_cache(maxsize=4_096)
def marked(uses: str) -> tuple[tuple[str, str], ...]:
    """Decode a `uses` column into (access mode, name) pairs, such as `("+", "db")` for shared use."""
    stored = [(entry[0], entry[1:]) for entry in msgspec.json.decode(uses, type=list[str])]
    locked_inside = {ancestor for mark, name in stored if mark == ALONE for ancestor in _ancestors(name)}
    return tuple(
        (USED_INSIDE if mark == INSIDE and name not in locked_inside else mark, name) for mark, name in stored
    )


def has_lock(uses: str | None) -> bool:
    """Return True if a task needs exclusive access to any resource, given its `uses` column."""
    return uses is not None and uses.startswith('["' + ALONE)  # that mark sorts first


def named(uses: str | None, mark: str) -> list[str]:
    """Return the names of a task's resources that have the access mode `mark`.

    `uses` is the task's encoded resource list. Pass `TOGETHER` to get the resources that the task shares, or
    `ALONE` to get those that it locks.
    """
    names = [] if uses is None else [name for name_mark, name in marked(uses) if name_mark == mark]
    added = {canonical(name) for name in names if canonical(name) != name}
    return [name for name in names if name not in added]


def canonical(name: str) -> str:
    """Return the shortest spelling of a resource's name. For example, `path:./a//b/` is `path:a/b`."""
    is_path = name.startswith(PATH) and name != PATH
    return _normalized(PATH + posixpath.normpath(name.removeprefix(PATH)) if is_path else name)


def _spellings(names: Sequence[str]) -> set[str]:
    """Return the canonical names, and the written ones, which limits and tasks from older releases use."""
    return {*map(canonical, names), *map(_normalized, names)}


def _normalized(name: str) -> str:
    """Strip trailing slashes, so that `src/` and `src` are the same resource."""
    return name.rstrip("/") or name


def _ancestors(name: str) -> set[str]:
    """Return a resource's ancestors. For example, `a/b/c` has the ancestors `a` and `a/b`."""
    parents = {_normalized(name[:place]) for place, char in enumerate(name) if char == "/" and place}
    return (parents | {f"{PATH}."} if name.startswith(PATH) else parents) - {name}
