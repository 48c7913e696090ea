"""Read step-by-step plans, where each `- [ ] **Step 1: …**` is followed by prose and code."""

from __future__ import annotations

import re
from typing import Final

from tessera.plans.formats.markdown import items, prose
from tessera.plans.formats.markdown.document import Document, Section
from tessera.plans.model import Item, Plan

STEPS: Final = "steps"
_STEP: Final = re.compile(r"[*_]{0,2}Step \d", re.I)


def is_step_list(document: Document) -> bool:
    """Return True if at least half of the top-level checkboxes are numbered steps."""
    top = [entry for entry in document.boxes if entry.parent is None]
    return 2 * sum(bool(_STEP.match(entry.text)) for entry in top) >= len(top) > 0


def read_steps(document: Document) -> Plan:
    """Return a plan whose steps run in order.

    Text before a section's first step becomes shared context for all steps in that section.
    """
    found = items.of_boxes(document)
    below = prose.loose_text(document, found)
    groups: dict[Section, Item] = {}
    for entry, item in found.items():
        section = entry.section
        item.headings = section.path
        prose.attach_text(document, item, below.get(entry, []))
        if item.parent is None and section.level and section in below:
            if section not in groups:
                document.attached.update(below[section])
                groups[section] = items.of_section(document, section, below[section], is_group=True)
            item.parent = groups[section]
    steps = [*groups.values(), *items.finish(document, found)]
    return Plan(STEPS, sorted(steps, key=lambda item: item.place.line), is_sequential=True)
