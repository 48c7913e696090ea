"""The `tasks.md` format of OpenSpec, a tool for spec-driven development.

Checkboxes numbered `1.1`, `1.2` are grouped under headings such as `## 1. Setup`. The format has no syntax
for dependencies.
"""

from __future__ import annotations

import re
from dataclasses import replace
from typing import Final

from tessera.plans.formats.markdown import checklist
from tessera.plans.formats.markdown.document import Document
from tessera.plans.model import Plan

NAME: Final = "openspec"
_TASK: Final = re.compile(r"(\d+\.)\d")


def matches(document: Document) -> bool:
    """Return True if most checkboxes start with their heading's number, such as `2.1` under `## 2.`."""
    numbers = ((_TASK.match(entry.text), entry.section.title) for entry in document.boxes)
    return 2 * sum(bool(number and title.startswith(number[1])) for number, title in numbers) > len(
        document.boxes
    )


def read(document: Document) -> Plan:
    """Return a plan with one task for each checkbox. They run in order, unless they state dependencies."""
    return replace(checklist.read(document), format=NAME)
