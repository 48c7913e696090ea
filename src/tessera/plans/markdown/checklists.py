"""Plans in which only checkboxes are tasks, such as a TODO.md or a roadmap.

OpenSpec's `tasks.md` and the `fix_plan.md` of the Ralph agent loop are checklists too. In the format `steps`,
each `- [ ] **Step 1: …**` is followed by prose and code.

An `Entry` is a list item as written in the file. The readers turn entries into the plan's `Item`s.
"""

from __future__ import annotations

import re
from typing import Final

from tessera.plans import numbering
from tessera.plans.markdown import dependencies, items, marks, plain_lists, sections, tables
from tessera.plans.markdown.document import Document, Entry, Section, words
from tessera.plans.model import CRITERION, DONE, PLACEHOLDER, Item, Plan

CHECKLIST: Final = "checklist"
OPENSPEC: Final = "openspec"
RALPH: Final = "ralph-fix-plan"
_UNNUMBERED_TASK: Final = re.compile(r"[*_]{0,2}Task[*_]{0,2}:")
STEPS: Final = "steps"
_STEP: Final = re.compile(r"[*_]{0,2}Step \d", re.I)


def is_checklist(document: Document) -> bool:
    """Return True if the file has at least one open or checked checkbox.

    Plain text with one task per line does not count, even if its finished lines start with `[x]`. The `lines`
    format reads such files.
    """
    if all(entry.mark and not entry.marker for entry in document.boxes) and _has_plain_lines(document):
        return False
    return any(marks.of_box(entry.mark or "") in (None, DONE) for entry in document.boxes)


def read_checklist(document: Document) -> Plan:
    """Return a plan with one task for each checkbox.

    A task waits for the tasks nested under it. Below an item such as "Task 2", they are its steps instead.
    """
    by_entry = items.of_boxes(
        document, has_steps=lambda entry: entry.mark == "" and _is_one_change(entry.text)
    )
    items.report_ignored(document, by_entry, has_notes=marks.is_design(document))
    tables.report_ignored(document)
    if _has_plain_lines(document):
        line = next(section.prose[0] for section in document.sections if section.prose)
        document.warn(line, "Lines without a checkbox are not tasks in this file.")
    items.attach_to_lone_items(document, by_entry)
    _skip_criteria(document, by_entry)
    phase_summaries = _place_summaries(document, by_entry)
    plan_items = items.finish(document, by_entry)
    items.merge_details(document, by_entry)
    return Plan(
        CHECKLIST,
        plan_items + dependencies.order_phases(document, plan_items, phase_summaries),
        is_sequential=_is_ordered(document, by_entry),
    )


def variant(document: Document) -> str:
    """Return the name of a checklist's format. OpenSpec numbers the checkboxes under `## 2.` as `2.1`."""
    numbers = ((re.match(r"(\d+\.)\d", box.text), box.section.title) for box in document.boxes)
    if 2 * sum(title.startswith(number[1]) for number, title in numbers if number) > len(document.boxes):
        return OPENSPEC
    names = map(words, (document.file, *(section.title for section in document.sections)))
    return RALPH if any("fix plan" in name or name == "high priority" for name in names) else CHECKLIST


def read_with_priorities(document: Document) -> Plan:
    """Read a checklist, taking priorities from headings such as "High Priority"."""
    plan = read_checklist(document)
    priorities = {
        title: marks.priority(title)
        for title in {title for item in plan.items for title in item.headings}
        if "priority" in title.lower() or words(title).startswith(("critical", "urgent", "p0", "p1"))
    }
    for item in plan.items:
        item.priority = next((priorities[title] for title in item.headings[::-1] if title in priorities), 0)
    return plan


def _is_one_change(title: str) -> bool:
    """Return True for a title such as "Task 2" or "Step 2", whose nested checkboxes are only its steps."""
    number = numbering.split(title)
    is_id = number is not None and number.label in ("t", "us")  # these only name an item
    return bool(
        _UNNUMBERED_TASK.match(title)
        or (number and number.kind in (numbering.Kind.TASK, numbering.Kind.STEP) and not is_id)
    )


def _is_ordered(document: Document, by_entry: dict[Entry, Item]) -> bool:
    """Return True if the items are the successive steps of one change, and state no order of their own."""
    if any(item.after or item.given_key or item.alone for item in by_entry.values()):
        return False
    titles = [entry.text for entry, item in by_entry.items() if not item.is_group and not item.parent]
    if len(titles) > 1 and 2 * sum(map(_implies_order, titles)) > len(titles):
        return True
    return not marks.is_list(document) and (marks.is_design(document) or marks.has_tracker(document))


def _implies_order(title: str) -> bool:
    """Return True for a title such as "Task 2", "Phase 2" or "1.2". A bare "2." only lists the item."""
    if _is_one_change(title):
        return True
    number = numbering.split(title)
    if number is None:
        return False
    return number.kind is numbering.Kind.PHASE or (not number.label and not number.value.isdigit())


def _skip_criteria(document: Document, by_entry: dict[Entry, Item]) -> None:
    """Skip checkboxes such as acceptance criteria, unless the file has no others."""
    roles = marks.criteria_roles(document)
    criteria = [
        item
        for entry, item in by_entry.items()
        if marks.role_above(entry) in roles and not numbering.split(entry.text)
    ]
    if len(criteria) < len(by_entry) and (unticked := [item for item in criteria if item.is_open]):
        document.warn(
            unticked[0].place.line - 1,
            f"Criteria are background for the tasks ({len(unticked)}, from here). Move one to run it.",
        )
        for item in unticked:
            item.skipped = CRITERION


def _place_summaries(document: Document, by_entry: dict[Entry, Item]) -> dict[Item, Section]:
    """Map each checkbox that stands for a phase to that phase.

    If the phase has a checklist, that has the tasks, unless the summary is ticked.
    """
    phases = [
        candidate
        for candidate in document.sections
        if dependencies.is_phase(candidate.title) and not candidate.is_title
    ]
    summaries = sections.tracking_boxes(document, phases)
    phase_of = {}
    is_tracked = marks.has_tracker(document)
    for section in phases:
        boxes = [
            box
            for box in sections.boxes_in(document, section)
            if box in by_entry and by_entry[box].skipped not in (CRITERION, PLACEHOLDER)
        ]
        has_tasks = any(map(sections.is_work, boxes))
        summary_items = [by_entry[box] for box in summaries.get(section, ()) if box in by_entry]
        if summary_items and all(item.skipped == DONE for item in summary_items):
            for box in boxes:
                by_entry[box].skipped = by_entry[box].skipped or DONE
        for item in summary_items:
            phase_of[item] = section
            item.skipped = item.skipped or ("its section lists the tasks" if has_tasks else None)
        if not (boxes or summary_items or is_tracked or sections.stated_state(document, section)):
            document.warn(section.line, f"'{section.title[:60]}' has no checkbox, so it does not run.")
    return phase_of


def _has_plain_lines(document: Document) -> bool:
    has_title = document.is_markdown and len(document.sections) > 1
    return (
        not has_title
        and any(section.prose for section in document.sections)
        and plain_lists.is_line_list(document)
    )


def is_step_list(document: Document) -> bool:
    """Return True if at least half of the top-level checkboxes are numbered steps."""
    top = [entry for entry in document.boxes if entry.parent is None]
    return 2 * sum(bool(_STEP.match(entry.text)) for entry in top) >= len(top) > 0


def read_steps(document: Document) -> Plan:
    """Return a plan whose steps run in order.

    Text before a section's first step becomes shared context for all steps in that section.
    """
    by_entry = items.of_boxes(document)
    text_below = items.loose_text(document, by_entry)
    groups: dict[Section, Item] = {}
    for entry, item in by_entry.items():
        section = entry.section
        item.headings = section.path
        items.attach_text(document, item, text_below.get(entry, []))
        if item.parent is None and section.level and section in text_below:
            if section not in groups:
                document.attached.update(text_below[section])
                groups[section] = items.of_section(document, section, text_below[section], is_group=True)
            item.parent = groups[section]
    steps = [*groups.values(), *items.finish(document, by_entry)]
    return Plan(STEPS, sorted(steps, key=lambda item: item.place.line), is_sequential=True)
