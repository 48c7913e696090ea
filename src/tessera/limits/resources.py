"""What a task uses: names of resources, as its row keeps them.

A mark before each name tells how it is used: together with other tasks (`+`), alone (`!`), or only because
the task names something inside it (`/`). So a lock on `path:src` excludes every task in `path:src/api`.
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
USED_INSIDE: Final = "~"  # stored as `INSIDE`: the task shares, and does not lock, what it names inside


def kept(uses: Sequence[str], alone: Sequence[str]) -> str | None:
    """What a task's row keeps of the names that it was given; None if it uses nothing."""
    if not uses and not alone:
        return None
    by_itself = {_bare(name) for name in alone}
    by_itself = {name for name in by_itself if by_itself.isdisjoint(_around(name))}
    together = {_bare(name) for name in uses} - by_itself
    around = {outer for name in by_itself | together for outer in _around(name)}
    marked = (
        *(TOGETHER + name for name in together),
        *(ALONE + name for name in by_itself),
        *(INSIDE + name for name in around),
    )
    return json_text(sorted(marked))


@lru_cache(maxsize=4_096)
def marked(uses: str) -> tuple[tuple[str, str], ...]:
    """The resources of a task's row, each behind its mark."""
    stored = [(one[0], one[1:]) for one in msgspec.json.decode(uses, type=list[str])]
    locked_inside = {outer for mark, name in stored if mark == ALONE for outer in _around(name)}
    return tuple(
        (USED_INSIDE if mark == INSIDE and name not in locked_inside else mark, name) for mark, name in stored
    )


def has_lock(uses: str | None) -> bool:
    """Return whether a task's row names a resource that it needs alone."""
    return uses is not None and uses.startswith('["' + ALONE)  # that mark sorts first


def named(uses: str | None, mark: str) -> list[str]:
    """The names of a task's row that have a certain mark."""
    return [] if uses is None else [name for its_mark, name in marked(uses) if its_mark == mark]


def _bare(name: str) -> str:
    """A name without slashes at its end: a folder is the same place with and without."""
    return name.rstrip("/") or name


def _around(name: str) -> set[str]:
    """What a place lies in: each beginning of its name that ends before a slash."""
    return {_bare(name[:place]) for place, char in enumerate(name) if char == "/" and place} - {name}
