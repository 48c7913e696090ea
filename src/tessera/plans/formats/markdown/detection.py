"""Choose the format of a Markdown or text file. `plausibility` then tests the result."""

from __future__ import annotations

from collections import defaultdict
from typing import Final

from tessera.plans.formats.markdown import (
    checklists,
    elements,
    headings,
    kiro,
    lines,
    plain_lists,
    sections,
    series,
    spec_kit,
    steps,
    tables,
    todos,
    tool_formats,
)
from tessera.plans.formats.markdown.document import Document, Entry
from tessera.plans.model import WHOLE

# The first format that matches is used. A tool's own format is certain, but a list may only explain the work.
_TOOL_FORMATS: Final = {
    tool_formats.BACKLOG: tool_formats.is_backlog,
    todos.TODOS: todos.has_todos,
    elements.TASK_ELEMENTS: elements.has_task_elements,
    spec_kit.NAME: spec_kit.matches,
    kiro.KIRO: kiro.is_kiro,
}
_LIST_FORMATS: Final = {
    steps.STEPS: steps.is_step_list,
    checklists.CHECKLIST: checklists.is_checklist,
    tables.NAME: tables.matches,
    lines.LINES: lines.is_line_list,
    plain_lists.BULLETS: plain_lists.is_bullet_list,
}


def format_of(document: Document) -> str:
    """Return the most plausible format, as `NAME` or `NAME:HEADING`."""
    for name, matches in _TOOL_FORMATS.items():
        if matches(document):
            return name
    listed = list_format(document)
    found = series.find_series(document)
    if found and _are_tasks(document, found[0], listed):
        return sections.NAME
    if listed and _lists_work(document, listed):
        return listed
    heading = _heading_of_steps(document)
    return f"{plain_lists.BULLETS}:{heading}" if heading else WHOLE


def list_format(document: Document) -> str | None:
    """Return the format that fits the file's checkboxes, tables, lines or bullets, or None."""
    name = next((name for name, matches in _LIST_FORMATS.items() if matches(document)), None)
    return checklists.variant(document) if name == checklists.CHECKLIST else name


def _are_tasks(document: Document, best: series.Series, listed: str | None) -> bool:
    """Return True if numbered sections are the tasks, and False if the file's checklist or table is."""
    grouping = sum(any(map(series.is_work, series.boxes_in(document, unit))) for unit in best.units)
    trackers = sections.tracking_boxes(document, best.sections + best.units)
    is_list = headings.is_list(document)
    is_weak = best.is_weak
    if (
        is_weak
        and grouping
        and (2 * grouping >= len(best.units) or trackers or not headings.is_design(document))
    ):
        return False
    if outside := _boxes_outside(document, best):
        if all(headings.role_above(box) is headings.Role.PROGRESS for box in outside):
            return bool(trackers) and all(box.mark for box in outside)
        is_minor = is_list or 3 * best.size < len(document.lines)
        return len(best.units) > 1 and not (is_minor and is_weak)
    if is_weak and listed == tables.NAME and (rows := tables.states(document)):
        if sections.states_in_tables(document, best.units):
            return True
        if len(rows) > len(best.units) or is_list:
            return False
    return not (
        is_weak
        and is_list
        and listed == plain_lists.BULLETS
        and not plain_lists.bullets_are_details(document)
    )


def _boxes_outside(document: Document, found: series.Series) -> list[Entry]:
    """Return the checkboxes that could be tasks, and neither are in a series' sections nor stand for one."""
    inside = (series.boxes_in(document, unit) for unit in found.units)
    trackers = sections.tracking_boxes(document, found.sections + found.units)
    explained = {box for boxes in (*inside, *trackers.values()) for box in boxes}
    return [box for box in document.boxes if box not in explained and series.is_work(box)]


def _lists_work(document: Document, listed: str) -> bool:
    """Return False if the list that the format `listed` reads only explains or verifies work."""
    is_design = headings.is_design(document) and not headings.is_list(document)
    if listed == plain_lists.BULLETS:
        return not (is_design or plain_lists.bullets_are_details(document))
    if listed in (lines.LINES, tables.NAME):
        return not is_design or (listed == tables.NAME and bool(tables.states(document)))
    return not set(map(headings.role_above, document.boxes)) <= headings.criteria_roles(document)


def _heading_of_steps(document: Document) -> str | None:
    """Return a heading or label such as "Steps", if it is the only one of its kind with a numbered list."""
    lists: dict[str, list[Entry]] = defaultdict(list)
    for entry in document.entries:
        name = entry.label or entry.section.title
        if entry.parent is None and headings.role_of(name) is headings.Role.WORK:
            lists[name].append(entry)
    numbered = [name for name, found in lists.items() if all(each.marker[:1].isdigit() for each in found)]
    return numbered[0] if len(numbered) == 1 and len(lists[numbered[0]]) > 1 else None
