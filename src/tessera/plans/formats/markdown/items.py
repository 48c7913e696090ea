"""Convert Markdown list entries to plan items, for all list-based formats."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Callable, Collection, Iterator
from itertools import pairwise
from typing import Final

from tessera.plans import settings
from tessera.plans.formats.markdown import dependencies, marks
from tessera.plans.formats.markdown.document import Document, Entry, Section
from tessera.plans.model import DONE, DROPPED, PLACEHOLDER, Item
from tessera.plans.vocabulary import DEFERRED

_WORD: Final = re.compile(r"\w")
_PLACEHOLDER: Final = re.compile(
    r"[\W\d_]*+(?:PLAN\.md\W++)?(?:TB[ADC]|to be (?:determined|defined|planned)|待定|未定)"
    r"[*_\] ]*+(?:\([^()]*\)|[-\u2013\u2014] run .*)?[\W_]*+",
    re.I,
)
_WRAP_COLUMN_MIN: Final = 60
_NEW_BLOCK: Final = re.compile(r"[|>#<]|[*_]*+\w[\w ]{0,20}[*_]*+:(?!//)")
_OPEN_END: Final = re.compile(r"(?:,| (?:an?|the|and|or|of|to|for|with|from|in|on|that))$")


def of_boxes(
    document: Document,
    of_box: Callable[[str], str | None] = marks.of_box,
    has_steps: Callable[[Entry], bool] = lambda _: False,
) -> dict[Entry, Item]:
    """Return a plan item for each checkbox, and for each plain bullet with checkboxes under it.

    The plain bullets become groups: items that contain tasks but are not work themselves. The checkboxes
    under an entry for which `has_steps` is True become its body.
    """
    owners: dict[Entry, Entry] = {}
    for step in document.entries:
        if step.parent and (step.parent in owners or has_steps(step.parent)):
            owners[step] = owners.get(step.parent, step.parent)
    chosen: set[Entry] = set()
    for box in document.boxes:
        entry: Entry | None = None if box in owners else box
        while entry and entry not in chosen:
            chosen.add(entry)
            entry = entry.parent
    items = of_entries(document, chosen)
    for entry, item in items.items():
        item.is_group = entry.mark is None
        if entry.mark is not None:
            item.skipped = _why_skipped(document, entry, item, of_box(entry.mark))
        elif marks.is_struck(item.title):
            item.skipped = DROPPED
        elif (state := marks.of_heading(item.title)) in (DROPPED, DEFERRED):
            item.skipped = state
    for step, owner in owners.items():
        if step.mark is not None:
            items[owner].spans.append(span_of(step))
            items[owner].step_boxes += [(step.line + 1, step.box)] if step.box and not step.mark else []
    return items


def span_of(entry: Entry) -> range:
    """Return the numbers of a list entry's own lines, counted from 1."""
    return range(entry.line + 1, max([entry.line, *entry.lines]) + 2)


def of_entries(document: Document, chosen: Collection[Entry]) -> dict[Entry, Item]:
    """Convert each Markdown list entry in `chosen` to a plan item.

    A nested entry that is not in `chosen` becomes part of the body of the enclosing item.
    """
    owners: dict[Entry | None, Entry] = {}
    lines: dict[Entry, list[int]] = {}
    for entry in document.entries:
        if entry in chosen:
            owners[entry] = entry
            lines[entry] = list(entry.lines)
        elif owner := owners.get(entry.parent):
            owners[entry] = owner
            lines[owner] += [*entry.lines, *([entry.line] if entry.line != owner.line else [])]
    items: dict[Entry, Item] = {}
    for entry, own in lines.items():
        title = entry.text
        body = document.text(list(set(own)), entry.indent)
        if not title or entry.line in document.code:
            title, _, body = f"{title}\n{body}".strip().partition("\n")
        headings = (*entry.section.path, entry.label) if entry.label else entry.section.path
        parent = items.get(entry.parent) if entry.parent else None
        items[entry] = Item(
            document.place(entry.line), title, body=body, headings=headings, parent=parent, box=entry.box
        )
        if not _WORD.search(title + body):
            items[entry].skipped = "empty"
        elif not body and _PLACEHOLDER.fullmatch(title):
            items[entry].skipped = PLACEHOLDER
        elif title == settings.stripped(entry.text):
            items[entry].title_end = "".join(_wrapped_lines(document, entry))
    return items


def is_wrapped(above: str, text: str) -> bool:
    """Return True if the stripped line `text` seems to continue the sentence in the line above it."""
    if above.rstrip().endswith((*".!?:。", "**")) or _NEW_BLOCK.match(text):
        return False
    return text[:1].islower() or len(above.encode()) >= _WRAP_COLUMN_MIN or bool(_OPEN_END.search(above))


def _wrapped_lines(document: Document, entry: Entry) -> Iterator[str]:
    """Yield the lines that finish the sentence in a list entry's first line, each after a space."""
    for expected, at in enumerate(entry.lines, entry.line + 1):
        text = document.lines[at].strip()
        if at != expected or at in document.code or not is_wrapped(document.lines[at - 1], text):
            return
        yield f" {text}"


def of_section(document: Document, section: Section, lines: list[int], *, is_group: bool) -> Item:
    """Return an item that is named after a section, with the given lines as its body."""
    return Item(
        document.place(section.line),
        section.title,
        body=document.text(lines),
        headings=section.path[:-1],
        is_group=is_group,
    )


def under_heading(item: Item) -> str | None:
    """Return the reason to skip `item` because of a heading above it, such as "Done", or None."""
    return next(filter(None, map(marks.of_heading, item.headings)), None)


def finish(document: Document, items: dict[Entry, Item]) -> list[Item]:
    """Fill in each plan item's id, settings and dependencies from its text, and return the items.

    `items` maps each Markdown list entry to the plan item that was made from it.
    """
    found = list(items.values())
    keys = [dependencies.key_of(item.title) or entry.marker[:-1] or None for entry, item in items.items()]
    counts = Counter(keys)
    for item in found:
        if item.parent and item.parent.skipped == DROPPED:
            item.skipped = item.skipped or DROPPED
        document.remarks += settings.take(item)
        if item.is_group and (item.alone or item.effect_class):
            document.stop(
                item.place.line - 1,
                "alone= and effect= have no effect on a group. Put them on each of its items.",
            )
    explicit = {item.key for item in found}
    for item, key in zip(found, keys, strict=True):
        if item.key is None and counts[key] == 1 and key not in explicit:
            item.key = key
    dependencies.link(document, found)
    return found


def _why_skipped(document: Document, entry: Entry, item: Item, by_box: str | None) -> str | None:
    if by_box == DONE or item.skipped:
        return item.skipped or DONE
    if marks.is_struck(item.title):
        return DROPPED
    reason = by_box or under_heading(item) or marks.of_text(settings.stripped(item.title))
    if reason:
        cause = f"its checkbox is [{entry.mark}]" if by_box else f"its text or heading marks it as {reason}"
        advice = "Change it to [ ]" if by_box else "Remove that mark or move the item"
        document.warn(entry.line, f"Skipped because {cause}. {advice} to run it.")
    return reason or ("optional" if entry.is_optional else None)


def report_ignored(document: Document, chosen: Collection[Entry], *, has_notes: bool = False) -> None:
    """Add remarks to `document` about the bullets that were ignored because they have no checkbox.

    Bullets that look like forgotten tasks get a warning: those next to a checkbox, or all of them if they
    outnumber the tasks. Pass `has_notes=True` if the format normally has many plain bullets, to turn off the
    second warning.
    """
    top = [entry for entry in document.entries if entry.parent is None and (entry.text or entry.lines)]
    ignored = [entry for entry in top if entry not in chosen]
    if ignored:
        document.remark(
            ignored[0].line,
            f"Only checkboxes are tasks in this file. Plain bullets ignored: {len(ignored)}.",
            is_warning=not has_notes and len(ignored) > len(chosen),
        )
    mixed: dict[Entry, None] = {}
    for above, below in pairwise(top):
        box, plain = (above, below) if above in chosen else (below, above)
        is_adjacent = above.section is below.section and document.lines[below.line - 1].strip()
        if is_adjacent and box.mark is not None and plain not in chosen and above.label == below.label:
            mixed[plain] = None
    if mixed:
        document.warn(
            next(iter(mixed)).line,
            f"Bullets next to checkboxes are ignored ({len(mixed)}, from here). Add [ ] to run them.",
        )
