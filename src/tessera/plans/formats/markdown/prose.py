"""Attach unindented text to the checkbox above it, or to its section."""

from __future__ import annotations

from bisect import bisect
from collections import defaultdict

from tessera.plans.formats.markdown.document import Document, Entry, Section
from tessera.plans.model import Item


def following(document: Document, items: dict[Entry, Item]) -> dict[Entry | Section, list[int]]:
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


def attach(document: Document, item: Item, lines: list[int]) -> None:
    """Append lines to an item's text."""
    document.attached.update(lines)
    item.body = "\n\n".join(filter(None, [item.body, document.text(lines)]))


def attach_to_lone_items(document: Document, items: dict[Entry, Item]) -> None:
    """Treat the unindented text below a checkbox as that item's description.

    If several checkboxes appear in a row, the text below them is not added to any of them.
    """
    below = following(document, items)
    top = [entry for entry in items if entry.parent is None]
    for index, entry in enumerate(top):
        before = top[index - 1] if index else None
        after = top[index + 1] if index + 1 < len(top) else None
        lines = below.get(entry, [])
        if after and after.section is entry.section and after.label and after.label != entry.label:
            lines = lines[:-1]
        if not before or before.section is not entry.section or before in below:
            attach(document, items[entry], lines)
