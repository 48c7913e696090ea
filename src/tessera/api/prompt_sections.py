"""Format the sections of a prompt as Markdown."""

from __future__ import annotations

import json
from collections.abc import Iterable
from typing import Any


def section(heading: str, items: Iterable[str]) -> str:
    """Format items as a Markdown list under a heading. Return an empty string if there are none."""
    listed = bullets(items)
    return f"# {heading}\n\n{listed}" if listed else ""


def bullets(items: Iterable[str]) -> str:
    """Format items as a Markdown list."""
    return "\n".join(f"- {item}" for item in items)


def indented(text: str) -> str:
    """Indent an agent's text as a list item, which keeps it from passing for a person's message."""
    return "\n    ".join(text.splitlines())


def as_text(document: Any) -> str:
    """Format a JSON value for a prompt: a string unchanged, anything else as indented JSON.

    An object with a single field is replaced by that field's value.
    """
    if isinstance(document, dict) and len(document) == 1:
        (document,) = document.values()
    return document if isinstance(document, str) else json.dumps(document, ensure_ascii=False, indent=2)
