"""Format a task's output for people."""

from __future__ import annotations

from typing import Any

from tessera.cli.common import text_layout
from tessera.core.text.safe_text import visible


def whole(output: Any) -> str:
    """Return all of an output, safe for a terminal: text as text, and anything else as indented JSON."""
    return visible(output if isinstance(output, str) else text_layout.pretty(output))
