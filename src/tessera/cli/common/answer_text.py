"""Format a task's output for people."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, Final

import msgspec

from tessera.core.text.safe_text import reveal_controls

DEPTH_MAX: Final = 20  # anything deeper is printed as JSON
_INDENT: Final = "  "


def whole(output: Any) -> str:
    """Return all of an output, safe for a terminal and without a final newline.

    Text is shown as text. Objects and arrays become an indented outline, so that the text inside them keeps
    its line breaks too.
    """
    return "\n".join(_lines(output, 0))


def _lines(value: Any, depth: int) -> Iterator[str]:
    if not _is_outlined(value, depth):
        text = value if isinstance(value, str) else msgspec.json.encode(value).decode()
        yield from reveal_controls(text.rstrip("\r\n")).split("\n")
    elif isinstance(value, dict):
        for name, item in value.items():
            label = f"{reveal_controls(name)}:"
            lines = list(_lines(item, depth + 1))
            if len(lines) > 1 or _is_outlined(item, depth + 1):
                yield label
                yield from _indented(lines)
            else:
                yield f"{label} {lines[0]}"
    else:
        for item in value:
            first, *others = _lines(item, depth + 1)
            yield f"- {first}"
            yield from _indented(others)


def _is_outlined(value: Any, depth: int) -> bool:
    """Return False for what reads best as JSON: a single value, an empty object or an array of numbers."""
    if depth >= DEPTH_MAX:
        return False
    if isinstance(value, list):
        return any(isinstance(item, str | list | dict) for item in value)
    return isinstance(value, dict) and bool(value)


def _indented(lines: list[str]) -> Iterator[str]:
    return (line and _INDENT + line for line in lines)
