"""Choose the format of a Markdown or text file, and record a doubt if another reading is as plausible."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Sequence

from tessera.plans.formats.markdown import (
    backlog,
    bullets,
    checklist,
    elements,
    headings,
    kiro,
    lines,
    openspec,
    ralph,
    sections,
    series,
    spec_kit,
    steps,
    tables,
    todos,
)
from tessera.plans.formats.markdown.document import Document, Entry
from tessera.plans.formats.markdown.headings import Role
from tessera.plans.formats.markdown.series import Rank, Series
from tessera.plans.model import WHOLE, Doubt


def format_of(document: Document) -> str:
    """Return the most plausible format, as `NAME` or `NAME:HEADING`."""
    if certain := next(
        (each for each in (backlog, todos, elements, spec_kit, kiro) if each.matches(document)), None
    ):
        return str(certain.NAME)
    listed, found = list_format(document), series.find(document)
    if found and _are_tasks(document, found[0], listed):
        _compare_series(document, found, listed)
        return sections.NAME
    return _checked_list(document, listed)


def list_format(document: Document) -> str | None:
    """Return the format that fits the file's checkboxes, tables, lines or bullets, or None."""
    modules = (steps, openspec, ralph, checklist, tables, lines, bullets)
    return next((module.NAME for module in modules if module.matches(document)), None)


def _are_tasks(document: Document, best: Series, listed: str | None) -> bool:
    """Return True if numbered sections are the tasks, and False if the file's checklist or table is."""
    inside = [series.boxes_in(document, unit) for unit in best.units]
    grouping = sum(any(map(series.is_work, boxes)) for boxes in inside)
    trackers = sections.tracking_boxes(document, best.sections + best.units)
    # Within a phase, "1.2 Add the cache" is one change, and its checkboxes are steps.
    changes = sum(
        bool(series.VERB.match(series.number_of(unit).rest)) for unit in set(best.units) - set(best.sections)
    )
    is_list, is_weak = headings.is_list(document), best.rank < Rank.TASK and 3 * changes < 2 * len(inside)
    if is_weak and grouping and (2 * grouping >= len(inside) or trackers or not headings.is_design(document)):
        return False
    explained = {box for boxes in (*inside, *trackers.values()) for box in boxes}
    if outside := [box for box in document.boxes if box not in explained and series.is_work(box)]:
        return _outweighs(document, best, outside, is_tracked=bool(trackers), is_weak=is_weak)
    if is_weak and listed == tables.NAME and (rows := tables.states(document)):
        if sections.states_in_tables(document, best.units):
            return True
        if len(rows) > len(best.units) or is_list:
            return False
    return not (is_weak and is_list and listed == bullets.NAME and not bullets.are_details(document))


def _outweighs(
    document: Document, best: Series, boxes: Sequence[Entry], *, is_tracked: bool, is_weak: bool
) -> bool:
    """Return True if numbered sections are more plausible than the checkboxes outside them."""
    is_open = any(not box.mark for box in boxes)
    if all(next(headings.roles_above(box), None) is Role.PROGRESS for box in boxes):
        return is_tracked and not is_open
    is_minor = headings.is_list(document) or 3 * best.size < len(document.lines)
    if len(best.units) < 2 or (is_minor and is_weak):
        return False
    if is_open or is_weak:
        cause = "either these checkboxes or the numbered sections could be the tasks"
        document.doubts.append(Doubt(document.place(boxes[0].line), cause, (checklist.NAME,)))
    return True


def _compare_series(document: Document, found: Sequence[Series], listed: str | None) -> None:
    best = found[0]
    if best.rank is Rank.POSSIBLE:
        cause = "these numbered sections could be tasks, or the chapters of a document"
        document.doubts.append(
            Doubt(document.place(best.sections[0].line), cause, (listed,) if listed else ())
        )
    for rival in found[1:]:
        if rival.rank >= best.rank - 1 and 2 * rival.size > best.size:
            first = rival.sections[0]
            cause = f"the tasks could be these sections, or those from line {best.sections[0].line + 1}"
            below = (f"{sections.NAME}:{first.parent.title}",) if first.parent and first.parent.level else ()
            document.doubts.append(Doubt(document.place(first.line), cause, below))


def _checked_list(document: Document, listed: str | None) -> str:
    """Return the format for a file without task sections. Doubt a list that explains work."""
    is_design = headings.is_design(document) and not headings.is_list(document)
    line, cause = 0, "this looks like a document, not a list of tasks"
    if listed and document.boxes and listed not in (lines.NAME, bullets.NAME, tables.NAME):
        roles = {next(headings.roles_above(box), None) for box in document.boxes}
        if not roles <= ({Role.CRITERIA, Role.CHECKS} if is_design else {Role.CRITERIA}):
            _compare_lists(document)
            return listed
        line, cause = document.boxes[0].line, "the only checkboxes are criteria for finished work"
    elif listed == bullets.NAME and not is_design:
        if not bullets.are_details(document):
            return listed
        line, cause = document.entries[0].line, "the bullets could be tasks, or details of their headings"
    elif listed and (not is_design or (listed == tables.NAME and tables.states(document))):
        return listed
    if heading := _heading_of_steps(document):
        return f"{bullets.NAME}:{heading}"
    others = (listed or (bullets.NAME if document.entries else lines.NAME), sections.NAME)
    document.doubts.append(Doubt(document.place(line), cause, others))
    return WHOLE


def _compare_lists(document: Document) -> None:
    """Doubt a short checklist in a document that has a longer list of numbered steps."""
    boxed = {box.section for box in document.boxes}
    numbered = [each for each in document.entries if each.marker[:1].isdigit() and each.section not in boxed]
    listed = [
        each
        for each in numbered
        if each.parent is None and next(headings.roles_above(each), None) is Role.WORK
    ]
    count = sum(series.is_work(box) for box in document.boxes if not box.mark)
    if 0 < 2 * count < len(listed) and not headings.is_list(document) and not headings.has_tracker(document):
        above = (listed[0].label or "", *reversed(listed[0].section.path))
        heading = next((title for title in above if headings.role_of(title) is Role.WORK), "")
        cause = "either this numbered list or the checkboxes could be the tasks"
        document.doubts.append(Doubt(document.place(listed[0].line), cause, (f"{bullets.NAME}:{heading}",)))


def _heading_of_steps(document: Document) -> str | None:
    """Return a heading or label such as "Steps", if it is the only one of its kind with a numbered list."""
    lists: dict[str, list[Entry]] = defaultdict(list)
    for entry in document.entries:
        name = entry.label or entry.section.title
        if entry.parent is None and headings.role_of(name) is Role.WORK:
            lists[name].append(entry)
    numbered = [name for name, found in lists.items() if all(each.marker[:1].isdigit() for each in found)]
    return numbered[0] if len(numbered) == 1 and len(lists[numbered[0]]) > 1 else None
