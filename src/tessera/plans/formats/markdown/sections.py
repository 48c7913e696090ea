"""Plans in which each task is a numbered section, such as `## Task 1: …` or `### Step 2: …`."""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Sequence
from functools import cache
from typing import Final

from tessera.plans import numbering, settings, vocabulary
from tessera.plans.formats.markdown import headings, items, marks, series, tables
from tessera.plans.formats.markdown.document import Document, Entry, Section, words
from tessera.plans.model import DONE, DROPPED, Item, Plan

NAME: Final = "task-headings"
_STATUS: Final = re.compile(r"[-*>\s]*+(?i:status|estado|statut|статус|状态)(?:\*\*)? ?[:\uff1a][*\s]*+(.*)")
_BOX: Final = re.compile(r"\[([ xX])\] ")


def read(document: Document) -> Plan:
    """Return a plan with one item for each section, with its steps and criteria as the body, in order."""
    found = series.find_series(document)
    units = found[0].units if found else _commonest_level(document)
    trackers = tracking_boxes(document, units)
    rows = states_in_tables(document, units)
    state_of = cache(lambda section: stated_state(document, section))
    made: dict[Entry, Item] = {}
    for section in units:
        item = items.of_section(document, section, list(range(section.line + 1, section.end)), is_group=False)
        own = _deciding(series.boxes_in(document, section))
        outside = trackers.get(section, [])
        above = (state_of(each) for each in section.lineage)
        item.skipped = (
            next(filter(None, above), None) or _ticked(own) or _ticked(outside) or rows.get(section)
        )
        item.spans = [range(section.line + 1, section.end + 1), *(items.span_of(box) for box in outside)]
        item.step_boxes = [(box.line + 1, box.box) for box in own + outside if box.box and not box.mark]
        made[Entry(section.line, 0, f"{numbering.parts(section.title).value}.", section.title, section)] = (
            item
        )
    _report_neighbours(document, units)
    return Plan(NAME, items.finish(document, made), is_sequential=True)


def tracking_boxes(document: Document, sections: Sequence[Section]) -> dict[Section, list[Entry]]:
    """Find the checkboxes that stand for one of `sections`, such as "Phase 2" in a summary of the plan."""
    named = _by_name(sections)
    labels = {section: numbering.parts(section.title).label for section in sections}
    found: dict[Section, list[Entry]] = defaultdict(list)
    for box in document.boxes:
        if not headings.is_criterion(box) and (section := _named(named, box.text)):
            around = {labels[each] for each in box.section.lineage if each in labels}
            # A release or a milestone may list its phases. In other sections, the checkboxes are steps.
            is_phase = numbering.parts(section.title).kind is numbering.Kind.PHASE
            if not around or (is_phase and labels[section] not in around):
                found[section].append(box)
    return found


def stated_state(document: Document, section: Section) -> str | None:
    """Return the reason to skip a section because of its heading or its `Status:` line, or None."""
    stop = section.children[0].line if section.children else section.end
    lines = (at for at in range(section.line if section.level else 0, stop) if at not in document.code)
    line, status = next(
        ((at, found[1]) for at in lines if (found := _STATUS.match(document.lines[at]))), (0, "")
    )
    state = marks.of_status(re.sub(r"^\W+(?=\w)", "", status))  # "✅ Approved" is not done
    if section.level and not section.is_title:
        title = settings.stripped(section.title)
        box = _BOX.match(section.title)
        is_ticked = box[1] != " " if box else "✅" in title and vocabulary.split_tag(title)[1] is None
        tagged = marks.of_text(title) or marks.of_text(numbering.parts(section.title).rest)
        return DONE if is_ticked else tagged or marks.of_heading(title) or state
    if state in (DONE, DROPPED):
        document.warn(line, f"This status marks the whole plan as {state}. Change it to run the plan.")
        return state
    return None


def _commonest_level(document: Document) -> list[Section]:
    """Return the sections of the level that has the most, without those that explain or verify."""
    levels: dict[int, list[Section]] = defaultdict(list)
    for section in document.sections[1:]:
        roles = {headings.role_of(each.title) for each in section.lineage if not each.is_title}
        if not section.is_title and roles <= {None, headings.Role.WORK}:
            levels[section.level].append(section)
    return max(levels.values(), key=len, default=[])


def _deciding(boxes: list[Entry]) -> list[Entry]:
    """Return the checkboxes that show whether a section is finished: its steps, or else its criteria."""
    automatic = [box for box in boxes if "manual" not in words(f"{box.section.title} {box.label}")]
    return [box for box in boxes if not headings.is_criterion(box)] or automatic or boxes


def _ticked(boxes: list[Entry]) -> str | None:
    states = {marks.of_box(box.mark or "") for box in boxes}
    return DONE if DONE in states and states <= {DONE, DROPPED} else None


def _by_name(sections: Sequence[Section]) -> dict[object, Section | None]:
    """Index sections by their labelled numbers and their titles. An ambiguous name maps to None."""
    named: dict[object, Section | None] = {}
    for section in sections:
        number = numbering.parts(section.title)
        for name in ((number.label, number.value), (number.value, words(number.rest)[:12])):
            named[name] = None if name in named else section
    return named


def _named(named: dict[object, Section | None], text: str) -> Section | None:
    if number := numbering.split(text):
        by_label = named.get((number.label, number.value)) if number.label else None
        return by_label or named.get((number.value, words(number.rest)[:12]))
    return None


def states_in_tables(document: Document, units: Sequence[Section]) -> dict[Section, str | None]:
    """Find the table rows that give the status of one of `units`. Map each unit to the reason to skip it."""
    named = _by_name(units)
    rows = ((_named(named, title), state) for title, state in tables.states(document))
    return {section: state for section, state in rows if section}


def _report_neighbours(document: Document, units: Sequence[Section]) -> None:
    """Name the sections between and after the tasks that are not tasks, although they might be meant so."""
    holding = {section for unit in units for section in unit.lineage}
    for parent, first in {unit.parent: unit for unit in reversed(units)}.items():
        for section in parent.children if parent else ():
            if section not in holding and section.line > first.line and not headings.role_of(section.title):
                is_nested = section.level > 2 and not (parent and parent.is_title)
                document.remark(
                    section.line,
                    f"'{section.title[:60]}' is background for the tasks. "
                    "To make it a task, number it like them.",
                    is_warning=is_nested or section.line < units[-1].line,
                )
