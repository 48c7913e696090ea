"""Convert Markdown list entries to plan items, for all list-based formats.

An item gets its title and body from its entry. It may also get the entries below it that are only its
details, and the text around it, as its description or as background.

An `Entry` is a list item as written in the file, and an `Item` is the piece of work that is made from it. An
item's `skipped` is the reason why it gets no task, or None.
"""

from __future__ import annotations

import re
from bisect import bisect
from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Iterator
from functools import cache
from itertools import pairwise
from typing import Final

from tessera.plans import settings
from tessera.plans.markdown import dependencies, marks
from tessera.plans.markdown.document import Document, Entry, Section, words
from tessera.plans.model import CRITERION, DONE, DROPPED, PLACEHOLDER, Item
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
# "Commit the lockfile" is work, so only a message or words such as "the changes" may follow.
_COMMIT: Final = re.compile(
    r"(?:step|run)?[\W\d_]*+(?:git add [^&]++&& )?(?:git |final |stage and )?"
    r"(?:commit|提交代码|コミット|커밋|коммит)"
    r"(?: (?:the|all|your|changes|work|and|&|push|with(?: message)?|message(?=:)|phase [\d.]+))*"
    r"(?:[\W_]*+$|[*_ ]*+(?:[:\uff1a]|-a?m |[-\u2013\u2014( ]*+[\"'`“]\w+(?:\(.*\))?[: ]))",
    re.I,
)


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
            if step.box and not step.mark:
                items[owner].step_boxes.append((step.line + 1, step.box))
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
    for entry, entry_lines in lines.items():
        title = entry.text
        body = document.text(list(set(entry_lines)), entry.indent)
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
    plan_items = list(items.values())
    keys = [dependencies.key_of(item.title) or entry.marker[:-1] or None for entry, item in items.items()]
    counts = Counter(keys)
    for item in plan_items:
        if item.parent and item.parent.skipped == DROPPED:
            item.skipped = item.skipped or DROPPED
        document.remarks += settings.take(item)
        if item.is_group and (item.alone or item.effect_class):
            document.stop(
                item.place.line - 1,
                "alone= and effect= have no effect on a group. Put them on each of its items.",
            )
        if item.is_group and item.proof:
            document.stop(item.place.line - 1, "proof= has no effect on a group. Put it on its last item.")
    explicit = {item.key for item in plan_items}
    for item, key in zip(plan_items, keys, strict=True):
        if item.key is None and counts[key] == 1 and key not in explicit:
            item.key = key
    dependencies.link(document, plan_items)
    return plan_items


def _why_skipped(document: Document, entry: Entry, item: Item, by_box: str | None) -> str | None:
    """Return the reason to skip an item, or None. `by_box` is the reason that its checkbox gives."""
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


def merge_details(document: Document, found: dict[Entry, Item]) -> None:
    """Merge each instruction to commit, and each list that the last line of a bullet introduces.

    A merged item stays in the plan as skipped, so that a task that it already has is still recognized.
    """
    latest: dict[object, Entry] = {}  # in each list, without the merged entries
    lead_ins: dict[str | None, Entry] = {}  # the bullet to which each such line belongs
    parents = {item.parent for item in found.values()}
    for entry, item in found.items():
        # `found` has each entry's item. `above` is the previous entry of the same list, or else the parent.
        above = latest.get((entry.section, entry.parent), entry.parent)
        if above and above.label in (None, *lead_ins) and _is_introduced(document, entry, above):
            lead_ins = {entry.label: above}
            attach_text(document, found[above], list(range(max([above.line, *above.lines]) + 1, entry.line)))
        if owner := lead_ins.get(entry.label):
            item.id_headings, item.headings = item.headings, entry.section.path
        # A bullet below a line such as "It can:" is a detail of the entry that the line belongs to.
        is_detail = owner and owner is above and entry.marker[-1:] != owner.marker[-1:]
        has_settings = item.given_key or item.after or item.alone or item.proof
        is_plain = item.is_open and not (item in parents or has_settings)
        if above and is_plain and not found[above].is_group and (is_detail or _COMMIT.match(item.title)):
            item.skipped = "part of the item above"
            item.merged_into = found[above]
            if above is not entry.parent:
                item.follows.append(found[above])
            found[above].body += f"\n{entry.marker} {item.title}\n{item.body}".rstrip()
            if item.box:
                found[above].step_boxes.append((item.place.line, item.box))
        elif not is_detail:
            latest[entry.section, entry.parent] = entry


def _is_introduced(document: Document, entry: Entry, above: Entry) -> bool:
    """Return True if `above` ends with a line like "It can:", and `entry` starts a new kind of list."""
    lines = document.lines[max([above.line, *above.lines]) + 1 : entry.line]
    label = entry.label or ""
    return (
        not document.boxes
        and entry.marker[-1:] != above.marker[-1:]
        and "\n".join(lines).rstrip() == f"{label}:"
        and label.partition(" ")[2].islower()  # not a name, such as "Backend" or "Phase 2"
        and not (marks.role_of(label) or marks.is_known(label) or marks.priority(label))
    )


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
    by_owner: dict[Entry | Section, list[int]] = defaultdict(list)
    for section, lines in loose.items():
        for line in sorted(set(lines)):
            count = bisect(top[section], line, key=lambda entry: entry.line)
            by_owner[top[section][count - 1] if count else section].append(line)
    return by_owner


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
    section_of = {item: document.section_at(item.place.line - 1) for item in tasks}
    with_items = {section for item_section in set(section_of.values()) for section in item_section.lineage}
    lines: dict[Section, list[int]] = defaultdict(list)
    for section in document.sections:
        holder = next(
            (enclosing for enclosing in section.lineage if enclosing in with_items), document.sections[0]
        )
        loose = range(section.line, section.children[0].line if section.children else section.end)
        # The headings above an item are part of its instructions already.
        has_heading = section is holder and section.level
        lines[holder] += (at for at in (loose[1:] if has_heading else loose) if at not in owned)

    @cache
    def texts_above(section: Section) -> tuple[str, ...]:
        text = document.text(lines[section])
        has_words = any(words(line) for line in text.split("\n") if not line.startswith("#"))
        return (*(texts_above(section.parent) if section.parent else ()), *([text] if has_words else ()))

    for item, item_section in section_of.items():
        item.background = texts_above(item_section)
