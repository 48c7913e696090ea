"""Attach the text outside a plan's items to the checkbox above it, or to several items as background."""

from __future__ import annotations

from bisect import bisect
from collections import defaultdict
from functools import cache

from tessera.plans.formats.markdown.document import Document, Entry, Section, words
from tessera.plans.model import CRITERION, Item


def loose_text(document: Document, items: dict[Entry, Item]) -> dict[Entry | Section, list[int]]:
    """Find the loose text that follows each top-level list entry.

    Loose text is any line that is not part of a task. Return its line indexes, keyed by the preceding entry.
    Lines before a section's first entry are keyed by the section.
    """
    loose = {section: list(section.prose) for section in document.sections}
    top: dict[Section, list[Entry]] = defaultdict(list)
    ignored: set[Entry | None] = {None}
    for entry in document.entries:
        if entry not in items and entry.parent in ignored:
            ignored.add(entry)
            loose[entry.section] += [entry.line, *entry.lines]
        elif entry.parent is None:
            top[entry.section].append(entry)
    found: dict[Entry | Section, list[int]] = defaultdict(list)
    for section, lines in loose.items():
        for line in sorted(set(lines)):
            count = bisect(top[section], line, key=lambda entry: entry.line)
            found[top[section][count - 1] if count else section].append(line)
    return found


def attach_text(document: Document, item: Item, lines: list[int]) -> None:
    """Append lines to an item's text."""
    document.attached.update(lines)
    item.body = "\n\n".join(filter(None, [item.body, document.text(lines)]))


def attach_to_lone_items(document: Document, items: dict[Entry, Item]) -> None:
    """Treat the unindented text below a checkbox as that item's description.

    If several checkboxes appear in a row, the text below them is not added to any of them.
    """
    below = loose_text(document, items)
    top = [entry for entry in items if entry.parent is None]
    for before, entry, after in zip([None, *top], top, [*top[1:], None], strict=False):
        lines = below.get(entry, [])
        if after and after.section is entry.section and after.label and after.label != entry.label:
            lines = lines[:-1]
        if not before or before.section is not entry.section or before in below:
            attach_text(document, items[entry], lines)


def attach_background(document: Document, items: list[Item]) -> None:
    """Set each item's `background`.

    Loose text reaches the items of the nearest enclosing section that has any. So a plan's goal reaches all
    items, and a phase's goal reaches the items of that phase.
    """
    tasks = [item for item in items if item.skipped != CRITERION]
    starts = {item.place.line - 1 for item in tasks}
    owned = {line - 1 for item in tasks for span in item.spans for line in span} | starts
    owned |= document.comments | document.attached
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
