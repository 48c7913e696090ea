"""Encode and decode the resources in a task's `uses` column.

Each name starts with a *mark*, one character that gives the task's access mode:

- `+db`: the task shares `db` with other tasks.
- `!db`: the task needs an exclusive lock on `db`.
- `/db`: the task uses a part of `db`, such as `db/users`, so it must wait while `db` is locked.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import lru_cache
from typing import Final

import msgspec

from tessera.core.canonical_json import json_text

TOGETHER: Final = "+"
ALONE: Final = "!"
INSIDE: Final = "/"
USED_INSIDE: Final = "~"  # stored as `INSIDE`: an ancestor of a resource that is shared, not locked


def encode(uses: Sequence[str], alone: Sequence[str]) -> str | None:
    """Encode shared and exclusive resources for the `uses` column. Return None if there are none."""
    if not uses and not alone:
        return None
    exclusive = {_normalized(name) for name in alone}
    exclusive = {name for name in exclusive if exclusive.isdisjoint(_ancestors(name))}
    shared = {_normalized(name) for name in uses} - exclusive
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
    return [] if uses is None else [name for name_mark, name in marked(uses) if name_mark == mark]


def _normalized(name: str) -> str:
    """Strip trailing slashes, so that `src/` and `src` are the same resource."""
    return name.rstrip("/") or name


def _ancestors(name: str) -> set[str]:
    """Return a resource's ancestors. For example, `a/b/c` has the ancestors `a` and `a/b`."""
    return {_normalized(name[:place]) for place, char in enumerate(name) if char == "/" and place} - {name}
