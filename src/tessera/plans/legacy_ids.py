"""Compute the task ids that earlier Tessera releases gave to plan items, so no item runs twice.

Those releases hashed an item's whole text, as read by a line-based parser. This module keeps a copy of that
parser. Do not fix its parsing bugs, because that would change the ids.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from dataclasses import dataclass
from functools import cached_property
from typing import Final

from tessera.plans import identity

_ITEM: Final = re.compile(r"\s*(?:[-*+]|\d+[.)])\s+(?:\[(?P<box>[ xX-])\](?!\()\s*)?(?P<text>.*)")
_BLOCKS: Final = {"<!--": "-->", "```": "```", "~~~": "~~~"}
_TEXT: Final = re.compile(r"\s*[^\s#>|<].*[^\s:=*_-]\s*")
_SETTINGS: Final = re.compile(r"(?:\s*\S+=(?:enola|tceffe)(?=\s))*\s*")  # matches the reversed line
PART_OF: Final = "\n\nIt is a part of: "
_PARENT_CHARS_MAX: Final = 64 << 10  # hashing more for each part would take quadratic time


@dataclass
class LegacyItem:
    """A plan item from the parser of earlier Tessera releases, used to compute the item's old task id."""

    lines: list[str]
    indent: int = 0
    parent: LegacyItem | None = None

    @cached_property
    def text(self) -> str:
        """The plan item's text, without any `name=value` settings at the end of its first line."""
        first, newline, below = "\n".join(self.lines).strip().partition("\n")
        settings = _SETTINGS.match(first[::-1])
        return first[: len(first) - (settings.end() if settings else 0)] + newline + below

    @property
    def instructions(self) -> str:
        """The text that earlier releases stored in the item's task."""
        return self.text + (PART_OF + self.parent.text[:_PARENT_CHARS_MAX] if self.parent else "")

    @property
    def task_id(self) -> str:
        """The task id that earlier releases derived from this item."""
        return identity.ID_PREFIX + identity.digest(self.instructions)


def legacy_outline(text: str) -> tuple[str, str]:
    """Return `(item's first line, parent's first line)` for the plan item that a task came from.

    `text` is the task's instructions, in the format of an earlier Tessera release.
    """
    return text.partition("\n")[0], text.partition(PART_OF)[2].partition("\n")[0]


def legacy_items_by_line(text: str) -> dict[int, LegacyItem]:
    """Parse a plan as earlier releases did, and return its items keyed by line number."""
    lines = text.splitlines()
    numbers = [1]
    for line in text.splitlines(keepends=True):  # which also splits at form feeds and the like
        numbers.append(numbers[-1] + line.endswith("\n"))
    if not any(map(_ITEM.match, lines)):
        return {number: LegacyItem([line]) for number, line in zip(numbers, lines, strict=False)}
    items: dict[int, LegacyItem] = {}
    last: LegacyItem | None = None
    for number, before, line, is_in_block in zip(numbers, ["", *lines], lines, _blocks(lines), strict=False):
        bullet = None if is_in_block else _ITEM.match(line)
        indent = len(line) - len(line.lstrip())
        is_continuation = before.strip() and not (bullet or is_in_block) and _TEXT.fullmatch(line)
        while last is not None and indent <= last.indent and line.strip() and not is_continuation:
            last = last.parent
        if bullet and (bullet["box"] or last is None):
            last = items[number] = LegacyItem([bullet["text"]], indent, last)
        elif last is not None:
            last.lines.append(line[min(indent, last.indent) :].rstrip())
    return items


def _blocks(lines: list[str]) -> Iterator[bool]:
    """Yield one bool per line: whether the line is part of a comment or code block."""
    end = ""
    is_indented = False
    for line in lines:
        if is_indented and line[:1].strip():
            end = ""
        rest = line.lstrip()
        if not end and (opening := next(filter(rest.startswith, _BLOCKS), None)):
            end = _BLOCKS[opening]
            is_indented = rest != line
            rest = rest.removeprefix(opening)
        yield bool(end)
        if end in rest:
            end = ""
