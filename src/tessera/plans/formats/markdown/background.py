"""Give each item the text of its plan that belongs to no item, such as the goal and the constraints."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Sequence
from functools import cache

from tessera.plans.formats.markdown.document import Document, Section, words
from tessera.plans.model import CRITERION, Item


def attach(document: Document, items: Sequence[Item]) -> None:
    """Set each item's `background`.

    Loose text reaches the items of the nearest enclosing section that has any. So a plan's goal reaches all
    items, and a phase's goal reaches the items of that phase.
    """
    tasks = [item for item in items if item.skipped != CRITERION]
    starts = {item.place.line - 1 for item in tasks}
    owned = {line - 1 for item in tasks for span in item.spans for line in span} | starts | document.comments
    owned |= document.attached
    for entry in document.entries:
        if entry.line in starts or (entry.parent and entry.parent.line in owned):
            owned.update((entry.line, *entry.lines))
    homes = {item: document.section_at(item.place.line - 1) for item in tasks}
    holding = {section for home in set(homes.values()) for section in home.lineage}
    lines: dict[Section, list[int]] = defaultdict(list)
    for section in document.sections:
        holder = next((each for each in section.lineage if each in holding), document.sections[0])
        loose = range(section.line, section.children[0].line if section.children else section.end)
        # The headings above an item are part of its instructions already.
        has_heading = section is holder and section.level
        lines[holder] += (at for at in loose[bool(has_heading) :] if at not in owned)

    @cache
    def texts_above(section: Section) -> tuple[str, ...]:
        text = document.text(lines[section])
        has_words = any(words(line) for line in text.split("\n") if not line.startswith("#"))
        return (*(texts_above(section.parent) if section.parent else ()), *([text] if has_words else ()))

    for item, home in homes.items():
        item.background = texts_above(home)
