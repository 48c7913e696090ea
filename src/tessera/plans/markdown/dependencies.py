"""Find the dependencies between the items of a Markdown plan.

They are stated in words, such as "depends on T002-T004", or implied by phases, such as `## Phase 2: API`.

A name that matches no item may become a *doubt*: a sign of a misreading, which the user is asked about.
"""

from __future__ import annotations

import re
from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping, Sequence
from itertools import pairwise
from typing import Final

from tessera.plans import numbering
from tessera.plans.graph import ancestors
from tessera.plans.markdown.document import Document, Section, words
from tessera.plans.model import Doubt, Item

_ID: Final = r"(?:[A-Z]{1,8}-?|#)?\d{1,9}(?:\.\d{1,9}){0,5}[a-z]?(?!\w|\.\d)"
_KEY: Final = re.compile(
    rf"[*_`~\[]{{0,4}}(?:Task )?(?!\d+[a-z]? [^-\u2013\u2014])({_ID})"
    r"[*_`\]]{0,3}[.:)]?[*_]{0,2}(?:[\s\uff1a]|$)",
)
_RANGE: Final = re.compile(rf"({_ID})(?:`? ?(?:[-\u2013\u2014~]|\.\.\.?|through|to) ?`?({_ID}))?")
_DEPENDS: Final = re.compile(
    r"(?<!not )(?<!n't )(?:(?P<verb>\b(?:depends? on|dependent on|blocked by|"
    r"depende d[aeo]s?|dipende da|abhängig von|hängt ab von|"
    r"dépend(?:ant)? d[eu]|afhankelijk van|zależy od|зависит от|залежить від)\b|依赖于)|"
    r"\b(?:depends|deps|dependencies|abhängigkeiten|dépendances|dependencias|зависимости)(?=\**:)|"
    r"依[赖賴存]|(?<=[(\[])(?:after|requires|needs|depends)\b)(?P<gap>[*_:\uff1a ]{0,6})",
    re.I,
)
_SEPARATOR: Final = (
    r"(?: ?\([^()]{{0,80}}\))?"
    r"(?:[ ,&+/`*\u3001]|\b(?:and|und|et|y|и)\b|(?i:{labels})s?(?= ?\d| [A-Z])){{0,12}}"
)
_NOTHING: Final = re.compile(
    r"\W*+(?:$|(?:none|nothing|no|n/a|keine?|aucune?|rien|ningun[ao]|nada|нет)\b|无|なし)", re.I
)
_ENDS_CLAUSE: Final = re.compile(r"[-(\[,;:.\u2013\u2014\uff08][ *_]*\Z")
_STARTS_NOTE: Final = re.compile(r"\n *(?:[-*+] +[(\[]?|[(\[])[*_]*\Z")  # a bullet or an aside
_NAME_END: Final = re.compile(r"[)\]\n\uff09]")
_DIGITS: Final = re.compile(r"\d+")
_RANGE_MAX: Final = 300
_VERSIONS: Final = ("", "v", "version", "release")


def key_of(title: str) -> str | None:
    """Return the id that starts a title, such as "T012" or "1.2"."""
    match = _KEY.match(title)
    return match[1].removeprefix("#") if match else None


class Index:
    """Looks up items by id or title."""

    def __init__(self, items: Sequence[Item]) -> None:
        self._keyed = [item for item in items if item.key]
        counts = Counter(item.key for item in self._keyed)
        self._keys = set(counts)
        self._shapes = {_DIGITS.sub("0", key) for key in counts if key}
        self._positions = {item.key: at for at, item in enumerate(self._keyed) if counts[item.key] == 1}
        numbers = {item: numbering.parts(item.title) for item in items}
        titles = [(words(number.rest), item) for item, number in numbers.items()]
        counts = Counter(title for title, _ in titles)
        self._titles = {title: item for title, item in titles if title and counts[title] == 1}
        labels = {number.label for number in numbers.values() if number.kind and len(number.label) > 1}
        self._separator = re.compile(_SEPARATOR.format(labels="|".join(sorted(labels - {"us"} | {"task"}))))

    def titled(self, text: str) -> list[Item]:
        """Return the items whose titles `text` lists, or [] if any is unknown."""
        names = [text] if words(text) in self._titles else re.split(r"[,;]", text)
        matches = [self._titles.get(words(name)) for name in names]
        return [item for item in matches if item] if all(matches) else []

    def is_missing(self, name: str) -> bool:
        """Return True if `name` looks like an id in this file, such as "T099", but matches no item."""
        return name not in self._keys and _DIGITS.sub("0", name) in self._shapes

    def listed(self, text: str, start: int = 0) -> Iterator[Item | str]:
        """Parse a list of ids such as "T001, T003-T005" at `text[start:]`, and yield the matching items.

        An id or range that cannot be resolved is yielded as a string.
        """
        while (gap := self._separator.match(text, start)) and (id_range := _RANGE.match(text, gap.end())):
            start = id_range.end()
            first = id_range[1].removeprefix("#")
            last = (id_range[2] or id_range[1]).removeprefix("#")
            if last.isdigit() and first.startswith("T"):  # T002-004
                last = first[: -len(last)] + last
            low = self._positions.get(first)
            high = self._positions.get(last)
            if low is None or high is None or not 0 <= high - low < _RANGE_MAX:
                yield id_range[0]
            elif first.startswith("T"):  # these ids are not always in order
                yield from (item for item in self._keyed[low : high + 1] if _is_between(item, first, last))
            else:
                yield from self._keyed[low : high + 1]


def _is_between(item: Item, first: str, last: str) -> bool:
    key = item.key or ""
    return len(first) != len(last) or first <= key <= last or key in (first, last)


def _stated_in(text: str, index: Index) -> Iterator[Item | str]:
    """Yield the items that a text says it depends on, and the names that cannot be resolved."""
    return (other for phrase in _DEPENDS.finditer(text) for other in _named(text, phrase, index))


def link(document: Document, items: Sequence[Item]) -> None:
    """Add the dependencies written in each item's text, such as "depends on T002".

    An unknown name is a doubt if it resembles the file's ids, or is in a field such as "Depends on:". In a
    title, an id of that kind is probably a typo, and validation later rejects the plan. Any other name stops
    the plan, unless the phrase is part of a sentence, as in "Remove code that depends on jQuery".
    """
    index = Index(items)
    for item in items:
        text = "" if item.skipped else f"{item.title}\n{item.body}"
        for phrase in _DEPENDS.finditer(text):
            named = _named(text, phrase, index)
            item.after += (other for other in named if isinstance(other, Item) and other is not item)
            unknown = [other for other in named if isinstance(other, str)]
            is_in_title = phrase.start() < len(item.title)
            is_field = bool({":", "\uff1a"} & set(phrase["gap"]))
            if is_in_title and all(name[0].isalpha() and index.is_missing(name) for name in unknown):
                item.after += unknown  # the plan is refused, with this line
            elif any(map(index.is_missing, unknown)) or (unknown and is_field and phrase["verb"]):
                cause = (
                    f"{item.label} depends on {', '.join(unknown)!r}, but no single item has this id or title"
                )
                document.doubts.append(Doubt(item.place, cause, is_about_order=True))
            elif unknown and _is_set_off(text[: phrase.start()], is_in_title=is_in_title):
                document.stop(
                    item.place.line - 1,
                    f"{item.label} depends on {', '.join(unknown)!r}, which matches no single item."
                    " Give that item id=NAME and write after=NAME here, or remove the remark.",
                )
            elif unknown and (is_in_title or _RANGE.fullmatch(unknown[0])):
                document.warn(
                    item.place.line - 1,
                    f"The dependency on '{', '.join(unknown)}' is ignored: no single item has this id. "
                    "To wait for an item, give it id=NAME and add after=NAME here.",
                )


def _is_set_off(before: str, *, is_in_title: bool) -> bool:
    """Return True if the phrase that follows the text `before` is a remark, and not part of a sentence."""
    return bool((_ENDS_CLAUSE if is_in_title else _STARTS_NOTE).search(before[-40:]))


def _named(text: str, phrase: re.Match[str], index: Index) -> list[Item | str]:
    """Return the items that follow a phrase such as "depends on", and the names that cannot be resolved."""
    name = _NAME_END.split(text[phrase.end() : phrase.end() + 300], 1)[0].strip()
    if named := list(index.listed(text, phrase.end())) or list(index.titled(name)):
        return named
    is_ordered = numbering.parts(name).kind is numbering.Kind.PHASE  # phases run in order anyway
    return [name[:40]] if phrase["verb"] and not is_ordered and not _NOTHING.match(name) else []


def order_phases(document: Document, items: list[Item], summaries: Mapping[Item, Section] = {}) -> list[Item]:
    """Make the items of each phase wait for the previous phase.

    Return one new "End of PHASE" item for each phase. It waits for the phase's items, and the next phase
    waits for it. It is not their parent, because a task's id is a hash that includes the parents.

    `summaries` are items that are listed elsewhere, but belong to the given phase, as do their parts.
    """
    phases: dict[tuple[str, ...], list[Item]] = defaultdict(list)
    titles = {section.path for section in document.sections if section.is_title}
    summarized = {
        item: summaries[summary]
        for item in items
        for summary in (*ancestors(item), item)
        if summary in summaries
    }
    for item in sorted(
        items, key=lambda item: summarized[item].line if item in summarized else item.place.line
    ):
        path = summarized[item].path if item in summarized else item.headings
        depth = max((level for level, title in enumerate(path, 1) if is_phase(title)), default=0)
        if depth and path[:depth] not in titles:  # the innermost phase, unless that is the file's title
            phases[path[:depth]].append(item)
    if len(phases) < 2 or document.is_sequential is False:
        return []
    _check_stated_order(document)
    versions = [[int(part) for part in re.findall(r"\d{1,9}", path[-1].split(":")[0])[:3]] for path in phases]
    # A roadmap may list its versions in descending order. They then run from the bottom up.
    is_newest_first = all(later > earlier for later, earlier in pairwise(versions))
    ends: list[Item] = []
    for headings, members in reversed(phases.items()) if is_newest_first else phases.items():
        for item in members:
            item.follows += ends[-1:]
        # The earlier phases still count if every item of this one runs out of turn.
        awaited = members + (ends[-1:] if all(item.after for item in members) else [])
        ends.append(
            Item(
                members[-1].place, f"End of {headings[-1]}", headings=headings, follows=awaited, is_group=True
            )
        )
    return ends


def is_phase(title: str) -> bool:
    """Return True if the number of a heading implies an order, as in "Milestone 2" or "Version 0.3"."""
    number = numbering.parts(title)
    return number.kind not in (None, numbering.Kind.OTHER) or (
        number.label in _VERSIONS and "." in number.value
    )


def _check_stated_order(document: Document) -> None:
    """Add a doubt for a phase that says it depends on a later one."""
    phases = [
        Item(
            document.place(section.line),
            section.title,
            numbering.parts(section.title).value,
            document.text(section.prose),
        )
        for section in document.sections
        if is_phase(section.title)
    ]
    index = Index(phases)
    for phase in phases:
        for other in _stated_in(phase.body, index):
            if isinstance(other, Item) and other.place > phase.place:
                cause = f"{phase.label} depends on {other.label}, but phases run in the file's order"
                document.doubts.append(Doubt(phase.place, cause))
