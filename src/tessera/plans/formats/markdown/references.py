"""Parse task ids such as "T012", and dependencies in words, such as "depends on T002-T004"."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterator, Sequence
from typing import Final

from tessera.plans.formats.markdown.document import Document
from tessera.plans.model import Item

_ID: Final = r"(?:[A-Z]{1,8}-?|#)?\d{1,9}(?:\.\d{1,9}){0,5}[a-z]?(?!\w|\.\d)"
_KEY: Final = re.compile(
    rf"[*_`~\[]{{0,4}}(?:Task )?(?!\d+[a-z]? [^-\u2013\u2014])({_ID})[*_`\]]{{0,3}}[.:)]?[*_]{{0,2}}(?:\s|$)",
)
_RANGE: Final = re.compile(rf"({_ID})(?:`? ?(?:[-\u2013\u2014~]|\.\.\.?|through|to) ?`?({_ID}))?")
_DEPENDS: Final = re.compile(
    r"(?<!not )(?<!n't )(?:\b(?:depends? on|dependent on|blocked by|depende de)|"
    r"\b(?:depends|deps|dependencies)(?=\**:)|"
    r"(?<=[(\[])(?:after|requires|needs|depends))[*_: ]{1,6}",
    re.I,
)
_SEPARATOR: Final = re.compile(r"(?: ?\([^()]{0,80}\))?(?:[ ,&+/`*]|\band\b|\b[Tt]asks?\b){0,12}")
_DIGITS: Final = re.compile(r"\d+")
_RANGE_MAX: Final = 300


def key_of(title: str) -> str | None:
    """Return the id that starts a title, such as "T012" or "1.2"."""
    found = _KEY.match(title)
    return found[1].removeprefix("#") if found else None


class Index:
    """Looks up items by id."""

    def __init__(self, items: Sequence[Item]) -> None:
        self._keyed = [item for item in items if item.key]
        counts = Counter(item.key for item in self._keyed)
        self._keys = set(counts)
        self._shapes = {_DIGITS.sub("0", key) for key in counts if key}
        self._positions = {item.key: at for at, item in enumerate(self._keyed) if counts[item.key] == 1}

    def is_missing(self, name: str) -> bool:
        """Return True if `name` looks like an id in this file, such as "T099", but matches no item."""
        return name not in self._keys and _DIGITS.sub("0", name) in self._shapes

    def listed(self, text: str, start: int = 0) -> Iterator[Item | str]:
        """Parse a list of ids such as "T001, T003-T005" at `text[start:]`, and yield the matching items.

        An id or range that cannot be resolved is yielded as a string.
        """
        while (gap := _SEPARATOR.match(text, start)) and (found := _RANGE.match(text, gap.end())):
            start = found.end()
            first, last = found[1].removeprefix("#"), (found[2] or found[1]).removeprefix("#")
            if last.isdigit() and first.startswith("T"):  # T002-004
                last = first[: -len(last)] + last
            low, high = self._positions.get(first), self._positions.get(last)
            if low is None or high is None or not 0 <= high - low < _RANGE_MAX:
                yield found[0]
            elif first.startswith("T"):  # these ids are not always in order
                yield from (item for item in self._keyed[low : high + 1] if _is_between(item, first, last))
            else:
                yield from self._keyed[low : high + 1]


def _is_between(item: Item, first: str, last: str) -> bool:
    key = item.key or ""
    return len(first) != len(last) or first <= key <= last or key in (first, last)


def link(document: Document, items: Sequence[Item]) -> None:
    """Add the dependencies written in each item's text, such as "depends on T002".

    A dependency on an unknown id is normally ignored with a warning. But if the id is in the item's title and
    resembles the file's other ids, it is probably a typo, and validation later rejects the plan.
    """
    index = Index(items)
    for item in items:
        if item.skipped:
            continue
        text = f"{item.title}\n{item.body}"
        for phrase in _DEPENDS.finditer(text):
            named = list(index.listed(text, phrase.end()))
            item.after += (other for other in named if isinstance(other, Item) and other is not item)
            unknown = [other for other in named if isinstance(other, str)]
            is_in_title = phrase.start() < len(item.title)
            if is_in_title and all(name[0].isalpha() and index.is_missing(name) for name in unknown):
                item.after += unknown  # the plan is refused, with this line
                unknown = []
            if not named and is_in_title and phrase[0].lower().startswith(("depend", "blocked")):
                unknown = [item.title[phrase.end() : phrase.end() + 40].partition(")")[0]]
            if unknown and not unknown[0].lower().startswith(("none", "nothing")):
                warning = (
                    f"The dependency on '{', '.join(unknown)}' is ignored: no single item has this id. "
                    "To wait for an item, give it id=NAME and add after=NAME here."
                )
                document.remark(item.place.line - 1, warning, is_warning=True)
