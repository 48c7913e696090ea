"""What a task uses: names of resources, as its row keeps them.

A mark before each name tells how it is used: together with other tasks (`+`), alone (`!`), or only because
something inside it is used alone (`/`). So `path:src` and `path:src/api` exclude each other.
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


def kept(uses: Sequence[str], alone: Sequence[str]) -> str | None:
    """What a task's row keeps of the names that it was given; None if it uses nothing."""
    if not uses and not alone:
        return None
    by_itself = {_bare(name) for name in alone}
    by_itself = {name for name in by_itself if by_itself.isdisjoint(_around(name))}
    around = {outer for name in by_itself for outer in _around(name)}
    together = {_bare(name) for name in uses} - by_itself
    marked = (
        *(TOGETHER + name for name in together),
        *(ALONE + name for name in by_itself),
        *(INSIDE + name for name in around),
    )
    return json_text(sorted(marked))


@lru_cache(maxsize=4_096)
def marked(uses: str) -> tuple[tuple[str, str], ...]:
    """The resources of a task's row, each behind its mark."""
    return tuple((one[0], one[1:]) for one in msgspec.json.decode(uses, type=list[str]))


def named(uses: str | None, mark: str) -> list[str]:
    """The names of a task's row that have a certain mark."""
    return [] if uses is None else [name for its_mark, name in marked(uses) if its_mark == mark]


def _bare(name: str) -> str:
    """A name without slashes at its end: a folder is the same place with and without."""
    return name.rstrip("/") or name


def _around(name: str) -> set[str]:
    """What a place lies in: each beginning of its name that ends before a slash."""
    return {_bare(name[:place]) for place, char in enumerate(name) if char == "/" and place} - {name}
