"""OpenSpec's `tasks.md`: checkboxes `1.1` below headings `## 1. Group`, without marks for dependencies."""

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
    """Return True if most checkboxes are numbered after their heading."""
    numbers = ((_TASK.match(entry.text), entry.section.title) for entry in document.boxes)
    return 2 * sum(bool(number and title.startswith(number[1])) for number, title in numbers) > len(
        document.boxes
    )


def read(document: Document) -> Plan:
    """Return the checkboxes, which start in the file's order and do not wait for each other."""
    return replace(checklist.read(document), format=NAME)
